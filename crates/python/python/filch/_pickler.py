"""Pickles functions with the global variables that they use, and notices when those change."""

from __future__ import annotations

import builtins
import contextlib
import functools
import hashlib
import io
import itertools
import linecache
import os
import pathlib
import pickle
import sys
import threading
import time
import types
import warnings
import weakref
import zlib
from _locale import LC_ALL, setlocale  # Faster than that of `locale`.
from collections import deque
from collections.abc import Callable, Collection, Iterable, Mapping
from concurrent.futures import Executor, Future
from typing import Any, NamedTuple

from cloudpickle import cloudpickle

from . import _faithful, _frames, _imports, _main, _names, _sharing, _worker
from ._classes import Unfinished
from ._imports import is_own
from ._inside import LOCAL, Inside, attribute_version, contents, is_loose, is_race, is_spec, module_of, module_with, running
from ._main import is_random
from ._names import Names

#: Longest text of sources that travels with a function, for its tracebacks.
MAX_SOURCES = 1 << 20
#: How often variables are pickled while another thread changes them.
_TRIES = 5
_ATTRIBUTES = ("__name__", "__package__", "__path__", "__file__", "__doc__")
# The main program in processes that multiprocessing has started, and a script under `runpy.run_path`.
cloudpickle._PICKLE_BY_VALUE_MODULES.update(["__mp_main__", "<run_path>"])


class _Known(NamedTuple):
    """A variable as it was sent last."""

    version: int
    value: Any
    inside: Inside
    #: The module from which it was imported.
    home: types.ModuleType | None
    #: Whether it can be pickled. Else it travels as the name that it has there.
    can_travel: bool
    cells: list[_Cell]
    #: Its `home`, also while that module has another value.
    origin: types.ModuleType | None = None


#: Versions of variables. Threads that run the same script must not give two values the same one.
_versions = itertools.count(1)


class _Attribute:
    """Stands for the value of a variable that was imported from a module."""

    def __init__(self, home: types.ModuleType, name: str, value: Any, can_travel: bool = True):
        self.home, self.name, self.value, self.can_travel = home, name, value, can_travel

    def __reduce__(self) -> tuple:
        if not self.can_travel:  # Such as a connection: each worker has that of its own module.
            return getattr, (self.home, self.name)
        key = self.home.__name__, self.name
        if type(self.value) in (list, dict, set) and not is_own(getattr(self.home, "__file__", None) or ".") and self.home is not sys:
            return _main.of_library, (*key, self.value)
        version = _main.replaced[key][0] if key in _main.replaced else _imports.version(self.home, self.name)  # The former on a worker.
        return _main.attribute, (*key, version, self.value)


class _Call:
    """Stands for what a function returns on a worker."""

    def __init__(self, function: Callable[..., Any], *args: Any):
        self.function, self.args = function, args

    def __reduce__(self) -> tuple:
        return self.function, self.args


def _is_of_library(home: types.ModuleType, name: str, value: Any) -> bool:
    """Whether an imported variable is that of a library, also if a module of the user has imported it, too."""
    places = home.__name__, module_of(type(value)).partition(".")[0]
    return any(not _imports.has(place) and not place.endswith("main__") and getattr(sys.modules.get(place), "__dict__", {}).get(name) is value for place in places)


def _library_with(name: str, value: Any, inside: Inside) -> types.ModuleType | None:
    """Returns the library that offers a constant or something to call under this name, if pickle would try to copy that, as `sys.float_info`."""
    is_code = type(value) is types.FunctionType or issubclass(type(value), type)
    place = module_of(value if is_code else type(value.__self__ if type(value) is types.MethodType else value))
    is_offered = issubclass(type(value), tuple) or callable(value) and type(value) is not types.MethodType or place.startswith("mpmath.")  # Its precision travels as a setting.
    if not is_offered or is_code and cloudpickle._lookup_module_and_qualname(value):
        return None
    if place.endswith("main__") or place.partition(".")[0] in cloudpickle._PICKLE_BY_VALUE_MODULES:
        return None
    for module in map(sys.modules.get, (place, place.partition(".")[0])):
        variables = getattr(module, "__dict__", {})
        if variables.get(name) is value and variables.get("__spec__") and not ((file := variables.get("__file__")) and is_own(file)):
            return None if any(map(is_random, inside.parts())) else module
    return None


@functools.lru_cache(maxsize=4096)
def _changed(place: str, name: str) -> _Changed:
    return _Changed(place, name)


class _Changed:
    """Names a small variable of a module that the program has changed. It goes along with a pending result, as classes do: code in that may read it."""

    def __init__(self, place: str, name: str):
        self.__module__, self.__qualname__ = place, name

    def __reduce__(self) -> tuple:
        return str, (self.__module__,)  # A plain pickle with that name is made again, by `Pickler`.


class _Optional:
    """Stands for a class that goes along in case a pending result has it. A node that cannot import its module does without."""

    def __init__(self, cls: type):
        self.cls = cls

    def __reduce__(self) -> tuple:
        return str, (self.cls.__module__,)  # As for `_Changed`.


def along(classes: Iterable[Any]) -> list[Any]:
    """Returns what is pickled for the classes of a pending result."""
    return [_Optional(one) if isinstance(one, type) and one.__module__ != "__main__" else one for one in classes]


class _Cell:
    """A variable of a surrounding function that is one on a worker, too, in whichever pickles its functions arrive."""

    def __init__(self, cell: types.CellType):
        self.cell = cell
        #: Its value as it was sent last, what is inside of that, and its number then.
        self.sent: tuple[Any, Inside, int] | None = None

    def name(self) -> tuple[str, int]:
        """Returns its name on workers. That is another one if the program has changed it."""
        value, sent = contents(self.cell), self.sent
        if sent is None or sent[0] is not value or not sent[1].same():
            sent = self.sent = value, Inside(value), next(_cell_numbers)
        return program(), sent[2]


#: Those of global variables and initializers, by the `id` of their cell.
_cells: weakref.WeakValueDictionary[int, _Cell] = weakref.WeakValueDictionary()
_cell_numbers = itertools.count()


def name_cells(inside: Inside) -> list[_Cell]:
    """Gives names to the cells in a value, for as long as the result is kept."""
    return [_cells.setdefault(id(cell), _Cell(cell)) for cell, _ in inside.cells]


