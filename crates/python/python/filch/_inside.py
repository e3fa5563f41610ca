"""What can change inside of a value: each call compares it with what was sent."""

from __future__ import annotations

import functools
import hashlib
import io
import itertools
import operator
import pickle
import sys
import types
import weakref
from collections import deque
from collections.abc import Iterable
from importlib.machinery import ModuleSpec
from typing import Any

from cloudpickle import cloudpickle

from ._files import File, states
from ._habits import OfTasks
from ._main import STATE, is_of_wrapt, is_random, local, parts_of_wrapt

#: Types whose values cannot change inside, or are modules: see `is_loose`.
_FIXED = frozenset([int, float, complex, str, bytes, bool, type(None), type(...), range, types.ModuleType])
LOCAL = local()


def contents(cell: Any) -> Any:
    """Returns the value of a variable of a surrounding function; `...` if it has none."""
    try:
        return cell.cell_contents
    except ValueError:
        return ...


def module_of(code: Any) -> str:
    """Returns the name of the module of a class or a function. It is empty if `__module__` is something else, such as a property of a proxy."""
    place = getattr(code, "__module__", None)
    return place if isinstance(place, str) else ""


def running() -> list[dict[str, Any]]:
    """Returns the variables of the files that run as `__main__` now. Under cProfile, or in Streamlit with two users, that module has others."""
    found = []
    for frame in sys._current_frames().values():
        while frame is not None:
            code, variables = frame.f_code, frame.f_globals
            if code.co_name == "<module>" and variables.get("__name__") == "__main__" and variables.get("__file__") == code.co_filename:
                found.append(variables)
            frame = frame.f_back
    return found


def module_with(variables: dict[str, Any]) -> types.ModuleType | None:
    """Returns the module as whose variables those of a function count; `None` if they are neither those of one nor those of a program that runs."""
    name = variables.get("__name__")
    module = sys.modules.get(name) if isinstance(name, str) else None
    if not isinstance(module, types.ModuleType):
        return None
    # In a process that multiprocessing has started the main program's module has a copy of them.
    if vars(module) is variables or module.__name__ == "__mp_main__":
        return module
    return module if name == "__main__" and any(one is variables for one in running()) else None


def is_loose(value: Any) -> bool:
    """Whether it is a module that no `import` finds, such as one that was loaded by its path. Its variables travel with it, as those of a class do."""
    if type(value) is not types.ModuleType or (found := sys.modules.get(vars(value).get("__name__", ""))) is value:
        return False
    file = vars(value).get("__file__")
    # Some libraries put another object in the place of their module.
    return found is None or isinstance(file, str) and file.endswith(".py") and file != getattr(found, "__file__", file)


def is_spec(value: Any) -> bool:
    """Whether it is the `__spec__` of a module of the user: a sign that the value around it keeps all variables of that module."""
    if type(value) is not ModuleSpec:
        return False
    from . import _imports  # It imports this module.

    return _imports.has(value.name) and getattr(sys.modules.get(value.name), "__dict__", {}).get("__spec__") is value


def _attributes(owner: Any) -> dict[str, Any]:
    """Returns those of a class, a function or a module, without the one that pickle adds to a class at its first instance: that is no change."""
    found = vars(owner).copy()
    found.pop("__slotnames__", None)
    return found


#: Most values in lists and the like that are remembered one by one.
_FEW = 1000


class _Same:
    """The objects in a list, a dictionary or a set, and in those inside of it. If nothing else in them can change, they need no pickle to be compared."""

    __slots__ = ("inside",)

    def __init__(self, value: Any) -> None:
        self.inside: list[tuple[Any, int, tuple, tuple]] = []
        left, count = [value], 0
        while left:
            one = left.pop()
            if type(one) in (list, dict, set, tuple):
                count += len(one) + 1
                if count > _FEW:
                    raise OverflowError
                values = tuple(one.values()) if type(one) is dict else ()
                self.inside.append((one, len(one), tuple(one), values))
                left += (*one, *values)
            elif type(one) not in _FIXED and not _is_apart(one):
                raise TypeError

    def holds(self) -> bool:
        for one, count, inside, values in self.inside:
            if len(one) != count or not all(map(operator.is_, one, inside)) or values and not all(map(operator.is_, one.values(), values)):
                return False
        return True


