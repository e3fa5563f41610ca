"""Notices what functions look for in vain on a worker, although their program has it in its directory or its environment. Often there is no error:
`glob` finds nothing."""

import contextlib
import os
import sys
import traceback
from stat import S_ISREG

import filch_again
import filch_main

worker = sys.modules["filch_worker"]
#: Events of Python in which somebody looks for files.
EVENTS = frozenset(["open", "os.listdir", "os.scandir", "glob.glob", "pathlib.Path.glob", "pathlib.Path.rglob", "sqlite3.connect"])
#: Modules that list directories for others.
LISTING = frozenset(["glob", "pathlib", "pathlib._local", "pathlib._abc", "importlib._bootstrap_external"])
#: Modules that read variables of the environment for others.
READING = frozenset(["os", "collections", "collections.abc", "_collections_abc", "posixpath", "string"])
#: Paths that were looked for since the last call, the first ones. Files that are there, and bytecode, take no place.
paths: list = []
MOST = 64
#: Those of them that SQLite has opened. It makes an empty file where there is none.
databases: set = set()
#: Those of them that the import of a module of the user has looked for.
of_imports: list = []
_stat = os.stat
#: The directory of the user's modules.
MODULES = filch_main.MODULES
#: The directory above it, and the one above those of the calls.
HOME = os.path.dirname(MODULES)
SLOT = os.path.dirname(os.path.dirname(HOME))
#: Beginnings of paths that are none of the program's. An import looks for hundreds of them.
foreign: tuple = ()
#: Files beside or above the user's modules, or above the directory of a call, that were opened for writing, and how they were then; `None` once the program has heard of one.
copies: "dict | None" = {}
#: Files in the `File`s of the present call that were opened for writing, and how they were then.
given: dict = {}
#: Variables of the environment that the user's code has asked for in vain since the last call.
unset: set = set()
#: Whether the program runs on this machine.
is_here = True
_variable = type(os.environ).__getitem__


def stat(path, *, dir_fd=None, follow_symlinks=True):
    """The function `os.stat`, by which `os.path.exists` and others find out whether there is a file."""
    try:
        return _stat(path, dir_fd=dir_fd, follow_symlinks=follow_symlinks)
    except (FileNotFoundError, NotADirectoryError):
        caller = sys._getframe().f_back
        # `Path.resolve` wants no file, and `linecache` finds the lines for a traceback in the archive of the modules.
        if caller and caller.f_globals.get("__name__") != "linecache" and (caller.f_back or caller).f_code.co_name != "resolve":
            add(path)
        raise


def variable(environment, name):
    """The method `os.environ.__getitem__`, which `os.getenv` and others use."""
    try:
        return _variable(environment, name)
    except KeyError:
        frame = sys._getframe(1)
        while frame.f_back and frame.f_globals.get("__name__") in READING:
            frame = frame.f_back
        if filch_main.STATE in frame.f_globals or filch_main.is_users(frame.f_globals.get("__name__"), frame.f_code.co_filename):
            unset.add(os.fsdecode(name))
        raise


def withheld() -> str:
    """Says which variables of the environment were asked for in vain since the last call, if the program has them."""
    names = sorted(unset.intersection(worker.running[1]["withheld"])) if worker.running else []
    unset.clear()
    if not names:
        return ""
    text = "has looked for $%s, which only your program has: add env={%r: os.environ[%r]} to the task or the Executor"
    return text % (", $".join(names), names[0], names[0])


def add(path) -> None:
    """Notes a path that is looked for."""
    if len(paths) < MOST and not (type(path) is str and (path.startswith(foreign) or "__pycache__" in path)):
        if filch_again.around:
            # The program has done the same, and has these variables in its environment.
            if any(frame.f_code.co_name == "load_dotenv" for frame, _ in traceback.walk_stack(sys._getframe())):
                return
            of_imports.append(path)
        if path not in paths:
            paths.append(path)


