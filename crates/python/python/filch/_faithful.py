"""Objects of which a plain pickle makes another thing: the sentinels of libraries, and those whose own methods would change them on the way."""

from __future__ import annotations

import collections
import copyreg
import functools
import sys
import types
from typing import Any

from cloudpickle import cloudpickle

from . import _imports, _main

#: A class with one of these says itself how it is copied.
_OWN_WAY = frozenset(["__reduce__", "__reduce_ex__", "__getstate__", "__setstate__", "__getnewargs__", "__getnewargs_ex__"])
#: By base class: the methods that pickle calls to fill a copy, and the one that gives it the content. It also asks the `__getattr__` of an empty copy.
_HOOKS: dict[type, tuple[set[str], str]] = {
    object: (set(), ""),
    list: ({"append", "extend"}, "__iter__"),
    **dict.fromkeys([dict, collections.OrderedDict], ({"__setitem__"}, "items")),
    **dict.fromkeys([int, float, str, bytes, tuple], ({"__new__"}, "")),
}
#: Flag of a class whose attributes cannot be set, as those of compiled ones: `Py_TPFLAGS_IMMUTABLETYPE`.
_IMMUTABLE = 1 << 8


def of_code(code: types.CodeType) -> tuple:
    """Reduces code with the name of its file, which cloudpickle leaves out."""
    make, args = cloudpickle._code_reduce(code)
    return make, tuple(code.co_filename if type(arg) is str and arg == "<dynamic-code>" else arg for arg in args)


def _is_of_user(kind: type) -> bool:
    return kind.__module__ in ("__main__", "__mp_main__") or _imports.defines(kind)


@functools.lru_cache(maxsize=8)
def _of_libraries(kind: type, count: int) -> list[tuple[Any, str, str]]:
    """Returns the variables of installed packages that have this type: value, module and name. `count` is that of all modules."""
    modules = [(place, vars(one)) for place, one in list(sys.modules.items()) if type(one) is types.ModuleType]
    found = [(one, place, name, variables.get("__file__")) for place, variables in modules for name, one in list(variables.items()) if type(one) is kind]
    return [(one, place, name) for one, place, name, file in found if file and not place.endswith("main__") and not _imports.is_own(file)]


def homes(value: Any) -> list[tuple[str, str]]:
    """Returns the variables of installed packages that have this value: module and name."""
    return [(place, name) for one, place, name in _of_libraries(type(value), len(sys.modules)) if one is value]


@functools.lru_cache(maxsize=256)
def _sentinels(kind: type) -> list[tuple[Any, Any, str]]:
    """Returns the objects of a library's class without slots that its module has, or a class there: value, owner and name. Those without
    data, such as `marshmallow.missing`, are compared with `is`."""
    module = sys.modules.get(kind.__module__)
    if not getattr(module, "__file__", None) or kind.__new__ is not object.__new__ or kind in copyreg.dispatch_table:
        return []
    if any(_OWN_WAY & vars(base).keys() or vars(base).get("__slots__") for base in kind.__mro__[:-1]) or _imports.is_own(module.__file__):
        return []
    classes = [one for one in list(vars(module).values()) if issubclass(type(one), type) and one.__module__ == kind.__module__]
    return [(one, owner, name) for owner in [module, *classes] for name, one in list(vars(owner).items()) if type(one) is kind]


def _hooked_base(kind: type) -> type | None:
    """Returns the base of a class of the user that has such `_HOOKS`. One with both kinds may store what cannot travel, such as an `id`."""
    if not _is_of_user(kind) or kind in copyreg.dispatch_table:
        return None
    base = next(one for one in kind.__mro__ if one.__flags__ & _IMMUTABLE)
    others = [one for one in kind.__mro__ if one not in base.__mro__]
    if base not in _HOOKS or any(vars(one).get("__slots__") or not _is_of_user(one) and "__new__" in vars(one) for one in others):
        return None
    (writers, reader), names = _HOOKS[base], set().union(*map(vars, others))
    if _OWN_WAY & names or reader in names and writers & names:
        return None
    return base if {"__getattr__", reader, *writers} & names else None


def _of_hooked(value: Any, base: type) -> tuple | None:
    """Reduces an object of such a class, so that its hooks do not run a second time for its content."""
    kind = type(value)
    if type(attributes := vars(value) if kind.__dictoffset__ else {}) is not dict:
        return None
    begin = (_main.constant, (kind, base, *base.__getnewargs__(value))) if "__new__" in _HOOKS[base][0] else (copyreg.__newobj__, (kind,))
    items = list.copy(value) if base is list else [part for pair in base.items(value) for part in pair] if issubclass(base, dict) else ()
    # Each level of the state counts against the recursion limit.
    return *begin, (base, attributes, *items) if items else attributes, None, None, _main.settle_hooked


class Reducer:
    """Reduces both kinds for one pickle, and looks at each class once."""

    def __init__(self) -> None:
        self._kinds: dict[int, tuple] = {}

    def reduce(self, value: Any, is_inherited: Any) -> tuple | None:
        """`is_inherited`: whether a forked process would have the value without a pickle."""
        kind = type(value)
        if id(kind) not in self._kinds:
            is_plain = type(kind) is type and not kind.__flags__ & _IMMUTABLE and not _is_of_user(kind)
            self._kinds[id(kind)] = kind, _hooked_base(kind), _sentinels(kind) if is_plain else ()
        _, base, sentinels = self._kinds[id(kind)]
        for one, owner, name in sentinels:
            if one is value and not (kind.__dictoffset__ and vars(value)):
                return _main.sentinel_in, (owner, name, kind)
        return _of_hooked(value, base) if base and is_inherited else None