class Inside:
    """Everything inside of a value that can change, as it was: data by a hash of its pickle, functions and classes by their parts. The global
    variables of functions belong to it only if they are no module's. With `most`, data of more bytes are left out, and those that cannot be pickled."""

    def __init__(self, value: Any, most: int | None = None) -> None:
        self.most = most
        #: Whether data were left out because of their size.
        self.large = False
        self.functions: list[tuple[Any, Any, Any, Any, int]] = []
        #: Those of functions, classes and loose modules: the owner, their names, and their values.
        self.attributes: list[tuple[Any, tuple, tuple]] = []
        self.cells: list[tuple[Any, Any]] = []
        #: Those global variables: all of a function, the name, and the value.
        self.variables: list[tuple[dict[str, Any], str, Any]] = []
        self.files: list[tuple[File, list[tuple]]] = []
        self.data: list[tuple[Any, bytes | None, _Same | None, int | None]] = []
        #: By their `id`, which stays theirs as long as they are here.
        self._seen: dict[int, Any] = {}
        left = [value]
        while left:
            one = left.pop()
            if (type(one) not in _FIXED or is_loose(one)) and id(one) not in self._seen:
                self._seen[id(one)] = one
                left += self._parts(one)

    def _parts(self, value: Any) -> Iterable[Any]:
        """Notes a value, and returns what is to be noted besides."""
        if isinstance(value, File):
            self.files.append((value, states(value)))
        if isinstance(value, OfTasks):
            return [value.run]  # type: ignore[attr-defined]
        if is_of_wrapt(type(value)):
            return parts_of_wrapt(value) if cloudpickle._lookup_module_and_qualname(value) is None else ()
        if is_loose(value):
            attributes = _attributes(value)
            self.attributes.append((value, tuple(attributes), tuple(attributes.values())))
            return [part for key, part in attributes.items() if not key.endswith("__")]
        if _is_apart(value):
            if not issubclass(type(value), (type, types.FunctionType)):
                return [value.__wrapped__] if isinstance(value, functools._lru_cache_wrapper) else []
            if isinstance(value, type) and not value.__flags__ & _MADE_AT_RUN_TIME or cloudpickle._should_pickle_by_reference(value):
                return []
            attributes = _attributes(value)
            if attributes:
                self.attributes.append((value, tuple(attributes), tuple(attributes.values())))
            if isinstance(value, type):
                return [*value.__bases__, *(part for key, part in attributes.items() if key not in _OF_CLASSES)]
            self.functions.append((value, value.__code__, value.__defaults__, value.__kwdefaults__, len(attributes)))
            cells = [(cell, contents(cell)) for cell in value.__closure__ or ()]
            self.cells += cells
            return [*attributes.values(), value.__defaults__, value.__kwdefaults__, *(inside for _, inside in cells), *self._copied(value)]
        if type(value) in (tuple, frozenset):
            return value
        if isinstance(value, (staticmethod, classmethod)):
            return [value.__func__]
        if isinstance(value, property):
            return [value.fget, value.fset, value.fdel]
        apart: list[Any] = []
        found = digest(value, apart, self.most)
        if not found and self.most is not None:
            del self._seen[id(value)]  # It may be large.
            self.large = self.large or found is not None
            return []
        try:
            quick = _Same(value)
        except (OverflowError, TypeError):
            quick = None
        self.data.append((value, found, quick, self.most))
        return apart

    def _copied(self, function: types.FunctionType) -> list[Any]:
        """Notes the global variables of which a function takes copies along, and returns their values."""
        variables = function.__globals__
        if STATE in variables or module_with(variables) is not None:
            return []
        found = [(variables, name, variables.get(name)) for name in cloudpickle._extract_code_globals(function.__code__)]
        self.variables += found
        return [value for _, _, value in found]

    def parts(self) -> list[Any]:
        """Returns the value, and what is in it and is compared by itself: functions, classes, generators of random numbers."""
        return list(self._seen.values())

    def can_travel(self) -> bool:
        """Whether the data can be pickled."""
        return all(found is not None for _, found, *_ in self.data)

    def streams(self) -> list[Any]:
        """Returns the open files in the value, as in the logger of a library."""
        return [one for one in self._seen.values() if issubclass(type(one), io.IOBase) and _is_apart(one)]

    def add(self, other: Inside) -> None:
        """Adds what is inside of another value."""
        self.functions += other.functions
        self.attributes += other.attributes
        self.cells += other.cells
        self.variables += other.variables
        self.files += other.files
        self.data += other.data

    def same(self) -> bool:
        """Whether all of it is as it was. Each call asks, so this takes few steps."""
        try:
            for function, code, defaults, named, count in self.functions:
                if function.__code__ is not code or function.__defaults__ is not defaults or function.__kwdefaults__ is not named:
                    return False
                if len(function.__dict__) != count:
                    return False
            for file, known in self.files:
                if states(file) != known:
                    return False
            for cell, value in self.cells:
                if contents(cell) is not value:
                    return False
            for variables, name, value in self.variables:
                if variables.get(name) is not value:
                    return False
            for owner, names, values in self.attributes:
                now = _attributes(owner)
                if len(now) != len(names) or not all(map(operator.is_, now, names)) or not all(map(operator.is_, now.values(), values)):
                    return False
            for value, known, quick, most in self.data:
                if (quick is None or not quick.holds()) and (known is None or digest(value, [], most) != known):
                    return False
            return True
        except RuntimeError:  # Another thread changes it right now.
            return False