class _Space:
    """The global variables of a module whose functions travel by value."""

    def __init__(self, module: types.ModuleType, variables: dict[str, Any]):
        self.module = module
        self.variables = variables
        file = self.variables.get("__file__")
        self._is_installed = file and module.__name__ != "__main__" and not is_own(file)
        #: The variables as they were last, the names of those that workers may have, and of those that have gone along for a text.
        self.known, self.sent, self.by_text = _histories.setdefault(module.__name__, ({}, set(), set()))
        #: What `look` has returned last. A variable may be as it once was, and yet workers have changed their object of that version.
        self.latest: dict[str, _Known] = {}
        attributes = {key: self.variables[key] for key in _ATTRIBUTES if key in self.variables}
        # A task that calls another one passes the variables of its program on as they have come: under its name, and in their versions.
        _, self.arrived, owner, _ = variables.get(_main.STATE) or (None, None, program(), None)
        self.place = owner, module.__name__, attributes

    @property
    def own(self) -> bool:
        """Whether it is the user's, who may change it at any time. An installed one may come to count so."""
        return not self._is_installed or self.place[1] in _imports.with_tasks or self.place[1] in _imports.with_inner

    def __reduce__(self) -> tuple:
        return _main.space, self.place

    def is_over(self) -> bool:
        """Whether its file has run again since, with other variables."""
        runs = [one for one in list(_latest.get(self.place[1], ())) if one.place[2].get("__file__") == self.place[2].get("__file__")]
        return self.arrived is None and runs[-1:] != [self] and module_with(self.variables) is None

    def name_of(self, cls: type) -> str | None:
        """Returns the name by which a class is found here, such as `Shop.Order`."""
        if self.variables.get(cls.__name__) is cls:
            return cls.__name__
        first, *rest = cls.__qualname__.split(".")
        found = self.variables.get(first)
        for name in rest:
            found = vars(found).get(name) if isinstance(found, type) else None
        return cls.__qualname__ if found is cls else None

    def look(self, name: str) -> _Known:
        """Returns a variable as it is now. Its version is another one if it has changed."""
        value, known = self.variables.get(name), self.known.get(name)
        if self.arrived is not None:
            return _Known(self.arrived.get(name, 0), value, Inside(None), _imports.home(self.module, name, value), Inside(value).can_travel(), [])
        origin = known.origin if known and known.value is value else None
        has_moved = known and origin and (vars(origin).get(name) is value) != (known.home is not None)
        if known is None or self.own and (known.value is not value or has_moved or not known.inside.same()):
            home, inside = _imports.home(self.module, name, value), Inside(value)
            streams = inside.streams() if home and _is_of_library(home, name, value) else ()
            if files := [one.name for one in streams if type(getattr(one, "name", 0)) is str and os.path.isfile(one.name)]:
                _worker.tell(f"each worker has a {name} of its own, without {files[0]!r}: set that up in an initializer")
            can_travel = home is None or inside.can_travel() and not streams
            inside = inside if can_travel else Inside(None)
            known = self.known[name] = _Known(next(_versions), value, inside, home, can_travel, name_cells(inside), home or origin)
        self.latest[name] = known
        return known


#: Seconds from which on a comparison is long, and those for all long ones after which the program hears of it.
_LONG, _SLOW = 0.001, 2
#: Modules whose settings matter to functions that do not name them.
_ALWAYS = ("sys", "warnings", "locale")
#: The other modules with settings, and whether they compute as they do by default.
_USUAL: dict[str, Callable[[Any], bool]] = {
    "decimal": lambda decimal: all((one.prec, one.rounding) == (28, "ROUND_HALF_EVEN") for one in (decimal.getcontext(), decimal.DefaultContext)),
    "numpy": lambda numpy: numpy.geterr() == {"divide": "warn", "over": "warn", "under": "ignore", "invalid": "warn"},
    "mpmath": lambda mpmath: mpmath.mp.prec == 53,
    "matplotlib": lambda matplotlib: True,
}
#: Those whose settings have gone to workers. From then on they go with every function, which would else find those of another.
_sent_settings: set[str] = set()
#: Variables of modules whose changes have travelled, with the `id` of the last value.
_sent_changes: dict[tuple[str, str], int] = {}
#: The variables of the environment, in the form that is compared most quickly.
_ENVIRONMENT = getattr(os.environ, "_data", os.environ)


def _is_meant(place: str, imports: Collection[str]) -> bool:
    """Whether one of some `Names.imports` may mean a module."""
    return place in imports or "." + place.rpartition(".")[2] in imports