def hear(event: str, args: tuple) -> None:
    """Notes what is looked for. Python calls this for many events, so it takes few steps."""
    if event in EVENTS:
        try:
            path = wanted(event, args, sys._getframe(1))
        except Exception:  # The function would get it, for example if its directory is gone.
            return
        if path is not None:
            add(path)


def wanted(event: str, args: tuple, frame):
    """Returns the path that such an event is about; `None` if it does not matter. `frame`: where it happens."""
    path, caller = args[0], frame.f_globals.get("__name__")
    if caller in ("filch_worker", __name__):
        return None
    if event == "open" and isinstance(path, int):
        return None
    if event == "sqlite3.connect" or event == "open" and args[2] & (os.O_WRONLY | os.O_RDWR):
        path = os.path.abspath(os.fsdecode(path))
        if copies is not None and len(copies) < MOST and (is_lost(path) or is_apart(path)) and not (caller or "").startswith("filch"):
            copies.setdefault(path, stamp(path))
        if len(given) < MOST and in_given(path) and not (caller or "").startswith("filch"):
            given.setdefault(path, stamp(path))
        if event == "open" or len(databases) >= MOST:
            return None
        databases.add(path := os.path.abspath(os.fsdecode(args[0]).removeprefix("file:").partition("?")[0] or ":memory:"))
        return path
    if event == "open":
        return None if is_file(path) else path
    if event.startswith("os."):
        path = "." if path is None else path
        if isinstance(path, int) or caller in LISTING and frame.f_code.co_name != "iterdir":
            return None
        # Or the function lists what it has made.
        return None if os.path.abspath(os.fsdecode(path)) == os.getcwd() and worker.written(".") else path
    return os.path.join(path, "**/" * event.endswith("rglob") + args[1]) if event.startswith("pathlib") else path


def is_file(path) -> bool:
    """Whether there is such a file. That of `os.path` would note it."""
    try:
        return S_ISREG(_stat(path).st_mode)
    except OSError:
        return False


def is_lost(path: str) -> bool:
    """Whether a path is one of the worker, but in no directory of a call and in no temporary one. Hidden ones in its home are those of libraries."""
    if not path.startswith(SLOT + os.sep) or "__pycache__" in path:
        return False
    top = path[len(SLOT) + 1 :].partition(os.sep)[0]
    return path.startswith(HOME + os.sep) and not path.startswith(HOME + "/.") if top == "worker" else not top[1:].isdigit()


def is_apart(path: str) -> bool:
    """Whether a path is in a directory of the program, of which this machine has none of the other files. So it does not share it."""
    if is_here or not worker.running or path.startswith(SLOT + os.sep):
        return False
    for there, names in worker.running[1]["near"]:
        top = path[len(there) + 1 :].partition(os.sep)[0]
        if path.startswith(there + os.sep) and not top.startswith("."):
            others = [os.path.join(there, name) for name in names if name != top]
            return bool(others) and not any(map(os.path.lexists, others))
    return False


def in_given(path: str) -> str:
    """Returns the name of a path from the `File` on that a call has got (`Luggage.place`); nothing for all other paths."""
    place, _, name = path.partition("filch-files/")[2].partition(os.sep)
    return name if place[:1].isdigit() and path.startswith(SLOT + os.sep) and "__pycache__" not in name else ""


def changed() -> str:
    """Says which of the files that the call has got it has written to."""
    path = next((path for path, before in list(given.items()) if stamp(path) not in (before, [])), None)
    given.clear()
    return "has written to %r in its copy of a File: your program does not see that. Return the File" % in_given(path) if path else ""


def stamp(path: str):
    """Returns what changes with a file, or with the log that SQLite writes first."""
    found = []
    for name in path, path + "-wal":
        with contextlib.suppress(OSError):
            state = _stat(name)
            found += [(state.st_size, state.st_mtime_ns)] * (state.st_size > 0)
    return found