#: Attributes that Python makes for classes.
_OF_CLASSES = frozenset(["__dict__", "__weakref__", "_abc_impl", "__dataclass_fields__", "__dataclass_params__"])
#: Flag of classes whose attributes can change. Others are part of Python, also those that no module names, such as that of `vars(int)`.
_MADE_AT_RUN_TIME = 1 << 9


def has_identity(value: Any) -> bool:
    """Whether it matters which object it is: those that change inside are shared, and others are compared with `is`."""
    return type(value) not in _FIXED and type(value) not in (tuple, frozenset) and not _is_apart(value)


def _is_apart(value: Any) -> bool:
    """Whether a value is compared by itself, not as a part of the data that contain it, or never changes inside."""
    kind = type(value)
    if isinstance(value, (type, types.FunctionType, functools._lru_cache_wrapper)) or kind in LOCAL or is_random(value) or is_loose(value):
        return True
    if isinstance(value, io.IOBase):
        return kind not in (io.StringIO, io.BytesIO)
    return _does_something(weakref.ref(kind)) or kind is types.BuiltinFunctionType and type(value.__self__) in _FIXED


#: Classes of Django and Werkzeug that get their content when somebody looks at them.
_LAZY = frozenset(["QuerySet", "RawQuerySet", "LazyObject", "Promise", "ConnectionProxy", "LocalProxy"])


@functools.lru_cache(maxsize=4096)
def _does_something(kind: weakref.ref) -> bool:
    """Whether to pickle values of this type does more than to read them: a query of Django asks the database, a proxy of Flask wants a request."""
    bases = [(module_of(base).partition(".")[0], base.__name__) for base in kind().__mro__]
    return any(package == "filch" or package in ("django", "werkzeug") and name in _LAZY for package, name in bases)