class Uses:
    """Everything that a packed function uses, as it was then."""

    def __init__(self, function: bool = False) -> None:
        #: Whether it is one that is sent by itself, not an argument.
        self.function = function
        #: Whether it is an initializer.
        self.prepares = False
        #: The settings of `_ALWAYS` and the environment, in a form that is compared quickly; empty as long as nothing is to be compared.
        self._surroundings: tuple = ()
        #: What the program has set in modules, by their names.
        self.settings: dict[str, Any] = {}
        #: The same without `_ALWAYS`.
        self._settings: dict[str, Any] = {}
        #: On a worker: the directory of the function that has brought this one along.
        self.brought_by: str | None = None
        self.files: set[str] = set()
        #: The user's classes in its pickle and in the variables of modules that it names, and those of these that are changed.
        self.pickled: dict[Any, None] = {}
        #: The tasks that it names, by their key.
        self.tasks: dict[str, Any] = {}
        #: Functions that travel as the name of their task. They are compared as variables of their module.
        self.by_task: list[Any] = []
        #: Names in its code, and parts of the names of modules that it uses.
        self.words: set[str] = set()
        #: Without the latter.
        self.names: set[str] = set()
        #: The other parts of `Names`.
        self._imported_by_code: set[str] = set()
        self._owners: set[str] = set()
        self._reads_any = False
        #: Words, names and owners without those of modules that only a function imports, if there are any: it may have to prepare for that, as with `django.setup()`.
        self._at_start: tuple[set[str], set[str], set[str]] | None = None
        #: Modules of the user whose functions travel by value, and whether workers import them.
        self._is_imported: dict[str, bool] = {}
        #: Modules that are imported when it is unpickled, in this order.
        self.modules: dict[str, None] = {}
        #: First names of the modules that it has as values.
        self.held: set[str] = set()
        #: Texts in its code.
        self.texts: set[str] = set()
        #: Whether it has a generator of random numbers.
        self.draws = False
        #: Seconds that it took to look for changes inside.
        self.spent = 0.0
        self._spaces: dict[int, tuple[_Space, dict[str, _Known]]] = {}
        #: Variables of modules: all of the module, the name, and the value.
        self._checks: list[tuple[dict[str, Any], str, Any]] = []
        #: The same for attributes of their classes.
        self._of_classes: list[tuple[Mapping[str, Any], str, Any]] = []
        #: Variables of modules, and names in the code that are not among them. `_checks` takes those for `None`.
        self._missing: list[tuple[dict[str, Any], set[str]]] = []
        #: Names of variables that must not become more, with their number.
        self._counted: list[tuple[Collection[str], int]] = []
        self._inside = Inside(None)
        #: Whether there are values whose comparison may take long.
        self._has_data = False
        #: What is inside of the variables of imported modules.
        self._modules = Inside(None, _imports.MOST)
        #: Those that are compared as a whole.
        self._large: dict[str, _imports.Variable] = {}

    def add(self, space: _Space, name: str) -> _Known:
        """Returns a variable, which counts as used from now on."""
        names = self._spaces.setdefault(id(space), (space, {}))[1]
        if name not in names:
            names[name] = space.look(name)
        return names[name]

    def is_imported(self, place: str) -> bool:
        """Whether workers import a module of the user. That stays the answer for these uses."""
        return self._is_imported.setdefault(place, place in _imports.needed)

    def is_settled(self) -> bool:
        """Whether those answers still hold. Else a module would have two sets of variables on a worker."""
        return all(is_imported or place not in _imports.needed for place, is_imported in self._is_imported.items())

    def need_all(self) -> None:
        """Has workers import the modules whose functions were to travel without them."""
        for place in self._is_imported:
            _imports.need(place)

    def _need_those_imported_later(self) -> None:
        """Does the same for those that an import inside of a function leads back to."""
        apart, names = [place for place, is_imported in self._is_imported.items() if not is_imported], set(self._imported_by_code)
        files = {one.__name__: file for one in (_imports.own() if apart and names else ()) if (file := vars(one).get("__file__"))}
        while reached := [place for place in files if _is_meant(place, names)]:
            names = names.union(*(_names.in_file(pathlib.Path(files.pop(place))).imports for place in reached))
        for place in apart:
            if _is_meant(place, names):
                _imports.need(place)

    def every(self, names: Collection[str]) -> set[str]:
        """Returns some names as they are now. It counts as a change when they become more."""
        self._counted.append((names, len(names)))
        return set(names)

    def note(self, names: Names) -> None:
        """Adds names that code has."""
        self.names |= names.plain
        self._imported_by_code |= names.imports
        self._owners |= names.owners
        self._reads_any |= names.reads_any
        self.note_modules(*names.plain)

    def note_modules(self, *places: str) -> None:
        """Adds modules that code uses."""
        self.words.update(places, *(place.split(".") for place in places if "." in place))

    def note_owner(self, module: types.ModuleType) -> None:
        """Adds a module of which code may read any variable."""
        self._owners.add(module.__name__.rpartition(".")[2])

    def reaches(self, module: str) -> bool:
        """Whether code may use a submodule as an attribute of its package: by its name, or with `getattr`."""
        *above, name = module.split(".")
        words, names, owners = self._at_start or (self.words, self.names, self._owners)
        if not words.issuperset(above) or name not in names and owners.isdisjoint(above):
            return False
        # `job.config` in a function of `shop` does not mean `shop.config`, whose import may have effects.
        return not _imports.has(module) or above[0] in self.held or any(one.partition(".")[0] in above for one in names)

    def close(self, function: Inside) -> None:
        """Nothing more is used than what `function` has used so far. It must be from before the pickle, or a change by another thread is missed."""
        self._surroundings = _worker.most_digits(), sys.getrecursionlimit(), setlocale(LC_ALL), list(warnings.filters), dict(_ENVIRONMENT), list(sys.argv)
        named = self._settings = self.named_settings()
        self.settings = {name: _worker.SETTINGS[name][0](sys.modules[name]) for name in _ALWAYS if name in sys.modules} | named
        self._inside = function
        self._checks.append((vars(_imports), "count", _imports.count))  # The user's modules travel with it, also for its arguments.
        self._checks += [(_imports.needed, place, None) for place, is_imported in self._is_imported.items() if not is_imported]
        for space, names in self._spaces.values():
            if space.own and names:
                if missing := {name for name in names if name not in space.variables and name not in vars(builtins)}:
                    self._missing.append((space.variables, missing))
                for name, known in names.items():
                    self._checks.append((space.variables, name, known.value))
                    if known.inside.data and space.arrived is None:
                        self._checks.append((space.latest, name, known))
                    if known.origin:
                        self._checks.append((vars(known.origin), name, vars(known.origin).get(name)))
                    self._inside.add(known.inside)
        self._inside.add(self._modules)
        self._has_data = bool(self._inside.data or self._large)

    def named_settings(self) -> dict[str, Any]:
        """Returns what the program has set in the modules that the code names, and in those where it has changed how numbers are computed."""
        # A function may import matplotlib before its notebook does.
        found: dict[str, Any] = {"matplotlib": True} if "matplotlib" in self.words and "inline" in os.environ.get("MPLBACKEND", "") else {}
        for name, is_usual in _USUAL.items():
            module = sys.modules.get(name)
            if module is None:
                continue
            try:
                if name not in _sent_settings and name not in self.words and is_usual(module):
                    continue
                if name != "matplotlib":
                    _sent_settings.add(name)
                found[name] = _worker.SETTINGS[name][0](module)
            except AttributeError:  # Another thread imports it right now.
                pass
        return found

    def same(self) -> bool:
        """Whether all of it is as it was. Each call asks, so this takes few steps."""
        for variables, name, value in self._checks:
            if variables.get(name) is not value:
                return False
        if self._missing and any(name in variables for variables, names in self._missing for name in names):
            return False
        if self._of_classes and not self._same_classes():
            return False
        for names, count in self._counted:
            if len(names) != count:
                return False
        if self._surroundings:
            if self._surroundings != (_worker.most_digits(), sys.getrecursionlimit(), setlocale(LC_ALL), warnings.filters, _ENVIRONMENT, sys.argv):
                return False
            if ("numpy" in sys.modules or "decimal" in sys.modules or "mpmath" in sys.modules) and self._settings != self.named_settings():
                return False
        if self.brought_by and self.brought_by != sys.modules["filch_worker"].running[0]:
            return False
        if not self._has_data:
            return self._inside.same()
        began = time.perf_counter()
        same = self._inside.same() and all(known.same_whole() for known in self._large.values())
        took = time.perf_counter() - began
        if took > _LONG:
            self.spent += took
            if self.spent > _SLOW:
                self._tell()
        return same

    def places(self) -> tuple[list, list, list, list, list]:
        """Returns where something changes before `same` is false, for the native part, which looks there in a fifth of the time: keys, functions and
        cells with their sizes, whole dictionaries and lists, functions for the rest, and what must be kept. The environment is always looked at."""
        inside = self._inside
        if self._has_data or self._counted or inside.files:
            return [], [], [], [self.same], []
        keys = [(variables, name) for variables, name, _ in (*self._checks, *inside.variables)]
        keys += [(vars(warnings), "filters"), (vars(sys), "argv"), *((sys.modules, name) for name in _USUAL)]
        parts = [(one, type(one).__basicsize__) for one, *_ in (*inside.functions, *inside.cells)]
        wholes = [warnings.filters, sys.argv, *(vars(function) for function, *_ in inside.functions)]
        rest = [inside.same] * any(not isinstance(owner, types.FunctionType) for owner, *_ in inside.attributes)
        rest += [self._same_classes] * bool(self._of_classes)
        rest += [lambda: self._settings == self.named_settings()] * any(name in sys.modules for name in _USUAL)
        rest += [lambda: self._surroundings[0] == _worker.most_digits()] * bool(self._surroundings)
        return keys, parts, wholes, rest, [inside, *wholes]

    def _tell(self) -> None:
        """Says what makes calls slow."""
        took: dict[str, float] = {}
        compared = {name: known.inside.same for _, names in self._spaces.values() for name, known in names.items()}
        for name, same in {**compared, **{name: known.same for name, known in self._large.items()}}.items():
            began = time.perf_counter()
            same()
            took[name] = time.perf_counter() - began
        self.spent = float("-inf")
        if took:
            warnings.warn(
                f"{max(took, key=took.__getitem__)!r} is compared with what workers have before each call, which has taken {_SLOW} s so far. "
                "`Executor.map` compares once for all calls, and an initializer can load it on the workers",
                stacklevel=7,
            )

    def imported(self, unimported: Callable[[str], Iterable[Names]]) -> dict[str, dict[str, tuple[int, bytes | int | None]]]:
        """Returns the variables of the user's imported modules that the functions may name, with their versions: pickled if the program has
        changed them, else with their fingerprint, or the number of a generator of random numbers. What cannot be pickled stays as a worker imports it.
        `unimported` returns the names in modules that only a function imports."""
        found: dict[str, dict[str, tuple[int, bytes | int | None]]] = {}
        seen: set[tuple[str, str]] = set()
        followed: set[str] = set()
        while True:
            near = self._near()
            new = {(module.__name__, name) for module in near for name in self._named(module)} - seen
            if not new:
                imports = self._imported_by_code - followed
                followed |= imports
                if further := [one for name in imports for one in unimported(name)]:
                    self._at_start = self._at_start or (set(self.words), set(self.names), set(self._owners))
                    self.note(_names.union(further))
                    continue
                self._need_those_imported_later()
                for module in near:
                    self._watch_classes(module)
                    for place, name in list(_sent_changes):  # A patch of `open` ends with `del`.
                        if place == module.__name__ and name not in vars(module):
                            found.setdefault(place, {})[name] = 0, None
                            self._checks.append((vars(module), name, None))
                    if missing := self.names & _imports.to_come(module):
                        self._checks += [(vars(module), name, None) for name in missing]
                        self._missing.append((vars(module), missing))
                return found
            seen |= new
            for place, name in sorted(new):
                module = sys.modules[place]
                value = vars(module)[name]
                if source := _imports.lazy_source(module, name):
                    self._checks.append((vars(module), name, value))
                    found.setdefault(place, {})[name] = self._of_lazy(name, source)
                    continue
                if isinstance(value, types.ModuleType):
                    if (place, name) in _sent_changes:  # Such as a mock, which workers must not keep.
                        found.setdefault(place, {})[name] = 0, None
                    self.note_modules(value.__name__)
                    # The functions of a package may name its modules without an import.
                    if value.__name__ != f"{place}.{name}" or place in self.modules:
                        self.held.add(value.__name__.partition(".")[0])
                if _imports.is_special(name) or isinstance(value, types.ModuleType):
                    continue
                _sharing.tell_of_variable(place, name, value)
                known = _imports.look(module, name, value)
                self._checks.append((vars(module), name, value))
                self._modules.add(known.inside)
                if known.whole:
                    self._large[name] = known
                elif known.inside.large and known.whole is not None:
                    _worker.tell(
                        f"{place}.{name} has more than 1 GiB, so what changes inside of it does not reach the functions of this program. "
                        "Pass it as an argument, or load it in an initializer"
                    )
                names, places = _names.in_values(value, *filter(_imports.defines, known.code))
                self.note(names)
                self.note_modules(*places)
                self.pickled.update({one: None for one in known.code if isinstance(one, type) and _imports.defines(one) and "<" not in one.__qualname__})
                if known.version:
                    if _imports.was_wrapped(place, name, value):
                        _worker.tell(f"{place}.{name} was wrapped under its own name, and workers call it as its file says: wrap it there")
                    home = _imports.home(module, name, value)
                    sent = _Attribute(home, name, value) if home else value
                    if home and _imports.has(home.__name__) and not _imports.version(home, name):
                        sent = _Call(_main.of_imports, place, name, sent, _main.plain_attributes(value, _main.root_of(module)))
                    try:
                        packed = dumps(sent, uses=self, shared=filter(is_random, known.inside.parts()))
                        found.setdefault(place, {})[name] = known.version, packed
                        _sent_changes[place, name] = id(value)
                        if not known.inside.large:
                            self.pickled[_changed(place, name)] = None
                    except Exception as error:
                        if _sent_changes.get((place, name), id(value)) != id(value):  # Workers must not keep another object.
                            found.setdefault(place, {})[name] = 0, None
                        if is_race(error):
                            _worker.tell(f"{place}.{name} changes while it is sent, so workers lack what this program has set in it: pass a copy as an argument")
                        elif _imports.was_code(place, name):
                            _worker.tell(f"{place}.{name} was replaced, and workers have it as its file says: {error}")
                        elif (place, name) in _sent_changes:
                            _worker.tell(f"{place}.{name} cannot be pickled any more, so workers may lack what this program has set in it: {error}")
                        elif isinstance(error, _sharing.Refused) and _sharing.is_temporary_file(value):
                            _worker.tell(f"workers have {place}.{name} as its file says: {error}")
                else:  # A worker may have had a later call before.
                    if self._is_imported.get(place, True) and any(not file._path.is_absolute() for file, _ in known.inside.files):
                        _worker.tell(f"{place}.{name} has a File, which does not travel from a module: pass it as an argument")
                    about = self._about(module, name, known)
                    # A fingerprint is compared once, so it waits until workers import its module.
                    if type(about) is not bytes or self._is_imported.get(place, True):
                        found.setdefault(place, {})[name] = 0, about

    def _of_lazy(self, name: str, source: str) -> tuple[int, bytes | None]:
        """Returns what `imported` has for a lazy import. Workers carry it out themselves, and again when the program has changed its source."""
        parts = source.split(".")
        imports = itertools.accumulate(parts, "{}.{}".format)
        self.note(Names(frozenset(parts), frozenset(imports), frozenset(parts if name in self._owners else ())))
        home = _imports.variable_at(source)
        if home and (version := _imports.version(*home)):
            with contextlib.suppress(Exception):  # The program hears of it for the source.
                value = vars(home[0])[home[1]]
                return version, dumps(_Attribute(*home, value), uses=self, shared=_imports.look(*home, value).generators)
        return 0, None

    def _about(self, module: types.ModuleType, name: str, known: _imports.Variable) -> bytes | int | None:
        """Returns what `_main.as_imported` needs for a variable that the program has not changed. Generators inside of objects count only beside a
        task, which has them seeded when it travels without its module, too, and for an initializer, which may seed them."""
        value = vars(module)[name]
        parts = known.generators if self.prepares or self._is_imported.get(module.__name__) else [value]
        generators = [one for one in parts if is_random(one) and type(one) not in LOCAL]
        self.note_modules(*(home[0].__name__ for home in map(_main.only_one, generators) if home))
        if not generators:
            return _imports.fingerprint_of(module, name, known)
        self.draws = True
        seeding = [one for one in self.names & vars(module).keys() if "seed" in one and callable(vars(module)[one])]
        if seeding and is_random(value) and vars(sys.modules["__main__"]).get(name) is value:
            _worker.tell(f"on workers, the {name} of this program is a copy, which {min(seeding)}() may not reach: write {module.__name__}.{name} in functions")
        return seed(generators[0]) ^ zlib.crc32(f"{module.__name__}.{name}".encode()) << 64  # It may be in other variables, too.

    def _near(self) -> list[types.ModuleType]:
        """Returns the user's imported modules that the functions may use."""
        own = _imports.own()
        near = [module for module in own if not self.words.isdisjoint(module.__name__.split("."))]
        # The module in `getattr(cfg, name)` may have another name than it has there.
        for one in [vars(module).get(name) for name in self._owners for module in near]:
            if one is not None and any(one is module for module in own):
                self.note_owner(one)
        return near

    def _watch_classes(self, module: types.ModuleType) -> None:
        """Says which attributes that the functions may read the program has set in the classes of a module. They do not travel: next to a setting there may
        be a flag for something that was done here, and not there."""
        is_any = self._reads_any or not self.names.isdisjoint([*_names.BY_NAME, "__dict__"])
        for cls, before in _imports.classes(module):
            names = {name for base in cls.__mro__ if _imports.defines(base) for name in vars(base) if not name.startswith("_")}
            # Libraries add attributes of their own, as unittest does.
            for name in sorted(name for name in names if name in self.names or is_any and (name in before or name in self.texts)):
                value, whole = vars(cls).get(name), f"{module.__name__}.{cls.__qualname__}.{name}"
                if value is before.get(name):
                    self._of_classes += [(vars(cls), name, value)] * (not hasattr(type(value), "__get__"))
                elif callable(value) or not hasattr(type(value), "__get__"):  # Django adds such ones for relations.
                    _worker.tell(
                        f"this program has set {whole}, which does not travel: functions see what imports and an initializer make of it on "
                        "their worker. If they need your value, set it there, too, or pass it as an argument"
                    )

    def _same_classes(self) -> bool:
        """Whether the program has set none of them since."""
        return all(attributes.get(name) is value for attributes, name, value in self._of_classes)

    def _named(self, module: types.ModuleType) -> set[str]:
        """Returns the variables of a module that the functions may read."""
        if self._reads_any or module.__name__.rpartition(".")[2] in self._owners:
            return self.every(vars(module))
        return self.names & vars(module).keys()

    def versions(self, only_plain: bool = False) -> dict[str, str]:
        """Returns the versions of the imported packages that the functions may use. `only_plain`: not those that a package looks up, which is too
        slow for each call."""
        found = {}
        for name in [name for name in self.words if name in sys.modules and name.partition(".")[0] not in sys.stdlib_module_names]:
            with contextlib.suppress(Exception):  # Some warn of this name, and the program may have made warnings errors.
                found[name] = vars(sys.modules[name])["__version__"] if only_plain else sys.modules[name].__version__
        return {name: version for name, version in sorted(found.items()) if isinstance(version, str)}

    def seeds(self) -> dict[str, int]:
        """Returns a number for each module whose own generator of random numbers the functions may use."""
        used = [name for name in _main.RANDOM if name in sys.modules and self.words.issuperset(name.split("."))]
        found = {name: seed(sys.modules[name]) for name in used}
        self.draws = self.draws or bool(found)
        return found

    def classes(self) -> tuple[type, ...]:
        """Returns the user's classes that the functions name or have, and the changed variables of modules that they name."""
        found = [known.value for space, names in self._spaces.values() if space.own for known in names.values()]
        found += [value for _, _, value in self._checks] + list(self.pickled)
        own = {"__main__", *(module.__name__ for module in _imports.own())}
        return tuple({id(one): one for one in found if isinstance(one, (type, _Changed)) and one.__module__ in own}.values())

    def culprit(self) -> str | None:
        """Returns the name of a variable that cannot be pickled."""
        for _, names in self._spaces.values():
            for name, known in names.items():
                try:
                    if not isinstance(known.value, (type, types.FunctionType)):
                        dumps(known.value, uses=Uses(True))
                except Exception:
                    return name
        return None

    def culprit_in_class(self, error: Exception) -> str | None:
        """Returns an attribute of a class of the script whose pickle fails with this error, as in `Job._ids`."""
        for cls in [cls for cls in reversed(self.pickled) if cls.__module__ == "__main__"]:
            for name, value in list(vars(cls).items()):
                try:
                    if not name.endswith(("__", "_abc_impl")) and not hasattr(type(value), "__get__") and type(value) not in LOCAL:
                        _main.Frozen(value)
                except Exception as own:
                    if str(own) == str(error):
                        return f"{cls.__qualname__}.{name}"
        return None

    def skipped(self, below: Iterable[str]) -> list[str]:
        """Returns the lines that set up a library which the functions name, in modules that they travel without; and those that only import a module
        which may register something with one that workers import. `below`: the submodules that they `reach`."""
        spaces = [(space, names) for space, names in self._spaces.values() if self._is_imported.get(space.place[1]) is False]
        lines = [line for space, names in spaces for line in _imports.set_up_lines(space.module, names)]
        # A package is no sign: all of its modules import it.
        used = {place for place in (*self.modules, *below) if _imports.has(place) and not hasattr(sys.modules.get(place), "__path__")}
        for home, other, line in [(space.module.__name__, *one) for space, _ in spaces if used for one in _imports.imported_for_effect(space.module)]:
            imports = _names.in_file(pathlib.Path(other.__file__ or "")).imports
            # One that imports the module of the task registers there, as the pages of a web server do.
            lines += [line] * (other.__name__ not in used and not _is_meant(home, imports) and any(_is_meant(place, imports) for place in used))
        return lines

    def sources(self) -> dict[str, str]:
        """Returns the text of the files where the functions are written."""
        texts = {file: "".join(linecache.getlines(file)) for file in sorted(self.files)}
        return texts if sum(map(len, texts.values())) <= MAX_SOURCES else {}


