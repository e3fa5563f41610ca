"""What travels to the workers: functions, the user's own modules, arguments and results."""

from __future__ import annotations

import collections
import contextlib
import functools
import importlib.util
import io
import json
import logging
import os
import pathlib
import pickle
import re
import struct
import sys
import threading
import time
import types
import weakref
import zipfile
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future
from importlib.machinery import PathFinder
from typing import Any, NamedTuple

import cloudpickle

from . import _environment, _files, _imports, _main, _names, _options, _pickler, _sharing, _surroundings, _worker
from ._classes import Nth
from ._imports import is_own
from ._inside import Inside

#: Own modules travel as their source. More than this is a mistake, such as a home directory on the path.
MAX_FILES = 2000
MAX_BYTES = 64 * 1024 * 1024
#: Data files of a package travel up to this size.
MAX_DATA = 16 * 1024 * 1024
#: Files of linked directories in one package. They must leave room for the modules.
_MAX_LINKED = 250
#: Ends of the names of new files that are no news: code, and what SQLite keeps beside an open database.
_NO_DATA = (".py", ".pyc", "-wal", "-shm", "-journal")
#: A file of a fixed date, so that equal modules are equal bytes: a worker is then used again.
DATE = (1980, 1, 1, 0, 0, 0)
#: The beginning of bytecode that Python does not compare with its source (PEP 552).
UNCHECKED = importlib.util.MAGIC_NUMBER + struct.pack("<I8x", 1)
#: The modules of a worker, by their names there.
WORKER = ("filch_worker", "filch_main", "filch_results", "filch_sought", "filch_install", "filch_spawned", "filch_again", "filch_classes")


def dumps(value: Any, what: str, uses: _pickler.Uses | None = None) -> bytes:
    """Pickles, or raises a `TypeError` that names what cannot be pickled."""
    try:
        return _pickler.dumps(value, uses=uses)
    except FileNotFoundError:  # Of a `File`.
        raise
    except Exception as error:
        hint = "; pass its value instead" if isinstance(getattr(value, "future", None), Future) and not isinstance(value, Future) else ""
        name = uses.culprit() if uses else None
        if uses and not isinstance(error, _sharing.Refused) and (attribute := uses.culprit_in_class(error)):
            hint = f". {attribute} cannot travel: import that class from a module"
        elif name and isinstance(error, _sharing.Refused):
            hint = f". It is in the global variable {name!r}"
        elif name and isinstance(error, ImportError):
            hint = f". If only workers have that, import {name!r} inside of the function"
        elif name == "get_ipython":
            hint = ". It has a line with `%`, `!` or `get_ipython()`, which only the notebook can run: use Python, such as `subprocess.run`"
        elif name:
            hint = f". It is in the global variable {name!r}: set that in a function that runs on the worker, such as an initializer, and leave it None here. Or import it from a module"
        raise TypeError(f"{what} cannot be sent to a worker: {error}{hint}") from error


def _settled(pack: Callable[[_pickler.Uses], Any], function: bool = False) -> tuple[Any, _pickler.Uses]:
    """Returns what `pack` makes, and its uses. It begins anew if workers turn out to need a module whose functions it has sent without: because
    the pickle names it, or because variables of these functions cannot travel."""
    while True:
        uses = _pickler.Uses(function)
        try:
            packed = pack(uses)
        except TypeError:
            uses.need_all()
            if uses.is_settled():
                raise
        else:
            if uses.is_settled():
                return packed, uses


def _pack(value: Any, dumps: Callable[..., bytes]) -> list[Any]:
    luggage = _files.travelling.get()
    if luggage:
        luggage.clear()  # Another attempt may have counted them.
    return _worker.pack(value, dumps)


class Number:
    """The number of a call, from which random numbers on workers follow. It is pickled after the arguments, when it is known what their code uses."""

    def __init__(self, number: int, uses: _pickler.Uses):
        self.number, self.uses = number, uses

    def __reduce__(self) -> tuple:
        self.needs = *_needs(self.uses), self.uses.versions(only_plain=True)
        return _main.numbered, (self.number, self.uses.seeds())


def _with_code(value: Callable[[Any], Any], number: int, uses: _pickler.Uses) -> list[Any]:
    """Packs calls whose arguments have code. What that needs goes in front of them, by instructions that leave the memo of the pickle empty."""
    last = Number(number, uses)
    first, *buffers = _pack(value(last), functools.partial(_pickler.dumps, uses=uses))
    needs = _pickler.dumps(last.needs)
    call = pickle.GLOBAL + b"filch_main\nbefore_arguments\n" + pickle.BINBYTES8 + len(needs).to_bytes(8, "little")
    return [b"".join([pickle.PROTO, b"\5", call, needs, pickle.TUPLE1, pickle.REDUCE, pickle.POP, first]), *buffers]


