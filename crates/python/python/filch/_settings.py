"""Notices when the program gives a number or a text in an object of its modules another value between two imports, as in `settings.rate = 3`.

A module that imports such an object afterwards has never seen it change, yet it must get that of the program. Other changes do not count: imports
fill registries, mere use fills caches, and a copy would part such an object from the classes that have it. All is compared twice for each import,
so nothing is pickled here.
"""

from __future__ import annotations

import itertools
import operator
from collections.abc import Callable, Iterator
from typing import Any

from ._main import entries

#: Most entries of one dictionary or object, and most of these in one variable.
_ENTRIES, _TABLES = 200, 30
_PLAIN = (type(None), bool, int, float, str)
#: The value of an entry that an object does not have yet.
_ABSENT = object()
#: Modules whose classes hold settings, besides those of the user.
_HOLDERS = ("argparse", "collections", "configparser", "types")

#: The entries that are watched: their dictionary, their key, their value after the last import, and the object of the variable.
_tables: list[dict] = []
_keys: list[Any] = []
_values: list[Any] = []
_owners: list[Any] = []
#: The objects of variables by their `id`: all that are watched, and those that the program has changed.
_watched: dict[int, Any] = {}
changed: dict[int, Any] = {}
#: Number of imports of the user's modules that are under way.
_depth = 0


def watch(value: Any, is_own: Callable[[type], bool]) -> None:
    """Watches the public numbers and texts in the object of a variable."""
    found, left = [], [value] * (id(value) not in _watched)
    for one in itertools.islice(left, _TABLES):
        kind = type(one)
        table = entries(one) if kind is dict or kind.__module__ in _HOLDERS or is_own(kind) else {}
        for key, part in list(dict.items(table)) if dict.__len__(table) <= _ENTRIES else ():
            if type(part) not in _PLAIN:
                left.append(part)
            elif type(key) is str and not key.startswith("_"):
                found.append((table, key, part, value))
        if is_own(kind) and dict.__len__(table) <= _ENTRIES:
            found += ((table, key, dict.get(table, key, _ABSENT), value) for key in _set_keys(kind, is_own) if type(dict.get(table, key)) in _PLAIN)
    for column, new in zip((_tables, _keys, _values, _owners), zip(*found)):
        column.extend(new)
        _watched[id(value)] = value


def _set_keys(kind: type, is_own: Callable[[type], bool]) -> Iterator[str]:
    """Yields the entries that an object gets when a public name of its class is set: that of a default, and `_rate` for a property `rate`."""
    for base in filter(is_own, kind.__mro__):
        for key, part in itertools.islice(list(vars(base).items()), _ENTRIES):
            if type(key) is not str or key.startswith("_"):
                continue
            if type(part) in _PLAIN:
                yield key
            elif type(part) is property and part.fset:
                yield "_" + key


def _now() -> Iterator[Any]:
    """Yields the values that the watched entries have."""
    return map(dict.get, _tables, _keys, itertools.repeat(_ABSENT))


def import_begins(is_in_class: Callable[[Any], bool]) -> None:
    """Notes what the program has changed before an import of one of the user's modules."""
    global _depth
    if not _depth:
        for owner, key, before in itertools.compress(zip(_owners, _keys, _values), map(operator.is_not, _now(), _values)):
            may_be_use = before is _ABSENT or key.startswith("_")  # As `self.is_loaded = True` is.
            if not (may_be_use and is_in_class(owner)):
                changed[id(owner)] = owner
    _depth += 1


def import_ends() -> None:
    """Notes how such an import has left the entries."""
    global _depth
    _depth -= 1
    if not _depth:
        _values[:] = _now()
