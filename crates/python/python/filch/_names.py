"""Finds the names in code: they tell which variables of the user's modules a function may read."""

from __future__ import annotations

import dis
import functools
import itertools
import pathlib
import re
import sys
import types
from collections.abc import Iterable
from typing import Any, NamedTuple

from . import _imports, _main, _worker
from ._inside import contents, module_of

#: Functions with which code reads variables that it does not name: those of any module, and those of the one that it passes.
INDIRECT = frozenset(["eval", "exec", "globals"])
BY_NAME = frozenset(["getattr", "hasattr", "vars"])


class Names(NamedTuple):
    """The names in some code."""

    plain: frozenset[str] = frozenset()
    #: What it imports: `shop.tax`; `.tax` for a relative import; `.shop.*` for all of a package.
    imports: frozenset[str] = frozenset()
    #: What it may read any variable of: `x` for `getattr(x, name)` and `vars(x)`.
    owners: frozenset[str] = frozenset()
    #: Whether it may read any variable at all.
    reads_any: bool = False


def union(many: Iterable[Names]) -> Names:
    """Returns the names in all of some code."""
    plain, imports, owners, reads_any = zip(Names(), *many)
    return Names(frozenset().union(*plain), frozenset().union(*imports), frozenset().union(*owners), any(reads_any))


@functools.lru_cache(maxsize=1024)
def in_code(code: types.CodeType) -> Names:
    """Returns the names in code, without those in the functions inside of it."""
    plain = frozenset(code.co_names).union(_quoted(code))
    if INDIRECT.isdisjoint(plain) and BY_NAME.isdisjoint(plain) and dis.opmap["IMPORT_NAME"] not in code.co_code[::2]:
        return Names(plain)
    steps = _steps(code)
    modules, aliases = _imports_in(steps)
    loaded = [step.argval if step.opname == "LOAD_GLOBAL" else "" for step in steps]
    owners = [owner for at, name in enumerate(loaded) if name in BY_NAME for owner in _owners(steps[at + 1 :], aliases)]
    return Names(plain, frozenset(modules), frozenset(owners), not INDIRECT.isdisjoint(loaded))


@functools.lru_cache(maxsize=1024)
def in_file(file: pathlib.Path) -> Names:
    """Returns the names in all code of a module; none if Python does not take its file."""
    try:
        code = compile(file.read_bytes(), file, "exec", dont_inherit=True)
    except (OSError, SyntaxError, ValueError, Warning):
        return Names()
    names = union(map(in_code, (code, *inner(code))))
    aliases = _imports_in(_steps(code))[1]
    return names._replace(owners=names.owners.union(aliases[alias] for alias in names.owners & aliases.keys()))


#: What has code.
_CODE = (
    types.FunctionType, types.MethodType, functools._lru_cache_wrapper, functools.partial, functools.cached_property, staticmethod, classmethod, property,
)
_MANY = (list, tuple, set, frozenset)
#: Most values in data that are looked through for code, from one variable.
_REACH = 10_000


def in_values(*values: Any) -> tuple[Names, set[str]]:
    """Returns the names in all code that values lead to, and the modules of their classes and of the user's functions."""
    found: list[Names] = []
    places: set[str] = set()
    left, seen, room = [*values], set(), _REACH
    for one in left:
        if id(one) in seen:
            continue
        seen.add(id(one))
        kind = type(one)
        if kind is types.CodeType:
            found.append(in_code(one))
        elif issubclass(kind, type):
            places.update(map(module_of, one.__mro__))
        elif kind is types.FunctionType and _imports.defines(one):
            places.add(one.__module__)
        elif kind in (types.MethodType, types.BuiltinMethodType) and _main.is_random(one.__self__) and (home := _main.only_one(one.__self__)):
            places.add(home[0].__name__)  # As after `from random import randint`.
        is_code = issubclass(kind, (types.CodeType, type, *_CODE))
        parts = [part for part in itertools.islice(_parts(one), None if is_code else room) if type(part) not in _worker.PLAIN]
        room -= 0 if is_code else len(parts)
        left += parts
    return union(found), places


def _parts(value: Any) -> Iterable[Any]:
    """Returns what is in a value and may be code, or lead to code."""
    kind = type(value)
    if kind is types.CodeType:
        return value.co_consts
    if issubclass(kind, type):
        return *filter(_imports.defines, value.__bases__), *vars(value).values()
    if issubclass(kind, _CODE) or kind.__module__ == "filch._app":
        names = ("__code__", "__func__", "__self__", "__wrapped__", "__defaults__", "__kwdefaults__", "fget", "fset", "func", "args", "keywords", "run")
        return [getattr(value, name, None) for name in names] + [contents(cell) for cell in getattr(value, "__closure__", None) or ()]
    parts = list(itertools.islice(dict.values(value) if issubclass(kind, dict) else value if kind in _MANY or issubclass(kind, tuple) else (), _REACH))
    try:
        inside = [] if issubclass(kind, types.ModuleType) else list(object.__getattribute__(value, "__dict__").values())
    except AttributeError:
        inside = []
    if _imports.defines(kind):
        return kind, *parts, *inside
    if callable(value) and _imports.defines(value):  # A library's wrapper, which has taken the names of a function of the user.
        parts += [getattr(value, name, None) for name in ("__wrapped__", "func", "_self_wrapper")]
    # Objects of libraries may hold a function of the user, as `np.vectorize` does.
    return *parts, *(one for one in inside if type(one) is types.FunctionType and _imports.defines(one))


def _steps(code: types.CodeType) -> list[dis.Instruction]:
    return [step for step in dis.get_instructions(code) if step.opname != "EXTENDED_ARG"]