def _needs(uses: _pickler.Uses) -> tuple[dict, list, dict, dict]:
    """Returns what code needs that is no function of a task: variables of modules, the modules of its pickle, settings, variables of the environment."""
    imported, texts = uses.imported(_names_in_unimported), [uses.texts, _surroundings.for_shells(*uses.texts), *map(_words, uses.sources().values())]
    return imported, [*uses.modules], uses.named_settings(), _surroundings.variables(name for name in os.environ if any(name in words for words in texts))


@functools.lru_cache(maxsize=1)
def _packages(modules: int) -> dict[str, str]:
    """Returns the versions of all imported packages, for those whose objects are only in arguments. `modules`: how many are imported."""
    tops = {name: one for name, one in sys.modules.copy().items() if type(name) is str and "." not in name and name not in sys.stdlib_module_names}
    found = {name: vars(one).get("__version__") for name, one in tops.items() if type(one) is types.ModuleType and name not in ("filch", "cloudpickle")}
    return {name: version for name, version in sorted(found.items()) if type(version) is str and name != "__main__" and not _imports.has(name)}


def _names_in_unimported(name: str) -> list[_names.Names]:
    """Returns the names in the code of the user's modules that an import may mean by this name, and that the program has not imported."""
    if "filch_worker" in sys.modules:
        return []
    return [*map(_names.in_file, _unimported(_imports.count).get(name, ()))]


@functools.lru_cache(maxsize=1)
def _unimported(count: int) -> dict[str, list[pathlib.Path]]:
    """Returns the files of such modules by each form that `Names.imports` has for them. `count` is that of `_imports`."""
    found: dict[str, list[pathlib.Path]] = {}
    for place, path in _sources().items():
        if path.suffix == ".py" and not _imports.has_run(path):
            name = place.removesuffix(".py").removesuffix("/__init__").replace("/", ".")
            package, last = ["", *name.split(".")][-2:]
            for key in name, f".{last}", f".{package}.*":
                found.setdefault(key, []).append(path)
    return found


#: The next number for a call, by its kind. Batches are as many as measured times have it, and must not shift the others. PyTorch uses only the low 32 bits.
_numbers = {"call": 0, "code in arguments": 2**60 + 2**30, "batch": 2**61 + 2**31}
_lock = threading.Lock()
os.register_at_fork(after_in_child=_lock._at_fork_reinit)  # type: ignore[attr-defined]


def _number(calls: int, kind: str) -> int:
    """Returns the number of the first of some calls that are made now."""
    with _lock:
        if "filch_worker" in sys.modules:  # Other workers count, too.
            _main.next_call += calls
            return _main.next_call - calls
        _numbers[kind] += calls
        return _numbers[kind] - calls


def _calls(value: Callable[[Any], Any], calls: int, own: bool, draws: bool, is_batch: bool = False) -> list[Any]:
    """Packs calls as `_worker.pack` does; `value` makes them from their number, which may be `None`. Arguments can have code: what the user's program
    and modules define, and methods, which pickle as `getattr`. That needs cloudpickle, and a `Number`. `is_batch`: of joblib."""
    number = _number(calls, "batch" if is_batch else "call") if own or draws else None
    if not own:
        with contextlib.suppress(Exception):
            packed = _pack(value(number), pickle.dumps)
            if not any(map(packed[0].__contains__, _imports.marks(_imports.count))):
                return packed
    number = _number(calls, "code in arguments") if number is None else number
    packed, uses = _settled(functools.partial(_with_code, value, number))
    luggage = _files.travelling.get()
    if luggage:
        luggage.classes += uses.pickled
    return packed


def chunk(calls: list[tuple], how: int, name: str, own: bool = False, draws: bool = False) -> list[Any]:
    """Packs the positional arguments of several calls, for `_worker.call_each`. `own`: the first one is the function. `draws`: it draws random numbers."""
    try:
        return _calls(lambda number: [calls, how, number], len(calls), own, draws)
    except Exception:
        for args in calls:
            arguments(args, {}, name, own)  # Names what cannot be packed.
        raise


def arguments(args: Sequence[Any], kwargs: dict[str, Any], name: str, own: bool = False, draws: bool = False) -> list[Any]:
    """Packs the arguments of one call in the same way. If that fails, the message names the argument."""
    try:
        return _calls(lambda number: (tuple(args), kwargs) if number is None else (tuple(args), kwargs, number), 1, own, draws, own and type(args[0]).__name__ == "BatchedCalls")
    except Exception as error:
        named = [(f"argument {n}" if n else "the function", value) for n, value in enumerate(args, 0 if own else 1)]
        named += [(f"argument {key!r}", value) for key, value in kwargs.items()]
        for label, value in named:
            _settled(functools.partial(dumps, value, f"{label} of {name}() ({'Future' if isinstance(value, Future) else type(value).__name__})"))
        raise TypeError(f"the arguments of {name}() cannot be sent to a worker: {error}") from error


