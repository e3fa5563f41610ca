"""Tasks that call tasks. A function that may do so brings the native part of this package along, and the functions of the tasks that it names."""

from __future__ import annotations

import functools
import importlib.util
import json
import os
import pathlib
import pickle
import sys
import weakref
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from . import _copies, _environment, _main, _pack, _pickler, errors

if TYPE_CHECKING:
    from ._app import Filch, Task
    from ._session import Call, Session

_CLIENT, _TASKS = "client.so", "tasks"
#: Files that the node gives to every worker. Bytecode may be missing.
_WORKER = (*(file for name in _pack.WORKER for file in (f"{name}.py", _pack.cached(name))), "modules.zip")
_ONLY_NAMED = "a task can call tasks that it names, as in `f.delay(1)`; not a method, a `partial`, a function under joblib or a process that it starts with spawn or forkserver. Let the program do everything else with its app"


#: The module of the worker; `None` if this process is none.
worker: Any = sys.modules.get("filch_worker")


#: The apps that have tasks.
apps: weakref.WeakSet[Filch] = weakref.WeakSet()

#: The calls that the running function has made.
_made: list[Call] = []


def keep(session: Session, call: Call) -> None:
    """On a worker: waits until the node has a call, for the worker may end soon. The function's own result waits for its copies: once that counts,
    nobody makes the call again."""
    if not call.wait_sent():
        call.result()
    _made.append(call)
    worker.before_result = functools.partial(_wait_for_copies, session)


def _wait_for_copies(session: Session) -> None:
    made, worker.before_result = [_made.pop() for _ in range(len(_made))], None
    _copies.wait_in_task(session, made)


def refuse_in_import() -> None:
    """On a worker: raises an error while a module is imported. Each worker would make its calls again."""
    frame = sys._getframe()
    while frame.f_back:
        if frame.f_code.co_name == "<module>" and frame.f_back.f_code.co_filename.startswith(("<frozen importlib", "<frozen zipimport")):
            raise errors.NodeError(
                f"the module {frame.f_globals.get('__name__')} uses filch while it is imported, and workers import it, too. Move that call into a "
                'function that your program calls, or below `if __name__ == "__main__":`'
            )
        frame = frame.f_back


def refuse_to_wait() -> None:
    """Raises an error on a worker."""
    if worker:
        refuse_in_import()
        raise errors.NodeError(
            "a task cannot wait for other tasks, for they may need its slot. Call the function itself, as in `f(1)`, or let the program that "
            "called this task wait"
        )


def brought(app: Filch, tasks: dict[str, Task], private: bool, words: frozenset[str], wheels_of: Callable) -> list[tuple[str, bytes]]:
    """Returns the files with which a function can call tasks: those that it names, and those that these name. `wheels_of` returns the job with
    the wheels for some packages and requirements."""
    from . import _filch

    packed: dict[str, bytes] = {}
    # A worker finds the tasks of modules by itself, so it is not known which ones it calls.
    owners = sorted((one for one in list(apps) if one.environment), key=lambda one: one.packages)
    left, kinds = dict(tasks), {(_file(one), some): one for one in (*owners, app) for some in list(one._requirements)}
    while left:
        key, task = left.popitem()
        if key not in packed:
            packed[key], uses = _pack.function(task.run, task.name, _pack.head(private, task.options["env"], words))
            left.update(uses.tasks)
            kinds[key, task.options["requirements"]] = task.app

    @functools.cache
    def setup(packages: _environment.Packages, requirements: tuple[str, ...]) -> dict:
        return {**_environment.order(packages, requirements), "wheels": wheels_of(packages, requirements)}

    # A task whose app has no environment gets that of this function.
    setups = {kind: setup((one if one.environment else app).packages, kind[1]) for kind, one in sorted(kinds.items())}
    return [(f"call/{_CLIENT}", pathlib.Path(_filch.__file__).read_bytes()), (f"call/{_TASKS}", pickle.dumps((packed, setups)))]


def _file(app: Filch) -> str:
    """Returns by what a worker knows the environment of an app. The module that names it is in another directory there."""
    return os.path.basename(app.environment or "")


def client() -> tuple[Any, str]:
    """On a worker: returns the native part of this package, and the socket of the node."""
    refuse_in_import()
    if worker.running is None:
        raise errors.NodeError(_ONLY_NAMED)
    place, _ = worker.running
    spec = importlib.util.spec_from_file_location("filch._filch", os.path.join(place, _CLIENT))
    try:
        module = importlib.util.module_from_spec(spec)  # type: ignore[arg-type]
        spec.loader.exec_module(module)  # type: ignore[union-attr]
    except (ImportError, OSError) as error:
        raise errors.NodeError(f"{error}; {worker.NOEXEC}" if worker.NOT_MAPPED in str(error) else f"{_ONLY_NAMED} ({error})") from None
    return module, os.environ["FILCH_SOCKET"]


def _with_arguments(head: dict) -> dict:
    """On a worker: adds what the program has sent for the code in the arguments of the running call."""
    if not worker.functions.added:
        return head
    (settings, environment), given, own = worker.functions.added, _main.of_arguments, head["imported"]
    imported = {place: {**own.get(place, {}), **given.get(place, {})} for place in {**own, **given}}
    return {**head, "imported": imported, "settings": {**head["settings"], **settings}, "environment": {**environment, **head["environment"]}}


def passed_on(task: Task) -> tuple[list[tuple[str, bytes]], _pickler.Uses]:
    """On a worker: returns the files of a task as the program has sent them, and what it uses."""
    place, head = worker.running
    home, here = pathlib.Path(worker.__file__).parent, pathlib.Path(place)
    if not (here / _TASKS).exists():  # The connection is that of an earlier function.
        raise errors.NodeError(_ONLY_NAMED)
    setup = json.loads((home / "setup.json").read_text())
    setup["requirements"] = sorted({*setup["wanted"], *task.options["requirements"]})
    packed, setups = pickle.loads((here / _TASKS).read_bytes())
    setup.update(next((setups[kind] for name in (task.key, _file(task.app)) if (kind := (name, task.options["requirements"])) in setups), {}))
    function, uses = packed.get(task.key), _pickler.Uses()
    if function is None:  # It is of a module that this worker has imported, or an argument.
        function, uses = _pack.function(task.run, task.name, _with_arguments(head))
    uses.brought_by, uses.draws = place, True  # Only the program knows whether it does.
    files = [(name, (home / name).read_bytes()) for name in _WORKER if (home / name).exists()]
    files = [(name, data) for name, data in files if not name.endswith(".pyc") or data.startswith(_pack.UNCHECKED)]  # Not what was compiled here.
    files += [("setup.json", json.dumps(setup).encode()), ("call/function", function), ("call/nested", json.dumps(task.options["env"]).encode())]
    return files + [(f"call/{name}", (here / name).read_bytes()) for name in (_CLIENT, _TASKS)], uses