#: Generators of random numbers, and what their numbers on workers follow from.
_seeds: dict[int, tuple[Any, int]] = {}
#: How many calls had drawn when a generator came first in a state, by the hash of that.
_states: dict[int, int] = {}
#: What makes the numbers of a forked process others than those of its relatives: which fork it and each of its ancestors was.
_descent: tuple[object, ...] = ()
#: Counts the forks of this process, and has the number of the one that a thread is making.
_forks, _forking = itertools.count(1), {}


def seed(generator: Any) -> int:
    """Returns a long number for a generator of random numbers, or a module that has one. It follows from the state in which the program has
    brought it before the first call, so that a program with fixed seeds gets the same numbers each time."""
    if id(generator) not in _seeds:
        from ._pack import _numbers  # That imports this module.

        so_far = sum(_numbers.values())
        if _states.setdefault(hash(pickle.dumps(_main.state(generator), 5)), so_far) < so_far:
            _worker.tell("a generator has the seed of an earlier one, but calls draw new numbers from it: to repeat them in one process, pass each call its seed")
        text = pickle.dumps((_main.state(generator), len(_seeds), _descent), 5)
        _seeds[id(generator)] = generator, int.from_bytes(hashlib.blake2b(text, digest_size=16).digest(), "little")
    return _seeds[id(generator)][1]