def _sources() -> dict[str, pathlib.Path]:
    """The user's own modules that are imported, with their data files, and those beside the main program; by their name in the archive."""
    found: dict[str, pathlib.Path] = {}

    def add(module: pathlib.Path, with_data: bool = True, package: str = "") -> None:
        if os.path.lexists(module) and not _can_travel(module) or not package and _hides_another(module):
            return
        if module.name == "__init__.py":
            files = _below(module.parent) if with_data else None
            if files is None:
                if with_data:
                    _worker.tell(f"{module.parent} goes along without any of its data files, for they are too many or too large: pass those that functions read as `filch.File`")
                files = sorted(pathlib.Path(place, name) for place, _, names in _walk(module.parent) for name in names if name.endswith(".py"))
        else:
            files = [module, *filter(pathlib.Path.is_file, _named(module, module.stat().st_mtime_ns) if with_data else ())]
        for file in files:
            place = str((package or module.parent.name if module.name == "__init__.py" else "") / file.relative_to(module.parent))
            if _can_travel(file) and not _files.NOT_UTF8.search(place):
                found[place] = file
            elif with_data and _can_travel(file):
                _worker.tell(f"{str(file)!a} does not go along with your modules, for its name is not UTF-8. Pass it as `filch.File`")

    for name, module in sorted(sys.modules.items()):
        if "." in name or name in ("__main__", "__mp_main__", "filch", *WORKER):
            continue
        file = getattr(module, "__file__", None)
        # A package without `__init__.py` is a list of directories.
        for path in [pathlib.Path(file)] if file else [pathlib.Path(place, "__init__.py") for place in getattr(module, "__path__", ())]:
            if path.suffix == ".py" and (path.is_file() or not file) and is_own(path):
                # An editable installation may map the name to any directory.
                is_package = file and path.name == "__init__.py" and getattr(module, "__package__", None) == name
                add(path, package=name if is_package else "")
            elif path.suffix == ".so" and path.is_file() and is_own(path) and path.stat().st_size <= MAX_DATA:
                if b"$ORIGIN" not in path.read_bytes():  # Else it needs libraries from beside it.
                    add(path, with_data=False)
    found.update(_removed())
    program = sys.modules.get("__main__")
    main = pathlib.Path(getattr(program, "__file__", None) or "").resolve()
    if not main.is_file() or not is_own(main):
        # A notebook has what is beside it and its cells import, also in their functions.
        names, seen_names = _first_names(_surroundings.script() if "IPython" in sys.modules else ""), set(sys.modules)
        while names := names - seen_names:
            seen_names |= names
            for module in filter(None, map(_beside_notebook, sorted(names))):
                add(module)
            names = _first_names("\n".join(_imports.source(path).decode(errors="replace") for path in found.values() if path.suffix == ".py"))
        return found
    home = main.parent
    # With `python -m shop.report` it is what lies beside `shop`.
    for _ in range(getattr(getattr(program, "__spec__", None), "name", "").count(".")):
        home = home.parent
    beside = {path.stem: path for path in home.glob("*.py") if path != main} | {path.parent.name: path for path in home.glob("*/__init__.py")}
    # A function may import these later. Their data go along only if a line that imports names them.
    seen: set[pathlib.Path] = set()
    while new := {main, *(path for path in found.values() if path.suffix == ".py")} - seen:
        seen |= new
        lines = "\n".join(line for path in new for line in _imports.source(path).decode(errors="replace").splitlines() if "import" in line)
        for name in beside.keys() & _words(lines):
            add(beside.pop(name))
        if main.stem in _first_names(lines):
            add(main, with_data=False)
        # A folder without `__init__.py` may be anything, so it goes along only if such a line imports it, and if it is small.
        for name in _first_names(lines) - sys.modules.keys():
            if not os.path.exists(home / name / "__init__.py") and any(file.suffix == ".py" for file in _below(home / name) or ()):
                add(home / name / "__init__.py")
    for path in beside.values():
        add(path, with_data=False)
    return found


def _removed() -> Iterator[tuple[str, pathlib.Path]]:
    """Yields the imported modules whose files are gone, as after a `git checkout`, with their names in the archive."""
    for module in _imports.own():
        name, file = module.__name__, pathlib.Path(vars(module).get("__file__") or "")
        place = name.replace(".", "/") + ("/__init__.py" if file.name == "__init__.py" else ".py")
        if str(file).endswith(f"/{place}") and name != "__main__" and not os.path.exists(file) and _imports.has_run(file):
            yield place, file


def _size(file: pathlib.Path) -> int:
    """Returns the length of a file, or 0 if it is gone."""
    stamp = _stamp(str(file))
    return stamp[1] if stamp else 0


def _can_travel(file: pathlib.Path) -> bool:
    """Whether a file is a regular one that can be read, and not hidden: editors leave links such as `.#main.py`, which lead nowhere."""
    return not file.name.startswith(".") and os.path.isfile(file) and os.access(file, os.R_OK)