def _variable(step: dis.Instruction) -> Any:
    """Returns the variable of an instruction; the first one if it has two."""
    return step.argval[0] if "_FAST_" in step.opname and isinstance(step.argval, tuple) else step.argval


def _imports_in(steps: list[dis.Instruction]) -> tuple[list[str], dict[str, str]]:
    """Returns what code imports, and for each variable that it sets by that the last name of its value."""
    modules, aliases, parts, is_relative = [], {}, [], False
    for at, step in enumerate(steps):
        if step.opname == "IMPORT_NAME":
            parts, is_relative = step.argval.split("."), bool(steps[at - 2].argval)
            modules += [f".{parts[-1]}.*"] * (steps[at - 1].argval == ("*",))
        elif step.opname != "IMPORT_FROM":
            continue
        whole = parts + [step.argval] * (step.opname == "IMPORT_FROM")
        modules += ["." + part if is_relative else ".".join(whole[: n + 1]) for n, part in enumerate(whole)]
        if steps[at + 1].opname.startswith("STORE_"):
            aliases[_variable(steps[at + 1])] = step.argval.partition(".")[0]
    return modules, aliases


def _owners(steps: list[dis.Instruction], aliases: dict[str, str]) -> list[str]:
    """Returns the names of what the first instructions load, if that may be a module, such as `shop.config`."""
    name = _variable(steps[0])
    if steps[0].opname == "LOAD_GLOBAL" or steps[0].opname.startswith(("LOAD_FAST", "LOAD_DEREF")) and name in aliases:
        return [aliases.get(name, name), *(step.argval for step in itertools.takewhile(lambda step: step.opname == "LOAD_ATTR", steps[1:]))]
    return [name] * (steps[0].opname == "LOAD_DEREF")  # A surrounding function may have imported it.


def inner(code: types.CodeType) -> list[types.CodeType]:
    """Returns all code inside of a function."""
    return [one for part in code.co_consts if isinstance(part, types.CodeType) for one in (part, *inner(part))]


@functools.lru_cache(maxsize=1024)
def overlooked(code: types.CodeType) -> frozenset[str]:
    """Returns the global variables of a function that cloudpickle misses: those in the bodies and annotations of its classes."""
    found: set[str] = set()
    for body in [one for one in inner(code) if dis.opmap["LOAD_NAME"] in one.co_code[::2]]:
        first = {step.argval: step.opname for step in reversed(_steps(body)) if step.opname in ("LOAD_NAME", "STORE_NAME")}
        found.update(name for name, how in first.items() if how == "LOAD_NAME" and not _imports.is_special(name))
    for lazy in [one for one in inner(code) if "__classdict__" in one.co_freevars]:
        found.update(step.argval for step in _steps(lazy) if step.opname == "LOAD_FROM_DICT_OR_GLOBALS")
    return frozenset(found)


def in_texts(function: types.FunctionType) -> tuple[frozenset[str], frozenset[str]]:
    """Returns the names that libraries look up by the texts of a function: those behind an `@`, as in `df.query("x > @limit")`, and those of tables, if it may use DuckDB."""
    quoted, in_sql, names_duckdb = _words_of(function.__code__, function.__doc__ if type(function.__doc__) is str else None)
    return quoted, in_sql if names_duckdb or "duckdb" in sys.modules else frozenset()


def tables(names: Iterable[str], variables: dict[str, Any]) -> set[str]:
    """Returns those of some variables that DuckDB can read."""
    return {name for name in names if _is_table(variables.get(name))}


def _is_table(value: Any) -> bool:
    """Whether a value is a table or an array, or a dictionary or list of them."""
    if type(value) in (dict, list):
        value = next(iter(value.values() if type(value) is dict else value), None)
    kinds = [(module_of(kind).partition(".")[0], kind.__name__) for kind in type(value).__mro__]
    return ("numpy", "ndarray") in kinds or any(library in ("pandas", "polars", "pyarrow") for library, _ in kinds)


#: A text that is SQL, or its beginning.
_SQL = re.compile(r"\bselect\b|(^|[(;]|\bas\s|\b(into|copy)\s.{0,200})\s*\b(describe|from|pivot|summarize|unpivot)\b", re.IGNORECASE | re.MULTILINE)
#: A name that may be that of a table: behind such a word, a comma or a comment, or alone in its text.
_TABLE = re.compile(r"""(?:\b(?:copy|describe|from|join|pivot|summarize|table|unpivot|using)\b|,|\*/|--.{0,200}\n|^(?=\w+$))[\s("']*(?=(\w+))""", re.IGNORECASE)


@functools.lru_cache(maxsize=1024)
def _words_of(code: types.CodeType, docstring: str | None) -> tuple[frozenset[str], frozenset[str], bool]:
    """Returns the names behind an `@` in the texts of a function, the words in them that SQL may mean as global variables, and whether it names DuckDB."""
    codes = code, *inner(code)
    texts = [text for one in codes for text in _texts(one.co_consts) if text != docstring]
    words = frozenset().union(*map(_TABLE.findall, texts if any(map(_SQL.search, texts)) else ())).difference(code.co_varnames, code.co_cellvars)
    return frozenset().union(*map(_quoted, codes)), words, any("duckdb" in one.co_names for one in codes)


def _texts(constant: Any) -> list[str]:
    """Returns the texts in a constant of code. Python makes one of a whole list of them."""
    return [text for one in constant for text in _texts(one)] if type(constant) in (tuple, frozenset) else [constant] * (type(constant) is str)


def _quoted(code: types.CodeType) -> list[str]:
    """Returns the names behind an `@` in the texts of code, but not those of addresses."""
    found = (pair for text in _texts(code.co_consts) if "@" in text for pair in re.findall(r"(?<!\w)(\w*)@(?=(\w+))", text))
    return [name for before, name in found if before in ("", "and", "in", "not", "or")]
