"""What processes of one machine share: memory, and the locks, queues and managers of multiprocessing. Workers share none of it, and a program hears so."""

from __future__ import annotations

import functools
import mmap
import sys
import weakref
from typing import Any

from . import _worker

ADVICE = "workers share no memory, locks, queues or managers with this program. Pass values as arguments, and return what the function has found"
#: The classes of such objects, or their bases.
_KINDS = frozenset([
    "mmap.mmap", "multiprocessing.connection._ConnectionBase", "multiprocessing.managers.BaseProxy", "multiprocessing.queues.Queue",
    "multiprocessing.queues.SimpleQueue", "multiprocessing.sharedctypes.SynchronizedBase", "multiprocessing.synchronize.Barrier",
    "multiprocessing.synchronize.Condition", "multiprocessing.synchronize.Event", "multiprocessing.synchronize.SemLock",
])


class Refused(TypeError):
    """Such an object was to travel."""


@functools.lru_cache(maxsize=4096)
def _bases(kind: weakref.ref) -> frozenset[str]:
    """Returns the names of a class and its bases. The cache must not keep it: its methods may have large closures."""
    return frozenset(f"{base.__module__}.{base.__name__}" for base in kind().__mro__)


def _is_shared(value: Any) -> bool:
    """Whether a value is such an object."""
    bases = _bases(weakref.ref(type(value)))
    if "_ctypes._CData" in bases:
        return "_wrapper" in getattr(value, "__dict__", ())  # Of `RawValue` and `RawArray`.
    return not _KINDS.isdisjoint(bases)


def is_view(value: Any) -> bool:
    """Whether a value is an array of NumPy through which shared memory can be changed."""
    array = getattr(sys.modules.get("numpy"), "ndarray", ())
    if not issubclass(type(value), array) or not value.flags.writeable:
        return False
    while isinstance(value, (array, memoryview)):
        value = value.obj if isinstance(value, memoryview) else value.base
    return _can_change(value)


def _can_change(value: Any) -> bool:
    """Whether other processes see what is done with an object. A mapped file tells its mode only in its text."""
    return _is_shared(value) and not (isinstance(value, mmap.mmap) and ("ACCESS_READ" in repr(value) or "ACCESS_COPY" in repr(value)))


def refuse(value: Any) -> None:
    """Raises an error for such an object."""
    if _is_shared(value):
        raise Refused(f"a {type(value).__name__} is shared by processes of one machine: {ADVICE}")
    if is_temporary_file(value):  # Its copy would remove the file.
        raise Refused("a temporary file object cannot travel: pass `filch.File` of its `.name`")


def is_temporary_file(value: Any) -> bool:
    """Whether a value is what `NamedTemporaryFile` returns."""
    return "tempfile._TemporaryFileWrapper" in _bases(weakref.ref(type(value)))


def tell_of_variable(module: str, name: str, value: Any) -> None:
    """Warns if a variable of an imported module is shared. It does not travel: each worker makes its own when it imports the module."""
    if _can_change(value) or is_view(value):
        _worker.tell(f"each worker has a {module}.{name} of its own, and what functions do with it stays there: {ADVICE}")