def _beside_notebook(name: str) -> pathlib.Path | None:
    """Returns the file of a module in the working directory that `import` would find, unless it is a large package."""
    file = pathlib.Path(getattr(PathFinder.find_spec(name), "origin", None) or "")
    if not file.is_file() or not is_own(file) or file not in (pathlib.Path(f"{name}.py").absolute(), pathlib.Path(name, "__init__.py").absolute()):
        return None
    return file if file.name != "__init__.py" or _within_limits(file.parent, all_links=False) else None


def _first_names(lines: str) -> set[str]:
    """Returns the modules that lines import, without their submodules."""
    found = re.findall(r"(?m)^\s*(?:(?:try|def .*\)): *)?(?:from +(\w+)|import +([\w., ]+))", lines)
    return {name for one, many in found for name in re.findall(r"(?:^|,) *(\w+)", one or many)}


def _hides_another(module: pathlib.Path) -> bool:
    """Whether the name of a file means another module, here or for filch. In the archive, which comes first on workers, it would take its place."""
    name = module.parent.name if module.name == "__init__.py" else module.stem
    if "." in name:  # No import finds it.
        return False
    file = getattr(sys.modules[name], "__file__", None) if name in sys.modules else getattr(PathFinder.find_spec(name), "origin", None)
    return name in WORKER or file is not None and os.path.realpath(file) != os.path.realpath(module)


def _walk(directory: pathlib.Path, all_links: bool = False) -> Iterator[tuple[str, list[str], list[str]]]:
    """As `os.walk`, but it follows links to packages, or all links, unless they lead back to where it has come from."""
    for place, inside, names in os.walk(directory, followlinks=True):
        here = pathlib.Path(place)
        for link in [here / name for name in inside if os.path.islink(here / name)]:
            if not (all_links or os.path.isfile(link / "__init__.py")) or any(above.resolve().is_relative_to(link.resolve()) for above in link.parents):
                inside.remove(link.name)
        yield place, inside, names


def _below(directory: pathlib.Path) -> list[pathlib.Path] | None:
    """Returns all files below a directory, but no hidden ones; `None` if they are too many, or too much data, even without linked directories."""
    own = _within_limits(directory, all_links=False)
    if own is None:
        return None
    files = _within_limits(directory, all_links=True)
    linked = {*(files or ())}.difference(own)
    if files and len(linked) <= _MAX_LINKED and all(os.access(file, os.R_OK) and str(file).isprintable() for file in linked):
        return files
    if files is None or any(map(os.path.exists, linked)):
        _worker.tell(f"the linked directories below {directory} do not go along: they hold too much, or what cannot be sent. Pass them as `filch.File`")
    return own


def _within_limits(directory: pathlib.Path, all_links: bool) -> list[pathlib.Path] | None:
    """Returns the files below a directory, unless they are too many or too large."""
    files, data = [], 0
    for place, inside, names in _walk(directory, all_links):
        inside[:] = sorted(name for name in inside if not name.startswith((".", "__pycache__")))
        for file in (pathlib.Path(place, name) for name in sorted(names) if not name.startswith(".")):
            if file.is_file():
                files.append(file)
                data += 0 if file.suffix == ".py" else _size(file)
            if len(files) > MAX_FILES or data > MAX_DATA:
                return None
    return files


@functools.lru_cache(maxsize=MAX_FILES)
def _named(module: pathlib.Path, changed: int) -> list[pathlib.Path]:
    """Returns the files beside a module that its text names, such as `"data.csv"`, or `"templates/page.html"`. `changed` is the module's time."""
    found = []
    texts = re.findall(r"""["'](\w[^"'/\n]*)[/"']""", module.read_text(errors="replace"))
    for name in sorted({*texts}.intersection(os.listdir(module.parent))):
        place = module.with_name(name)
        if place.is_dir() and not place.joinpath("__init__.py").exists():
            found += _below(place) or []
        elif place.suffix != ".py" and place.is_file() and _size(place) <= MAX_DATA:
            found.append(place)
    return found