def lost() -> str:
    """Says which of these files was written to, once."""
    global copies
    path = next((path for path, before in list((copies or {}).items()) if stamp(path) != before), None)
    if path is None:
        return ""
    copies = None
    if not path.startswith(SLOT + os.sep):
        return "has written to %r on %s: your program does not see that. Return it as a filch.File" % (path, os.environ.get("FILCH_NODE"))
    if not path.startswith(HOME + os.sep):
        return "has written to %r, above the directory of its call: your program does not see that. Return it" % (".." + path[len(SLOT) :])
    return "has written to %r beside its module, of which a worker has a copy: your program does not see that. Return it" % os.path.relpath(path, MODULES)


def begin() -> None:
    """Listens from now on."""
    global foreign
    foreign = "/proc/", "/sys/", f"{MODULES}.zip/filch/", *(place + os.sep for place in sys.path if "python" in place and not MODULES.startswith(place))
    for functions in os.supports_dir_fd, os.supports_fd, os.supports_follow_symlinks:
        functions.add(stat)  # type: ignore[arg-type]
    os.stat = stat  # type: ignore[assignment]
    if sys.version_info < (3, 11):  # There pathlib keeps it in a class, where a function that is written in Python becomes a method.
        import pathlib

        pathlib._NormalAccessor.stat = staticmethod(stat)  # type: ignore[attr-defined]
    type(os.environ).__getitem__ = variable  # type: ignore[method-assign]
    sys.addaudithook(hear)


def missed(directory: str = "") -> str:
    """Says what was looked for in vain since the last call, if the program has something for it. `directory`: that of the call, if not the present one."""
    text = ""
    with contextlib.suppress(Exception):  # Not every path can be looked up.
        for path in dict.fromkeys(map(os.fsdecode, paths)):
            found = fitting(path, os.path.abspath(directory), worker.running[1]["near"], worker.running[1]["above"])
            if found and "__pycache__" not in path:
                text = "has looked for %r, which is not there: functions run in a directory of their own. Pass filch.File(%r) to send it along; what they write there comes back only if they return it"
                if path in map(os.fsdecode, of_imports):
                    text = "needs a module whose import has looked for %r, which is not there: workers import it anew, elsewhere. Find it by the module's `__file__`, or read filch.File(%r) in the function"
                text %= os.path.basename(path) if path in databases else path, found[0]
                break
    paths.clear()
    databases.clear()
    of_imports.clear()
    return text


def fitting(path: str, directory: str, near: list, above: list) -> list:
    """Returns names of the program that fit a path, unless there is something here. `near`: directories of the program, with the names in them: first
    that in which it runs, last that where it is written. `above`: the same for those above them."""
    import fnmatch
    import glob

    here = os.path.normpath(os.path.join(directory, path))
    # The worker's directories may be below those of the program.
    places = [(directory, near[0]), (MODULES, near[-1]), (MODULES + ".zip", near[-1]), (HOME, above[-1]), (SLOT, above[0])]
    for place, (there, names) in *places, *((one[0], one) for one in near):
        if here == directory == place:
            return names
        if here.startswith(place + os.sep):
            rest = here[len(place) + 1 :]
            found = fnmatch.filter(names, rest.removeprefix("**/").partition(os.sep)[0])
            if place == there == os.environ.get("HOME") and rest.startswith("."):  # Libraries look for their settings in the user's home.
                return []
            if not found and rest.startswith("**/"):  # It may be in any directory.
                found = [name for name in names if "." not in name]
            if place == SLOT and not is_lost(here):
                return []
            if is_here and place.startswith(MODULES) and not glob.glob(os.path.join(glob.escape(there), rest), recursive=True):
                return []  # The program lacks it, too.
            if place in (HOME, SLOT):
                found = [os.path.relpath(os.path.join(there, name), near[0][0]) for name in found]
            exists = stamp(here) if here in databases else found and (os.path.lexists(here) or glob.glob(here, recursive=True))
            return [] if exists else found
    return []