#: Values that are nothing but an `object()`, with their numbers, by `id`.
_marks: dict[int, tuple[tuple[str, int], object]] = {}


@functools.lru_cache(maxsize=1)
def program() -> str:
    """Names this process for workers, which keep the variables of a program's processes apart."""
    return os.urandom(8).hex()


#: The spaces of this process, by their module's dictionary.
_spaces: weakref.WeakValueDictionary[int, _Space] = weakref.WeakValueDictionary()
#: Keeps the last `_RUNS` of each name, also when no function uses them. Streamlit runs a script again at each click, with a new dictionary.
_latest: dict[str, deque[_Space]] = {}
_RUNS = 8
#: Their `known`, `sent` and `by_text`, by their module's name. A script that runs again has another dictionary here, but the same one on workers.
_histories: dict[str, tuple[dict[str, _Known], set[str], set[str]]] = {}


def _after_fork() -> None:
    global _descent
    program.cache_clear()
    _spaces.clear()
    _latest.clear()
    _histories.clear()
    _seeds.clear()
    _states.clear()
    _descent += (_forking.pop(threading.get_ident(), None) or os.urandom(8),)  # Servers in C, such as uWSGI, announce no fork.


os.register_at_fork(
    before=lambda: _forking.update({threading.get_ident(): next(_forks)}),
    after_in_parent=lambda: _forking.pop(threading.get_ident(), None),
    after_in_child=_after_fork,
)