class _Printer(pickle.Pickler):
    """Pickles data for `digest`."""

    dispatch_table = cloudpickle.Pickler.dispatch_table
    apart: list[Any]
    #: Whether it is for a variable of an imported module, which workers make themselves if it cannot be pickled.
    is_of_module: bool

    def reducer_override(self, obj: Any) -> Any:
        if self.is_of_module and is_spec(obj):
            raise TypeError
        if obj is id or not _is_apart(obj) and type(obj) is not weakref.ref:  # `singledispatch` has such references.
            return NotImplemented
        self.apart.append(obj)
        return id, (id(obj),)


class _Digest:
    """A file that keeps what is written first, or if there is more, a hash."""

    __slots__ = "first", "hash", "left"

    def __init__(self, most: int | None) -> None:
        self.first = self.hash = None
        self.left = most

    def write(self, data: Any) -> None:
        if self.left is not None:
            self.left -= memoryview(data).nbytes
            if self.left < 0:
                raise OverflowError
        if self.first is None:
            self.first = data
            return
        if self.hash is None:
            self.hash = hashlib.sha1(self.first, usedforsecurity=False)
        self.hash.update(data.raw() if type(data) is pickle.PickleBuffer else data)


def is_race(error: BaseException) -> bool:
    """Whether pickle has failed because something has changed a container meanwhile, such as another thread."""
    return type(error) is RuntimeError and str(error).endswith("during iteration")


def digest(value: Any, apart: list[Any], most: int | None = None) -> bytes | None:
    """Returns short data as their pickle, others as its hash; nothing if they have more than `most` bytes, and `None` if they cannot be pickled. Adds to
    `apart` what is compared by itself."""
    file = _Digest(most)
    try:
        printer = _Printer(file, 5)
        printer.apart, printer.is_of_module = apart, most is not None
        printer.dump(value)
    except Exception as error:
        if is_race(error):
            return b"changes %d" % next(_next_number)
        return b"" if file.left is not None and file.left < 0 else None
    return file.hash.digest() if file.hash else file.first


#: The last values of the attributes of classes, each with a number, by the names of module, class and attribute.
_last: dict[tuple[str, str, str], deque[tuple[Any, int]]] = {}


def attribute_version(cls: type, key: str, value: Any) -> bytes | None:
    """Returns a hash that is another one if the attribute of a class is another object, or has changed inside. Returns `None` if it is a method, or
    has something whose changes no hash shows."""
    if type(value) is types.FunctionType:
        return None
    apart: list[Any] = []
    found = digest(value, apart)
    try:
        numbers = [*map(_number, apart)]
    except TypeError:
        return None
    if type(value) not in _FIXED:
        last = _last.setdefault((module_of(cls), cls.__qualname__, key), deque(maxlen=2))
        numbers.append(next((number for one, number in list(last) if one is value), None) or next(_next_number))
        if all(one is not value for one, _ in list(last)):
            last.append((value, numbers[-1]))
    return hashlib.sha1(found + repr(numbers).encode(), usedforsecurity=False).digest() if found else None


#: What `_number` has returned. An `id` would be that of another object later.
_numbers: weakref.WeakKeyDictionary[Any, int] = weakref.WeakKeyDictionary()
_next_number = itertools.count(1)


def _number(value: Any) -> Any:
    """Returns what tells a class, a lock or a plain function from all others. Raises a `TypeError` for anything else: it may have changed inside.
    The attributes of a class and the global variables of a function travel by themselves."""
    kind = type(value)
    if is_random(value) or kind is types.BuiltinFunctionType or kind is types.FunctionType and cloudpickle._should_pickle_by_reference(value):
        return 0
    if isinstance(value, type) or kind in LOCAL:
        return _numbers.setdefault(value, next(_next_number))
    if kind is not types.FunctionType or value.__closure__ or value.__defaults__ or value.__kwdefaults__ or vars(value) or not module_with(value.__globals__):
        raise TypeError
    return _numbers.setdefault(value, next(_next_number)), hash(value.__code__)