class DataFiles:
    """The data files of modules as they were packed. Workers keep them so: with new ones they would have to begin anew."""

    def __init__(self, files: Mapping[str, pathlib.Path]):
        """`files`: by their names in the archive."""
        self.stamps = {file: (_stamp(file), _new_rows(file)) for file in map(str, files.values())}
        self.packed = frozenset(files.values())
        #: The packages and folders that have travelled whole.
        self.folders = {file.parents[name.count("/") - 1] for name, file in files.items() if "/" in name}
        self.next = self.next_walk = 0.0
        for name in [os.path.basename(file) for file, (_, rows) in self.stamps.items() if rows and f"{file}-wal" not in self.stamps]:
            _worker.tell(f"{name} travels with your modules, but without the rows in {name}-wal: if functions read it, close it before the first call")

    def rests(self) -> bool:
        """Whether it is too early to look again: that takes at most a twentieth of the program's time."""
        return time.perf_counter() < self.next

    def look(self) -> None:
        """Tells once of each that has changed, and of each folder that has gained one."""
        began = time.perf_counter()
        if self.rests():
            return
        changed = [file for file, stamp in list(self.stamps.items()) if (_stamp(file), _new_rows(file)) != stamp]
        self.next = began + 20 * (time.perf_counter() - began)
        for file in changed:
            self.stamps.pop(file, None)
        for file in changed[:1]:
            when = ", when it is closed" if _new_rows(file) else ""
            _worker.tell(f"{file} has changed since it travelled with your modules, and functions may still read the old one. Pass filch.File({file!r}) as an argument{when}")
        if began >= self.next_walk:
            self._walk()

    def _walk(self) -> None:
        """Looks for new files. That takes longer, so it has a rest of its own."""
        began = time.perf_counter()
        grown = [folder for folder in list(self.folders) if self._has_grown(folder)]
        self.next_walk = began + 20 * (time.perf_counter() - began)
        self.folders.difference_update(grown)
        for folder in map(str, grown):
            _worker.tell(f"{folder} has new files since it travelled with your modules. If functions need them, pass filch.File({folder!r}) as an argument")

    def _has_grown(self, folder: pathlib.Path) -> bool:
        try:
            files = _within_limits(folder, all_links=False)
        except OSError:  # It may not be entered any more.
            return False
        new = {*(files or ())} - self.packed
        return files is None or any(_can_travel(file) and not file.name.endswith(_NO_DATA) for file in new)


def _stamp(file: str) -> tuple[int, int, int] | None:
    try:
        found = os.stat(file)
    except OSError:
        return None
    return found.st_mtime_ns, found.st_size, found.st_ino


def _new_rows(file: str) -> tuple[int, int, int] | None:
    """Returns the stamp of the file in which SQLite keeps the latest rows of an open database, if there are any."""
    log = _stamp(f"{file}-wal")
    return log if log and log[1] else None


class Modules(NamedTuple):
    """The user's own modules as they travel."""

    #: A zip archive of them and cloudpickle, the same bytes as long as they do not change.
    archive: bytes
    #: Names in a function's code with which it may call tasks.
    calling: frozenset[str]
    #: All words in the sources.
    words: frozenset[str]
    #: What it has besides sources.
    data: DataFiles | None
    #: Whether there are any. It is unpacked then, for paths into an archive lead nowhere.
    has_own: bool


def modules() -> Modules:
    """Returns the user's own modules, made anew when there are others. Those who type may also have changed one."""
    return _modules((len(sys.modules), _imports.count), time.monotonic() if hasattr(sys, "ps1") or "IPython" in sys.modules else 0)


#: The latest modules, and what their code was then.
_latest: tuple[tuple, Modules] | None = None


@functools.lru_cache(maxsize=1)
def _modules(count: tuple[int, int], typed: float) -> Modules:
    """Other data alone make no other archive: functions that were sent with the old one would have other workers than the next ones."""
    global _latest
    files = _sources()
    code = count[1], typed, {name for name in files if name.endswith((".py", ".so"))}
    if _latest is None or _latest[0] != code:
        _latest = code, _archive(files)
    return _latest[1]


def _archive(files: dict[str, pathlib.Path]) -> Modules:
    calling = {"delay", "apply_async", *(place.partition(".")[0] for place in _imports.with_tasks.copy())}
    has_own, texts = bool(files), [_imports.source(path).decode(errors="replace") for path in files.values() if path.suffix == ".py"]
    if any(".delay(" in text or ".apply_async(" in text for text in texts):
        calling |= {name.partition("/")[0].removesuffix(".py") for name in files}
    if any("metadata" in text for text in texts):
        files.update(_environment.metadata_of([path for path in files.values() if path.suffix == ".py"]))
    # Own modules may say `from filch import Filch` at their top.
    for package in pathlib.Path(__file__).parent, pathlib.Path(cloudpickle.__file__).parent:
        for source in package.glob("*.py"):
            path = _compiled(source)
            files[f"{package.name}/{source.stem}{path.suffix}"] = path
    total = sum(map(_size, files.values()))
    if len(files) > MAX_FILES or total > MAX_BYTES:
        shares = collections.Counter[str]()
        for name, path in files.items():
            shares[name.partition("/")[0]] += _size(path) if total > MAX_BYTES else 1
        raise ValueError(
            f"your own modules, with the files and folders that their texts name, are {len(files)} files of {total >> 20} MiB, more than travels with a call, most of all {shares.most_common(1)[0][0]}; "
            "move data and links to data out of them, or start your program in a directory that holds less beside it"
        )
    data = DataFiles({name: path for name, path in files.items() if not name.endswith((".py", ".pyc")) and ".dist-info/" not in name})
    out = io.BytesIO()
    with zipfile.ZipFile(out, "w", zipfile.ZIP_STORED) as archive:
        archive.comment = b"%d" % _imports.reloads  # Workers must import such a module again, too.
        # Python finds packages without `__init__.py` by their directory.
        for place in sorted({f"{parent}/" for name in files for parent in pathlib.PurePath(name).parents if parent.name}):
            archive.writestr(zipfile.ZipInfo(place, DATE), b"")
        for name, path in sorted(files.items()):
            entry = zipfile.ZipInfo(name, DATE)
            if os.access(path, os.X_OK):
                entry.external_attr = 0o700 << 16
            with contextlib.suppress(FileNotFoundError):  # Files come and go in a folder such as `tmp`.
                archive.writestr(entry, _imports.source(path) if path.suffix in (".py", ".pyc") else _files.read(path))
    return Modules(out.getvalue(), frozenset(calling), frozenset().union(*map(_words, texts)), data if data.stamps else None, has_own)