def space_with(variables: dict[str, Any]) -> _Space | None:
    """Returns the space of a function's variables; `None` if they do not count as those of a module."""
    space = _spaces.get(id(variables))
    if space is None:
        module = module_with(variables)
        if module is None:
            return None
        space = _spaces[id(variables)] = _Space(module, variables)
        _latest.setdefault(module.__name__, deque(maxlen=_RUNS)).append(space)
    return space


def _space_of(cls: type) -> _Space | None:
    """Returns the space in which a class is found by its name."""
    module = sys.modules.get(module_of(cls))
    space = space_with(vars(module)) if module else None
    if space and space.name_of(cls):
        return space
    others = map(space_with, running() if cls.__module__ == "__main__" else ())
    return next((space for space in others if space and space.name_of(cls)), None)


def _tell_if_misread(cls: type) -> None:
    """Warns if the `__init_subclass__` of a module finds the text of a base on workers, where the class has its own: it may register under that."""
    hooks = [vars(base).get("__init_subclass__") for base in cls.__mro__[1:] if _imports.defines(base)]
    for name in _names.in_values(*hooks)[0].plain & vars(cls).keys() if any(hooks) else ():
        inherited = next((vars(base)[name] for base in cls.__mro__[1:] if name in vars(base)), None)
        if type(inherited) is str and inherited and not _imports.is_special(name):
            _worker.tell(f"on workers, __init_subclass__ finds {inherited!r} as {cls.__name__}.{name}; if functions use what it registers, move the class into a module")


#: For classes without a name: `_imports.count` when they were sought in the user's modules, and the module and the variable that have them.
_homes: weakref.WeakKeyDictionary[type, tuple[int, tuple[str, str] | None]] = weakref.WeakKeyDictionary()


def _tell_if_twice(cls: type) -> None:
    """Warns if workers make a class that travels by value themselves, too, when they import a module."""
    if cls not in _homes or _homes[cls][0] != _imports.count:
        found = _imports.made_by(cls)
        _homes[cls] = _imports.count, found and (found[0].__name__, found[1])
    if (home := _homes[cls][1]) and home[0] in _imports.needed:
        _worker.tell(
            f"pickle does not find {'.'.join(home)} by its name, so workers have that class twice, and its objects may differ where they "
            "should be equal: set its `__module__` and `__qualname__`"
        )


def offered(method: Any) -> types.ModuleType | None:
    """Returns the module that offers a method of an object of its own as a function, as `random` does with `random.random`."""
    owner, name = getattr(method, "__self__", None), getattr(method, "__name__", None)
    if owner is None or isinstance(owner, (type, types.ModuleType)) or not name:
        return None
    for place in (getattr(method, "__module__", None), type(owner).__module__):
        module = sys.modules.get(place or "")
        if module is not None and place != "__main__" and getattr(module, name, None) == method:
            return module
    return None


#: The user's classes that have been pickled, by their names.
sent_classes: weakref.WeakValueDictionary[tuple[str, str], type] = weakref.WeakValueDictionary()


class _Versions:
    """The versions of a function's variables. They are the last of it that is pickled."""

    def __init__(self, versions: dict[str, int]):
        self.versions = versions


