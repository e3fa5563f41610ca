"""Call Python functions on every machine of your network, without a server.

>>> from filch import Filch
>>> app = Filch()
>>> @app.task
... def add(a, b):
...     return a + b
>>> add.delay(4, 4).get()
8
"""

from typing import TYPE_CHECKING as _TYPE_CHECKING

from . import _habits, _joblib
from ._app import AsyncResult, Filch, Node, Task
from ._executor import Executor
from ._files import File, data
from ._progress import as_completed, progress
from .errors import FilchError, NodeError, NoSuchJob, RemoteTraceback, TaskFailed, TaskTimeout

__all__ = [
    "AsyncResult", "Executor", "File", "Filch", "FilchError", "Node", "NodeError", "NoSuchJob", "RemoteTraceback",
    "Task", "TaskFailed", "TaskTimeout", "as_completed", "data", "progress",
]

if not _TYPE_CHECKING:

    def __getattr__(name):
        if name in _habits.IMPORTS:
            raise ImportError(f"filch has no {name!r}; write {_habits.IMPORTS[name]}")
        raise AttributeError(f"module 'filch' has no attribute {name!r}")


_joblib.offer()