def _compiled(source: pathlib.Path) -> pathlib.Path:
    """Returns the file with the bytecode of a module if that is up to date, else its source. Workers have the same version of Python, and to compile
    filch would be most of their start. It is not compiled here, for all processes of a program must send the same bytes."""
    path, found = pathlib.Path(importlib.util.cache_from_source(str(source))), source.stat()
    with contextlib.suppress(OSError), open(path, "rb") as file:
        head = file.read(16)  # PEP 552
        stamp = struct.pack("<II", int(found.st_mtime) & 0xFFFFFFFF, found.st_size)
        if head[:4] == importlib.util.MAGIC_NUMBER and (head[8:] == stamp or head[8:] == importlib.util.source_hash(source.read_bytes())):
            return path
    return source


@functools.lru_cache(maxsize=MAX_FILES)
def _words(text: str) -> frozenset[str]:
    return frozenset(re.findall(r"\w+", text))


def setup(packages: _environment.Packages, requirements: Iterable[str], wheels: str | None, unpack: bool, memory: str | None) -> bytes:
    """What a worker must know before it starts. It writes log messages of the same level as this program, if this one writes any. `memory` is
    the directory for long results, if they need not go through the node. `wheels` is the job that keeps those of this program.

    It names the run, too. Nodes start another worker when these bytes differ, so nothing that a run has left in one reaches the next."""
    level = logging.root.level if logging.root.handlers else None
    known = {**_environment.order(packages, requirements), "here": _environment.here()}
    known.update(python=sys.executable or "", prefix=os.path.realpath(sys.prefix), libraries=_surroundings.at_start("LD_LIBRARY_PATH"))
    return json.dumps({**known, "wheels": wheels, "unpack": unpack, "log": level, "memory": memory, "run": [_surroundings.run(), _environment.first_installed()]}).encode()


def function(call: Callable[..., Any], name: str, head: Callable[[_pickler.Uses], dict] | dict, classes: tuple[type, ...] = ()) -> tuple[bytes, _pickler.Uses]:
    """Packs a function, and returns what it uses. It travels by value if it is of the main program or a notebook, else by the name of its module,
    which travels too. `head`: what a worker must know besides, or what makes that (see `head`). `classes` go along."""
    whole, what = Nth(0, call, *_pickler.along(classes)) if classes else call, f"the function {name}()"
    _tell_if_installed(call)
    inside = Inside((call, *classes) if classes else call)
    (packed, imported), uses = _settled(lambda uses: (dumps(whole, what, uses), uses.imported(_names_in_unimported)), function=True)
    # Code may count on a submodule that another part of the program has imported.
    below = [name for name in list(sys.modules) if "." in name and uses.reaches(name)]
    own = {"name": name, "imported": imported, "modules": [*uses.modules], "below": below, "sources": uses.sources(), "seeds": uses.seeds()}
    if isinstance(head, dict):  # Only the program knows what its modules need.
        own.update(imported=head["imported"], seeds={**own["seeds"], **head["seeds"]})
    else:
        own["state"] = _state_of(call)
    uses.close(Inside(classes) if any(one is call for one in uses.by_task) else inside)
    for line in uses.skipped(below):
        _worker.tell(f"workers may run tasks without importing their module, and so without {line}: if a task needs that line, repeat it there")
    # With the classes of warnings that the program defines.
    return dumps({**(head if isinstance(head, dict) else head(uses)), **own}, "the settings of this program") + packed, uses


def _tell_if_installed(call: Callable[..., Any]) -> None:
    """Says that a function of the user's project counts as one of a library."""
    top = str(getattr(call, "__module__", None)).partition(".")[0]
    if "filch_worker" not in sys.modules and _environment.is_installed_project(top):
        _worker.tell(
            f"`{top}` is installed like a library, so workers miss what this program changes in its variables, and may miss the variables of the "
            "environment that it reads. With `pip install -e` both travel"
        )