class Pickler(cloudpickle.Pickler):
    """Pickles functions so that they share their global variables on a worker."""

    def __init__(self, file: Any, protocol: int | None = None, buffer_callback: Any = None, uses: Uses | None = None):
        if buffer_callback and _worker.has_frames():
            self.dispatch_table = cloudpickle.Pickler.dispatch_table.new_child(_frames.reducers())
        super().__init__(file, protocol=protocol, buffer_callback=buffer_callback)
        self.uses = uses or Uses()
        self.is_of_call = buffer_callback is not None
        #: By their `id`: values of global variables, and the generators of random numbers in them.
        self.shared: set[int] = set()
        #: The number of functions whose variables are being pickled.
        self.open_functions = 0
        self.unfinished, self.faithful = Unfinished(), _faithful.Reducer()
        #: By their `id`: attributes of classes.
        self.of_classes: set[int] = set()
        #: The global variables of the function that is sent by itself.
        self.first: dict[str, Any] | None = {} if self.is_of_call else None

    def reducer_override(self, obj: Any) -> Any:
        kind = type(obj)
        if kind is types.CodeType:
            self.uses.files.add(obj.co_filename)
            self.uses.note(_names.in_code(obj))
            self.uses.texts.update(text for text in obj.co_consts if isinstance(text, str))
            return _faithful.of_code(obj)
        if kind is types.MethodType or kind is types.BuiltinMethodType:
            module = offered(obj)
            return (getattr, (self._owner(module, obj), obj.__name__)) if module else NotImplemented
        if kind is _Changed:
            self.uses.note(Names(frozenset([obj.__qualname__])))
            self.uses.note_modules(obj.__module__)
            return NotImplemented
        if kind is _Optional:
            return _main.optional, (dumps(obj.cls, uses=self.uses),)
        if callable(obj) and _is_wrapper(obj) and (reduced := self._by_task(obj)):
            return reduced
        if is_spec(obj):
            _imports.need(obj.name)
        if reduced := _main.of_wrapper(obj) or _main.of_declaration(obj) or _main.of_attribute_dict(obj) or self.unfinished.after_draft(obj):
            return reduced
        if kind in (object, _main.SENTINEL) and (home := _imports.made_by(obj)):
            return getattr, home
        if kind is object:  # It means that it is the same wherever it is.
            arrived = next((key for key, one in _main.marks.items() if one is obj), None)
            key = arrived or _marks.setdefault(id(obj), ((program(), len(_marks)), obj))[0]  # A fork keeps it.
            return (_main.mark_of_library, (homes, *key)) if (homes := _faithful.homes(obj)) else (_main.mark, key)
        if kind.__name__ == "memmap" and getattr(obj, "mode", None) in ("r+", "w+"):
            _worker.tell('a np.memmap travels as a copy, and what functions write into it is lost: return the values, or open it with mode="r"')
        elif (not self.is_of_call or id(obj) in self.shared) and _sharing.is_view(obj):  # Arguments are copies with `ProcessPoolExecutor`, too.
            _worker.tell(f"an array in shared memory travels as a copy, and what functions write into it is lost: {_sharing.ADVICE}")
        elif kind is memoryview and (obj.format, obj.ndim) != ("B", 1):
            _worker.tell("a memoryview arrives as plain bytes, without its format and shape: use the array that it shows")
        _sharing.refuse(obj)
        if kind.__module__ == "ipykernel.iostream" and obj in (sys.stdout, sys.stderr):
            return getattr, (sys, "stdout" if obj is sys.stdout else "stderr")
        if kind is io.TextIOWrapper and obj not in (sys.stdout, sys.stderr):
            return _text_file(obj)
        if self.is_of_call and _main.is_read_only(obj) and id(obj) not in self.shared:
            return _main.writable(obj)
        if kind is weakref.WeakSet:
            return _main.of_weak_set(obj)
        if isinstance(obj, contextlib._GeneratorContextManagerBase):
            raise TypeError("a `@contextmanager` that was called cannot travel. If it decorates a function, use `with` inside of that, or import it from a module")
        if isinstance(obj, Future):
            raise TypeError("a future cannot travel. A result that is still to come can: pass what `f.delay(…)` returns, or wait with `.result()`")
        if (kind.__module__, kind.__name__) == ("filch._app", "Task"):
            self.uses.tasks[obj.key] = obj
        if kind in LOCAL and (self.uses.function or id(obj) in self.shared):
            return LOCAL[kind], ()
        if is_random(obj) and (self.uses.function or id(obj) in self.shared):
            self.uses.draws = True
            if home := _main.only_one(obj):  # That of a module, which a function may seed. The distributions of SciPy have it.
                self.uses.note_modules(home[0].__name__)
                return getattr, home
            return _main.generator, (seed(obj), _main.Frozen(obj), _faithful.homes(obj))
        if kind is _Versions:
            self.open_functions -= 1
            return dict, (obj.versions,)
        is_inherited = self.open_functions or self.uses.function or self.uses.prepares
        reduced = self.faithful.reduce(obj, is_inherited or id(obj) in self.of_classes)
        if reduced := is_inherited and _main.of_finalized(obj, reduced) or reduced:
            return reduced
        if kind.__module__ == "dataclasses" and (home := _main.only_one(obj)):
            return getattr, home
        if isinstance(obj, type) and (obj.__module__ == "__main__" or _imports.defines(obj)):
            self.uses.pickled[obj] = None
            if obj.__module__ == "__main__" and (obj.__module__, obj.__qualname__) not in sent_classes:
                _tell_if_misread(obj)
            sent_classes[obj.__module__, obj.__qualname__] = obj
        if is_loose(obj):
            self.globals_ref.setdefault(id(vars(obj)), _Call(vars, obj))  # On a worker, those of its copy.
            return types.ModuleType, (vars(obj).get("__name__", ""),), {key: value for key, value in vars(obj).items() if key != "__builtins__"}
        reduced = _main.of_enumeration(obj) or _of_special_module(obj) or super().reducer_override(obj)
        is_wrapper = callable(obj) and kind.__module__ != "filch._app" and _imports.defines(obj) and isinstance(getattr(obj, "__qualname__", None), str)
        if is_wrapper or isinstance(obj, (type, types.FunctionType, types.ModuleType)):
            names, place = ("", obj.__name__) if isinstance(obj, types.ModuleType) else (obj.__qualname__, module_of(obj))
            self.uses.note(Names(frozenset(names.split("."))))
            self.uses.note_modules(place)
            if isinstance(obj, types.ModuleType):
                self.uses.held.add(place.partition(".")[0])
            if place and (reduced is NotImplemented or reduced[0] is cloudpickle.subimport):
                self.uses.modules[place] = None
                _imports.need(place)
        if isinstance(reduced, tuple) and len(reduced) == 6 and reduced[5] is cloudpickle._class_setstate:
            return self.unfinished.begin(obj, self._of_class(obj, reduced))
        if kind is not types.FunctionType and isinstance(obj, types.FunctionType):  # cloudpickle would send only the function behind the proxy.
            if reduced is not NotImplemented:
                raise TypeError(f"{obj.__qualname__}() would lose its decorator, which is a proxy: let a plain function call it as `module.name`")
            return obj.__qualname__
        return reduced

    def _of_class(self, cls: type, reduced: tuple) -> tuple:
        """Reduces a class that travels by value, from what cloudpickle makes of it."""
        attributes, begin = _main.attributes(cls, reduced), _main.beginning(cls, reduced)
        self.shared.update(id(value) for value in attributes[0].values() if type(value) in LOCAL)
        self.of_classes.update(map(id, attributes[0].values()))
        versions = {key: None if key.startswith("__") else attribute_version(cls, key, value) for key, value in attributes[0].items()}
        space = _space_of(cls)
        name = space and space.name_of(cls)
        if not space or not name or self._is_imported(space):
            _tell_if_twice(cls)
            return _main.begun, begin, (attributes, versions), None, None, _main.settle_local
        version = self.uses.add(space, name.partition(".")[0]).version  # A class inside of another one has the version of that.
        return _main.begun, begin, ((attributes, versions), self._shared(space), name, version), None, None, _main.settle_class

    def _owner(self, module: types.ModuleType, method: Any) -> Any:
        """Returns what has a method that a module offers. In one of the user that is the object, which the program may have changed."""
        self.uses.note_modules(module.__name__)
        if not _imports.has(module.__name__):
            return module
        owner = method.__self__
        names = [name for name, one in vars(module).items() if one is owner]
        self.uses.note(Names(frozenset([*names, method.__name__])))
        return _Attribute(module, names[0], owner, Inside(owner).can_travel()) if names else module

    def _is_imported(self, space: _Space) -> bool:
        """Whether functions of a module that travel by value have the variables of the imported one on a worker, as all its other functions do."""
        place = space.place[1]
        if "filch_worker" in sys.modules:
            return space.own and space.arrived is None and bool(space.variables.get("__spec__")) and not place.endswith("main__")
        return _imports.has(place) and self.uses.is_imported(place)

    def _by_task(self, function: Any) -> tuple | None:
        """Reduces a function with decorators to its name, if a task has taken that, and workers import its module. What decorators keep often cannot be pickled."""
        space = space_with(vars(module)) if (module := sys.modules.get(module_of(function))) else None
        name = getattr(function, "__qualname__", None)
        task = space and type(name) is str and space.variables.get(name)
        if (type(task).__module__, type(task).__name__) != ("filch._app", "Task") or task.run is not function or not self._is_imported(space):
            return None
        if _imports.version(module, name):
            return None
        self.uses.note(Names(frozenset([name])))
        self.uses.by_task.append(function)
        return getattr, (_Call(getattr, module, name), "run")

    def _shared(self, space: _Space) -> Any:
        return self.globals_ref.setdefault(id(space.variables), space)

    def _function_getnewargs(self, func: types.FunctionType) -> tuple:
        return _main.sharing(self, func, super()._function_getnewargs(func))

    def _dynamic_function_reduce(self, func: types.FunctionType) -> tuple:
        try:
            func.__annotations__
        except Exception:  # cloudpickle would fail at that.
            func.__annotations__ = _main.annotations(func)
        named, unnamed = cloudpickle._extract_code_globals(func.__code__), _names.overlooked(func.__code__)
        quoted, in_sql = _names.in_texts(func)
        if _main.LAZY_IMPORT:
            _imports.resolve_lazy(func.__globals__, [*named, *unnamed, *quoted], _names.in_values(func.__code__)[0].plain)
        space = space_with(func.__globals__)
        if self.first is None:
            self.first = func.__globals__
        # An object from an earlier run of a script must not bring the values of that run in place of the present ones.
        if space is None or space.variables is not self.first and space.is_over():
            return super()._dynamic_function_reduce(func)
        variables = [name for name in named if name not in vars(builtins) and not isinstance(space.variables.get(name), types.ModuleType)]
        if self.uses.prepares and variables or "globals" in named or "__file__" in named:  # It is for the rest of its module, or may mean any of it.
            _imports.need(space.place[1])
        if _imports.has(space.place[1]) and _imports.is_looked_up(space.module, (func.__code__, *_names.inner(func.__code__))):
            _imports.need(space.place[1])
            self.uses.note_owner(space.module)
        if "import_module" in func.__code__.co_names:
            self.uses.note(Names(imports=frozenset(text for text in func.__code__.co_consts if type(text) is str)))
        is_imported = self._is_imported(space)
        self.globals_ref.setdefault(id(space.variables), _Call(vars, space.module) if is_imported else space)
        make, args, (state, slots), *_ = super()._dynamic_function_reduce(func)
        values = slots["__globals__"]
        # cloudpickle misses `xml.etree` in comprehensions, lambdas and inner functions.
        around = [*values.values(), *map(contents, func.__closure__ or ())]
        for code in _names.inner(func.__code__):
            slots["_cloudpickle_submodules"] += cloudpickle._find_imported_submodules(code, around)
        names = {index: one.name() for index, cell in enumerate(func.__closure__ or ()) if (one := _cells.get(id(cell)))}
        if names:
            make, args = _main.closure, (names, make, *args)
        if is_imported:
            # Modules go along, since the program may have chosen another one. What is stuck does so only to fail, with the usual message.
            along = [name for name, value in values.items() if isinstance(value, types.ModuleType) or _imports.is_stuck(space.module, name)]
            slots["__globals__"] = {name: self.uses.add(space, name).value for name in along}
            return make, args, (state, slots, None), None, None, _main.settle
        # So that functions can be pickled on the worker, too, for example by multiprocessing.
        if space.variables.get(func.__qualname__) is func:
            values[func.__qualname__] = func
        if space.own and not _names.INDIRECT.isdisjoint(named):  # It would find what other functions have brought, however old.
            unnamed |= self.uses.every(space.sent)
        elif space.own and "duckdb" in _names.in_values(func.__code__)[0].plain:  # So would SQL from elsewhere.
            in_sql |= _names.tables(self.uses.every(space.sent), space.variables)
        # A text may mean something else, as `@file` in a docstring does. What has once gone along for one must not stay old on workers.
        wanted = space.variables.keys() & quoted | _names.tables(in_sql, space.variables)
        space.by_text.update(name for name in wanted - values.keys() if _is_sendable(space.look(name)))
        unnamed |= space.by_text & (quoted | in_sql)
        for name in unnamed & space.variables.keys() - values.keys():
            values[name] = space.variables[name]
        for name in *named, *quoted, *in_sql:  # Also those that are not there yet.
            self.uses.add(space, name)
        versions = {name: self.uses.add(space, name).version for name in values}
        values.update({name: self.uses.add(space, name).value for name in values})  # Those of these versions, whatever other threads have set.
        self.shared.update(map(id, values.values()))
        for name, value in list(values.items()):
            known = self.uses.add(space, name)
            if not self.is_of_call:  # Else it may be in an argument, too, and that keeps its state.
                self.shared.update(map(id, filter(is_random, known.inside.parts())))
            if isinstance(value, types.ModuleType) and any(name in _names.in_code(code).owners for code in (func.__code__, *_names.inner(func.__code__))):
                self.uses.note_owner(value)  # It may have another name here.
            if library := _library_with(name, value, known.inside):
                values[name] = _Attribute(library, name, values.pop(name), can_travel=False)
            elif known.home:
                _sharing.tell_of_variable(known.home.__name__, name, value)
                values[name] = _Attribute(known.home, name, values.pop(name), known.can_travel)  # After those that import its module.
        if values.get(func.__qualname__) is func:
            make, args = _main.kept, (space, func.__qualname__, versions[func.__qualname__], func.__code__, make, *args)
        self.open_functions += 1
        return make, args, (state, slots, _Versions(versions)), None, None, _main.settle


def dumps(value: Any, protocol: int = 5, buffer_callback: Any = None, uses: Uses | None = None, shared: Iterable[Any] | None = None) -> bytes:
    """Pickles any value. With `shared` it is that of a global variable, and these parts of it count as such values, too."""
    shared_ids = {*map(id, shared or ())}
    for tries_left in reversed(range(1 if buffer_callback else _TRIES)):
        pickler = Pickler(file := io.BytesIO(), protocol, buffer_callback, uses)
        pickler.shared |= shared_ids
        pickler.open_functions = int(shared is not None)
        try:
            pickler.dump(value)
            break
        except RuntimeError as error:
            if not tries_left or not is_race(error):
                raise
    for space, names in pickler.uses._spaces.values():
        space.sent.update(names)
    with file:
        return file.getvalue()


def _is_wrapper(function: Any) -> bool:
    """Whether a decorator has made it. Asks no code of its class."""
    try:
        return "__wrapped__" in object.__getattribute__(function, "__dict__")
    except Exception:
        return False


def _is_sendable(known: _Known) -> bool:
    return known.inside.can_travel() and not issubclass(type(known.value), (io.IOBase, Executor))


def _of_special_module(module: Any) -> tuple | None:
    """Reduces a module that has a class of its own, as `mpmath` does. cloudpickle knows only plain ones."""
    kind = type(module)
    if kind is types.ModuleType or not issubclass(kind, types.ModuleType) or kind.__reduce__ is not object.__reduce__:
        return None
    return (cloudpickle.subimport, (module.__name__,)) if sys.modules.get(module.__name__) is module else None


def _text_file(file: io.TextIOWrapper) -> tuple:
    """Reduces an open file to a copy that goes on at the same character. cloudpickle takes the number of bytes for that."""
    make, (copy,) = cloudpickle._file_reduce(file)
    if at := file.tell():
        copy.seek(max(0, copy.seek(0, io.SEEK_END) - len(file.read())))
        file.seek(at)
    return make, (copy,)