#: Objects whose methods were sent, by their `id`, each with a name that no later one gets.
_objects: dict[int, tuple[weakref.ref, bytes]] = {}


class _Name:
    """Names a cell or a default value for as long as a function has it. Its `id` would be that of a later one, too."""

    def __init__(self) -> None:
        self.text = os.urandom(8)


#: Those names by the `id` of what they name, and the functions that keep them.
_part_names: weakref.WeakValueDictionary[int, _Name] = weakref.WeakValueDictionary()
_parts: weakref.WeakKeyDictionary[Callable[..., Any], list[_Name]] = weakref.WeakKeyDictionary()


def _state_of(call: Callable[..., Any]) -> list:
    """Names the closure and defaults of a function, the object of a method, or whatever else is called. Workers keep these for the next call with the same bytes, and a new one that begins
    as an earlier one did must not get what calls have made of that."""
    if type(call) is types.FunctionType:
        defaults = *(call.__defaults__ or ()), *(call.__kwdefaults__ or {}).values()
        parts = *(call.__closure__ or ()), *(value for value in defaults if type(value) not in _worker.PLAIN)
        _parts[call] = names = [_part_names.setdefault(id(part), _Name()) for part in parts]
        return [name.text for name in names]
    owner = call.args[0] if type(call) is functools.partial and call.args else getattr(call, "__self__", None)
    owner = owner if type(owner).__weakrefoffset__ or type(call) is types.MethodType else call
    if not type(owner).__weakrefoffset__:
        return []
    if id(owner) not in _objects:
        _objects[id(owner)] = weakref.ref(owner, functools.partial(_objects.pop, id(owner))), os.urandom(8)
    return [_objects[id(owner)][1]]


def head(private: bool, env: Mapping[str, str], words: frozenset[str]) -> Callable[[_pickler.Uses], dict]:
    """Returns what says which surroundings functions of this program have. `private`: whether all workers serve this program only. `env`: further
    variables of their environment. `words`: those in the user's modules."""

    def head(uses: _pickler.Uses) -> dict:
        named = None if private else uses.texts.union(words, _surroundings.for_shells(_surroundings.script(), *uses.texts), *map(_words, uses.sources().values()))
        environment, zone = _surroundings.environment(named)
        return {
            "argv": sys.argv, "environment": environment, "env": dict(env), "zone": zone,
            "near": _surroundings.near(), "above": _surroundings.near(".."),
            "umask": _surroundings.umask(), "settings": uses.settings, "versions": uses.versions(), "packages": _packages(len(sys.modules)),
            "options": _options.changed() if _options.expected.get() else {},
            "past": _imports.past(), "start": _start_method(), "loggers": _loggers(), "withheld": sorted(_surroundings.variables(os.environ).keys() - environment.keys() - env.keys()),
        }

    return head


def _start_method() -> str | None:
    """Returns how the program starts processes, unless that is the usual way."""
    processes = sys.modules.get("multiprocessing")
    method = processes and processes.get_start_method(allow_none=True)
    return method if method and method in processes.get_all_start_methods()[1:] else None  # Not that of joblib's own workers.


#: Loggers that are or were disabled, those of installed packages that are or were quieter than the rest, and those below with a level of their own.
_silenced: set[str] = set()


def _loggers() -> list[tuple[str, int, bool, bool]]:
    """Returns the loggers that the program has set up, of installed packages only the `_silenced`: name, level, whether it has a handler, and
    whether it is disabled."""
    found = [("", logging.root.level, False, False)] * (logging.root.level != logging.WARNING)
    for name, logger in sorted(logging.root.manager.loggerDict.copy().items()):
        file = getattr(sys.modules.get(name.partition(".")[0]), "__file__", None)
        if getattr(logger, "disabled", False):
            _silenced.add(name)
        if isinstance(logger, logging.Logger) and (not file or is_own(file) or name in sys.stdlib_module_names):
            writes = any(not isinstance(one, logging.NullHandler) for one in logger.handlers)
            if logger.level or writes or name in _silenced:
                found.append((name, logger.level, writes, logger.disabled))
            _tell_of_filters(logger)
        elif type(logger) is logging.Logger:  # One of another class must be made by its package.
            if name in _silenced or logger.level > logging.root.level or logger.level and any(name.startswith(one + ".") for one in _silenced.copy()):
                _silenced.add(name)
                found.append((name, logger.level, False, logger.disabled))
    _tell_of_filters(logging.root)
    return found


class _Call:
    """Stands for what a function returns on a worker."""

    def __init__(self, function: Callable[..., Any], *args: Any):
        self.reduced = _main.apply, (function, *args)

    def __reduce__(self) -> tuple:
        return self.reduced


def _names_of(value: Any, module: types.ModuleType) -> list[str]:
    return [name for name, one in vars(module).copy().items() if one is value and name.isidentifier()]


def _may_be_prepared(value: Any) -> bool:
    return _imports.has_identity(value) or _main.is_random(value)


def _is_of_own_class(value: Any) -> bool:
    return type(value).__module__ == "__main__" or _imports.defines(type(value))


def _as_argument(value: Any) -> Any:
    """Returns what stands for an argument of an initializer: the variable, if it is one of the script. One of a module is a copy, for the module
    may have another value on a worker."""
    if not _may_be_prepared(value):
        return value
    for module in _imports.own():
        if names := _names_of(value, module):
            return _Call(_main.copy_of, f"{module.__name__}.{names[0]}", value)
    if own := _own_names(value):
        return _variable(own[0], own)
    return _copy(value) if _is_of_own_class(value) else value


def _copy(value: Any) -> _Call:
    return _Call(_main.copy_of, f"an object of {type(value).__name__}", value)


def _own_names(value: Any) -> list[str]:
    """Returns the variables of the script that have a value, except those that it has imported under their name."""
    script = sys.modules["__main__"]
    return [name for name in _names_of(value, script) if not _imports.home(script, name, value)]


def _variable(source: str, names: list[str], module: types.ModuleType | None = None) -> _Call:
    """Returns what stands for the value of an expression in the script on a worker. It becomes that of these variables, too."""
    lines = [*(f"global {name}" for name in names), " = ".join(["_value", *names, source]), "return _value"]
    made: dict[str, Any] = {}
    exec("\n ".join(["def _variable(_module):", *lines]), vars(sys.modules["__main__"]), made)
    return _Call(made["_variable"], module)


def _as_owner(value: Any) -> Any:
    """Returns what stands for the `self` of an initializer: the global variable, if it is one."""
    if not _may_be_prepared(value):
        return value
    own = _own_names(value)
    for module in os, sys, *_imports.own():
        if names := _names_of(value, module):
            return _variable(f"_module.{names[0]}", own, module)
    return _variable(own[0], own) if own else _copy(value)


def _on_variables(first: Any) -> Any:
    """Returns what stands for an initializer, so that one such as `model.load` prepares a global variable, and not its copy."""
    if type(first) is functools.partial:
        keywords = {key: _as_argument(one) for key, one in first.keywords.items()}
        return _Call(functools.partial(functools.partial, **keywords), _on_variables(first.func), *map(_as_argument, first.args))
    if type(first) not in (types.MethodType, types.BuiltinMethodType, types.MethodWrapperType):
        return _as_owner(first) if _is_of_own_class(first) else first
    owner = first.__self__ if _pickler.offered(first) else _as_owner(first.__self__)
    if owner is first.__self__:
        return first
    # The name of a method may lead to another one, or to none.
    return _Call(types.MethodType, first.__func__, owner) if type(first) is types.MethodType and _is_of_own_class(first.__self__) else _Call(getattr, owner, first.__name__)


def initializer(first: Callable[..., Any], args: tuple) -> bytes:
    """Packs what each worker calls before its first function. No two are equal."""
    first, args = _on_variables(first), tuple(map(_as_argument, args))

    def pack(uses: _pickler.Uses) -> tuple:
        uses.prepares = True
        return dumps((first, args), "the initializer", uses), _needs(uses)

    (packed, needs), uses = _settled(pack)
    # A worker sees that a generator has changed, but not whether it was seeded or only used.
    may_seed = b"seed" in packed or any("seed" in name for name in uses.names)
    return pickle.dumps((os.urandom(8), *needs, may_seed)) + packed


@functools.lru_cache(maxsize=1)
def worker() -> list[tuple[str, bytes]]:
    """The modules of the worker, with their bytecode. Only beside its source does Python give that the path which it has there."""
    files = []
    for name in WORKER:
        source = pathlib.Path(__file__).with_name(f"{name.removeprefix('filch')}.py")
        files.append((f"{name}.py", source.read_bytes()))
        if (path := _compiled(source)) != source:
            files.append((cached(name), UNCHECKED + path.read_bytes()[len(UNCHECKED) :]))
    return files


def cached(module: str) -> str:
    """Returns the path at which a worker looks for the bytecode of a module."""
    return "__pycache__/" + os.path.basename(importlib.util.cache_from_source(f"{module}.py"))


def _tell_of_filters(logger: logging.Logger) -> None:
    """Says that workers lack the filters of a logger, which may be there to hide passwords. Modules add theirs again, except to the root."""
    lists = [getattr(owner, "filters", None) for owner in (logger, *logger.handlers)]
    for place in {getattr(one, "__module__", None) for found in lists if isinstance(found, list) for one in found}:
        file = getattr(sys.modules.get(place or ""), "__file__", None)
        if place == "__main__" or logger is logging.root and file and is_own(file):
            _worker.tell(f"functions log without the filters of the logger {logger.name!r}, unless an initializer adds them")
