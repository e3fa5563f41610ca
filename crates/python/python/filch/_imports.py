"""The user's own modules, and what the program has changed in them since their import. That travels; the rest is what the import on a worker makes
of it."""

from __future__ import annotations

import ast
import contextlib
import dis
import functools
import itertools
import os
import pathlib
import pickle
import re
import site
import sys
import sysconfig
import traceback
import types
import weakref
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from typing import Any, NamedTuple

from . import _settings
from ._inside import Inside, digest, has_identity, module_of
from ._install import plain
from ._main import LAZY_IMPORT, entries, fingerprint, is_of_wrapt, is_random, root_of

#: Values up to this size are compared part by part, larger ones as a whole.
MOST = 1 << 20
#: Of still larger ones, a program hears that they are not compared.
LARGEST = 1 << 30
#: Flag of the code of a function: `inspect.CO_OPTIMIZED`.
_FUNCTION = 1


class Variable(NamedTuple):
    """A variable of a module as it was last."""

    #: 0 after the import. Each change has a number of its own, also after a reload.
    version: int
    value: Callable[[], Any]
    inside: Inside
    #: Hash of a value that `inside` leaves out. Empty if it is too large, and `None` if it cannot be pickled.
    whole: bytes | None
    #: The functions and classes in it, however deep.
    code: tuple
    #: The same for generators of random numbers.
    generators: tuple

    def same(self) -> bool:
        """Whether the value is as it was inside."""
        return self.inside.same() and self.same_whole()

    def same_whole(self) -> bool:
        """The same for one that `inside` leaves out."""
        return not self.whole or digest(self.value(), [], LARGEST) == self.whole


#: Variables by the names of their module and their own.
_known: dict[str, dict[str, Variable]] = {}
#: Their functions and classes as they were imported. A pickle only names these, so one that was replaced and is put back gets version 0 again.
_code: dict[str, dict[str, Any]] = {}
#: Their classes, also those inside of others, each with its attributes as they were imported.
_classes: dict[str, list[tuple[type, dict[str, Any]]]] = {}
#: The modules whose variables were noted when their import had ended.
_ended: weakref.WeakValueDictionary[str, types.ModuleType] = weakref.WeakValueDictionary()
#: Versions of variables. Processes of a program share workers, so each counts from a number of its own.
_versions: Iterator[int]
#: The texts of the modules as they were imported, by their real paths.
_texts: dict[str, bytes] = {}
#: The names behind `global` in these texts, by the files of their modules.
_global: dict[str, list[str]] = {}
#: What `past` says of them.
_past: dict[str, tuple[bool, list[str], dict[tuple[str, ...], bytes]]] = {}
#: What `fingerprint_of` has found, by module and name.
_fingerprints: dict[tuple[str, str], tuple[Variable, bytes | None]] = {}
#: Those that workers import, because a pickle has named them. Tasks and closures of the others travel without their module.
needed: dict[str, bool] = {}
#: Installed modules with tasks. They count as the user's, but for their files, which do not travel.
with_tasks: set[str] = set()
#: Modules with an inner function or a lambda that is called on workers. If they are installed, its variables are compared all the same.
with_inner: set[str] = set()
#: What their lazy imports stand for, such as `shop.config.RATE`, by the names of module and variable.
_lazy: dict[str, dict[str, str]] = {}
#: How often one was imported or reloaded.
count = 0
#: How often one was reloaded. It may have read other data then, though its text is the same.
reloads = 0


def _begin_versions() -> None:
    global _versions
    _versions = itertools.count(1 + int.from_bytes(os.urandom(8), "little"))


_begin_versions()
os.register_at_fork(after_in_child=_begin_versions)


@functools.lru_cache(maxsize=1)
def _foreign() -> tuple[pathlib.Path, ...]:
    """Directories whose modules are installed, not the user's own."""
    paths = [sysconfig.get_path(key) for key in ("stdlib", "platstdlib", "purelib", "platlib")]
    paths += [site.getusersitepackages(), *site.getsitepackages()]
    return tuple(pathlib.Path(path).resolve() for path in paths if path)


@functools.lru_cache(maxsize=4096)
def _is_own_directory(directory: str) -> bool:
    place = pathlib.Path(directory).resolve()
    return not any(place.is_relative_to(one) for one in _foreign()) and "site-packages" not in place.parts


def is_own(file: str | os.PathLike[str]) -> bool:
    """Whether a module's file is the user's own, not an installed one."""
    return _is_own_directory(os.path.dirname(file))


@functools.lru_cache(maxsize=256)
def advice(name: str) -> str:
    """Says what to do about a module that a worker lacks."""
    from importlib.metadata import packages_distributions  # Takes long to import.
    from importlib.util import find_spec

    module = name.partition(".")[0]
    if _is_not_in_its_package(name):
        return f"`{module}` has no such module for your program either: check its name, or install what provides it"
    if module in sys.stdlib_module_names:
        return "the Python of that machine was installed without this module of the standard library"
    # What is installed with `-e` may have a finder of its own.
    here = PathFinder.find_spec(module) or (None if module in sys.modules else find_spec(module))
    if here and not here.origin and any(map(_is_own_directory, here.submodule_search_locations or ())) and module not in packages_distributions():
        return f"this folder of yours has not travelled: import the modules that you need of `{module}` at the top of your program"
    if here and here.origin and is_own(here.origin):
        if here.origin.endswith(".so") and module in sys.modules:
            return "this compiled module of yours is too large to travel, or needs libraries from beside it: install it as a package"
        if not os.path.exists(here.origin):
            return "the modules of a zipapp do not travel: run your program from its directory, or define the function in `__main__.py`"
        return f"this module of yours has not travelled: write `import {module}` at the top of your program"
    if not here and has(module):
        return "this module of yours was loaded by its path, under another name than that of its file: use that name, or leave it out of `sys.modules`"
    known = packages_distributions()
    lacking = set(known.get(module, [module]))
    using = {name for one in _imported() for name in known.get(one, ()) if not needs(name).isdisjoint(map(plain, lacking))}
    packages = ", ".join(f'"{name}"' for name in sorted(using or lacking))
    if not here and module not in sys.modules and module not in known:
        return f"your program lacks this module, and so does the Python of this worker: install it for your program, or add requirements=[{packages}] to the task or the Executor"
    if "setuptools" in lacking or module == "distutils":
        return 'the node lacks this module of setuptools, which environment="same" leaves out: add requirements=["setuptools"]'
    if any(_is_of_conda(name) for name in lacking):
        return f'the node lacks this module, and packages of conda do not travel, also with environment="same": install it there, or add requirements=[{packages}]'
    return (
        f"the node lacks this module: add requirements=[{packages}] to the task or the Executor, or environment=\"same\" to Filch or the Executor for "
        "all packages of this program"
    )


def _is_of_conda(package: str) -> bool:
    from importlib.metadata import distributions

    return any((one.read_text("INSTALLER") or "").strip() == "conda" for one in distributions(name=package))


def _is_not_in_its_package(name: str) -> bool:
    """Returns true if the program has the top package of a dotted name, but not that module in it. Imports nothing."""
    path = None
    for part in name.split("."):
        spec = PathFinder.find_spec(part, path)
        if not spec:
            return path is not None and name not in sys.modules
        path = list(spec.submodule_search_locations or ())
    return False


def _imported() -> set[str]:
    """Returns the first names of the modules from which the program and the user's modules have something."""
    values = [value for module in [sys.modules["__main__"], *own()] for value in list(vars(module).values())]
    places = [value if isinstance(value, (type, types.FunctionType, types.BuiltinFunctionType)) else type(value) for value in values]
    names = [value.__name__ if isinstance(value, types.ModuleType) else str(place.__module__) for value, place in zip(values, places)]
    return {name.partition(".")[0] for name in names}


def needs(requirement: str) -> set[str]:
    """Returns an installed package and all that it needs, by their plain names."""
    from importlib import metadata

    seen: set[str] = set()
    left = [requirement]
    while left:
        wanted = left.pop().partition(";")[0]
        if wanted not in seen:
            seen.add(wanted)
            extras = {"", *re.findall(r"[\w.-]+", wanted.partition("[")[2].partition("]")[0])}
            with contextlib.suppress(metadata.PackageNotFoundError, ValueError):
                lines = metadata.requires(plain(wanted)) or ()
                left += [line for line in lines if not extras.isdisjoint(re.findall(r"extra == .([\w.-]+)", line) or [""])]
    return set(map(plain, seen))


def own() -> list[types.ModuleType]:
    """Returns the user's own modules that are imported."""
    found = map(sys.modules.get, list(_known))  # Tests put `None` there, and a module may put any object in its place.
    return [module for module in found if issubclass(type(module), types.ModuleType)]  # type: ignore[misc]


def past() -> dict[str, tuple[bool, list[str], dict[tuple[str, ...], bytes]]]:
    """Returns for each of them: whether its import names a function with `seed` in its name; the paths of its `root_of`; and the fingerprints of the
    numbers, texts and paths of others that it names, also inside of their variables, as they were at its end."""
    return dict(_past)


def _run_at_import(code: types.CodeType) -> list[types.CodeType]:
    """Returns the code of a module and of its classes, but not of its functions."""
    classes = [one for one in code.co_consts if isinstance(one, types.CodeType) and not one.co_flags & _FUNCTION]
    return [code, *itertools.chain.from_iterable(map(_run_at_import, classes))]


def _is_plain(value: Any) -> bool:
    """Whether a value is a number, a text or a path."""
    return type(value) in (type(None), bool, int, float, str) or type(value).__module__ in ("pathlib", "pathlib._local")


def _loads(codes: list[types.CodeType]) -> list[str]:
    """Returns the names and texts that code reads, in their order. Anything else that it reads or sets is an empty one."""
    steps = [step for code in codes for step in dis.get_instructions(code) if step.opname.startswith(("LOAD_", "STORE_"))]
    words = [step.argval if step.opname.startswith("LOAD_") and type(step.argval) is str else "" for step in steps]
    return [word for word in words if word != "get"]


def _plain_parts(name: str, value: Any, loads: list[str]) -> Iterator[tuple[str, ...]]:
    """Yields the keys by which code reads a plain part of a variable, as in `SETTINGS["db"].host`."""
    for start in [at + 1 for at, word in enumerate(loads) if word == name]:
        part, way = value, loads[start : start + 3]
        for depth, key in enumerate(way, 1):
            if _is_plain(part := dict.get(entries(part), key, ())):
                yield tuple(way[:depth])


def _note_past(module: types.ModuleType, is_new: bool) -> None:
    """Notes what `past` says of a module. Of one that is not new, nobody knows what it has found."""
    codes: list[types.CodeType] = []
    with contextlib.suppress(Exception):  # Its loader may be any.
        codes = _run_at_import(vars(module)["__spec__"].loader.get_code(module.__name__))
    names = {name for code in codes for name in code.co_names}
    loads = functools.cache(lambda: _loads(codes))
    variables, found = vars(module), {}
    modules, words = {id(one) for one in variables.values()}, {name.rpartition(".")[2] for name in names}
    for other in [one for one in own() if one is not module] * is_new:
        is_named = id(other) in modules or other.__name__.rpartition(".")[2] in words
        for name in sorted(names & vars(other).keys()):
            value = vars(other).get(name)
            if not is_special(name) and (is_named or name in variables and variables[name] is value):
                ways = [()] if _is_plain(value) else _plain_parts(name, value, loads()) if dict.__len__(entries(value)) else []
                for way in ways:
                    found[(other.__name__, name, *way)] = fingerprint(other, name, way)
    root = root_of(module)
    _past[module.__name__] = any("seed" in name for name in names), [root, os.path.realpath(root)], {key: one for key, one in found.items() if one}


def classes(module: types.ModuleType) -> list[tuple[type, dict[str, Any]]]:
    """Returns the classes of one of them, each with its attributes as they were imported."""
    return _classes.get(module.__name__, [])


def _classes_in(variables: Mapping[str, Any], place: str, outer: str = "") -> Iterator[tuple[type, dict[str, Any]]]:
    for name, one in list(variables.items()):
        if issubclass(type(one), type) and (module_of(one), one.__qualname__) == (place, outer + str(name)):
            yield one, dict(vars(one))
            yield from _classes_in(vars(one), place, f"{outer}{name}.")


def is_special(name: str) -> bool:
    """Whether a variable is one of Python's own, such as `__file__`."""
    return name.startswith("__") and name.endswith("__")


def to_come(module: types.ModuleType) -> set[str]:
    """Returns the variables that one of them lacks so far, and that its functions call `global`."""
    return {name for name in _global.get(module.__file__ or "", ()) if name not in vars(module)}


def has(place: str) -> bool:
    """Whether a module is one of them."""
    return place in _known


def defines(code: Any) -> bool:
    """Whether a function or a class is of one of them."""
    place = getattr(code, "__module__", None)
    return type(place) is str and place in _known


def was_wrapped(place: str, name: str, value: Any) -> bool:
    """Whether the program has replaced a function of one of them with another one of the same name. Its pickle would be only that name."""
    return _is_named(place, name, value.__wrapped__ if is_of_wrapt(type(value)) else value) and _code[place].get(name, value) is not value


def was_code(place: str, name: str) -> bool:
    """Whether a variable of one of them was a function or a class after its import."""
    return name in _code[place]


def _is_named(place: str, name: str, value: Any) -> bool:
    """Whether a value is a function that has the name of this variable of this module."""
    return type(value) is types.FunctionType and (value.__module__ or place, value.__qualname__) == (place, name)


def made_by(value: Any) -> tuple[types.ModuleType, str] | None:
    """Returns one of them that has had a value since its import, and the name of the variable."""
    for module in own():
        for name, known in list(_known.get(module.__name__, {}).items()):  # A module may have put another one in its place.
            if not known.version and known.value() is value and vars(module).get(name) is value:
                return module, name
    return None


def source(file: pathlib.Path) -> bytes:
    """Returns a file as workers get it. That of a module is as it was imported, or reloaded."""
    imported = _texts.get(os.path.realpath(file))
    return file.read_bytes() if imported is None else imported


def has_run(file: pathlib.Path) -> bool:
    """Whether the program has imported a file of the user."""
    return os.path.realpath(file) in _texts


@functools.lru_cache(maxsize=1)
def marks(count: int) -> frozenset[bytes]:
    """Returns texts of which a pickle has one if there is code of the user in it, a mapped file, or an object of multiprocessing. `count` is that of this module."""
    tops = {name.partition(".")[0].encode() for name in list(_known)}
    whole = (pickle.SHORT_BINUNICODE + bytes([len(top)]) + top for top in tops)
    return frozenset({b"_main__", b"getattr", b"memmap", b"multiprocessing.", *whole, *(top + b"." for top in tops)})


def look(module: types.ModuleType, name: str, value: Any) -> Variable:
    """Returns a variable of one of them, which has this value now. Its version is another one if the program has changed it."""
    known = _known[module.__name__].get(name)
    if known is None or known.value() is not value or not known.same():
        if name in _code[module.__name__]:
            is_back = known is not None and _code[module.__name__][name] is value
        else:  # A function that its module has defined after it was noted is as the file says, too.
            is_back = _is_named(module.__name__, name, value)
        known = _known[module.__name__][name] = _variable(0 if is_back else next(_versions), value)
    return known


def fingerprint_of(module: types.ModuleType, name: str, known: Variable) -> bytes | None:
    """Returns the fingerprint of a variable that the program has not changed. It is made once, for that may take long."""
    key = module.__name__, name
    if key not in _fingerprints or _fingerprints[key][0] is not known:
        _fingerprints[key] = known, fingerprint(module, name)
    return _fingerprints[key][1]


def lazy_source(module: types.ModuleType, name: str) -> str | None:
    """Returns what a variable of one of them stands for, if it is a lazy import that has not taken place, or still the variable of another one."""
    source, value = _lazy[module.__name__].get(name), vars(module)[name]
    if source is None or type(value) is LAZY_IMPORT:
        return source
    found = variable_at(source)
    return source if found and vars(found[0])[found[1]] is value else None


def variable_at(source: str) -> tuple[types.ModuleType, str] | None:
    """Returns the variable of one of them to which lazy imports lead from a name such as `shop.config.RATE`; `None` for a module."""
    found = None
    for _ in range(8):  # They may go round in a circle.
        place, _, name = source.rpartition(".")
        value = getattr(sys.modules.get(place), "__dict__", {}).get(name, sys) if place in _known else sys
        if issubclass(type(value), types.ModuleType) or found and vars(found[0])[found[1]] is not value:
            break
        found, source = None if type(value) is LAZY_IMPORT else (sys.modules[place], name), _lazy[place].get(name, "")
    return found


def resolve_lazy(variables: dict[str, Any], names: Iterable[str], attributes: Collection[str]) -> None:
    """Carries out the lazy imports among some variables, and those of their submodules among `attributes`: only then is it known what code
    uses. One that fails stays as it is."""
    for name in names if LAZY_IMPORT else ():
        with contextlib.suppress(Exception):
            if type(variables.get(name)) is LAZY_IMPORT:
                eval(name, variables)
        if type(module := variables.get(name)) is types.ModuleType:
            for place in [place for place in list(sys.lazy_modules) if place.startswith(name + ".")]:  # type: ignore[attr-defined]
                with contextlib.suppress(Exception):
                    functools.reduce(getattr, itertools.takewhile(attributes.__contains__, place.split(".")[1:]), module)


def note_task(function: Any) -> None:
    """Counts an installed module as the user's if it makes a task of its own function, at its import or of an inner one."""
    module = sys.modules.get(place := module_of(function))
    file = getattr(module, "__file__", None)
    if not module or not file or is_own(file) or place in _ended or place.endswith("main__"):
        return
    codes = [frame.f_code for frame, _ in traceback.walk_stack(sys._getframe()) if frame.f_globals is vars(module)]
    running = {code.co_name for code in codes}
    if "<module>" in running or running and "<locals>" in getattr(function, "__qualname__", ""):
        with_tasks.add(place)
        if "<module>" not in running and "filch_worker" not in sys.modules:  # Else that happens when its import ends.
            if not has(place):
                _remember(module, is_new=False)
            _count_as_changed(place, codes)


def _count_as_changed(place: str, codes: Iterable[types.CodeType]) -> None:
    """Lets the data travel that some code names: nobody knows what the program has set in a module before it became one of them."""
    for code in codes:
        for name in _known.get(place, {}).keys() & code.co_names:
            known = _known[place][name]
            if not known.version and not was_code(place, name) and known.inside.can_travel():
                _known[place][name] = known._replace(version=next(_versions))
        _count_as_changed(place, [one for one in code.co_consts if isinstance(one, types.CodeType)])


def need(place: str) -> None:
    """Notes that workers import a module, if it is one of them."""
    if place in _known:
        needed[place] = True


#: Libraries whose usual calls at the top of a module set nothing that a task misses.
_HARMLESS = frozenset("asyncio decimal filch gc json locale logging numpy os pickle random shutil subprocess sys time warnings".split())


@functools.lru_cache(maxsize=16)
def _dotted_lines(text: bytes) -> list[tuple[int, str]]:
    """Returns the lines at the top of a module that are a call as `a.b(…)` or set `a.b`, and that no function repeats: the number, and that name."""
    with contextlib.suppress(SyntaxError, ValueError, RecursionError):
        tree = ast.parse(text)
        inner = {ast.dump(line) for top in tree.body for line in ast.walk(top) if line is not top and isinstance(line, (ast.Expr, ast.Assign))}
        lines = [line for line in tree.body if ast.dump(line) not in inner]
        parts = [line.value.func for line in lines if isinstance(line, ast.Expr) and isinstance(line.value, ast.Call)]
        parts += [line.targets[0] for line in lines if isinstance(line, ast.Assign)]
        return [(part.lineno, name[0]) for part in parts if (name := re.match(r"\w+(\.\w+)+", ast.unparse(part)))]
    return []


def set_up_lines(module: types.ModuleType, names: Collection[str]) -> Iterator[str]:
    """Yields such lines of one of them that begin with one of these names, if that is a library."""
    libraries = {name: one.__name__ for name in names if isinstance(one := vars(module).get(name), types.ModuleType)}
    wanted = {name for name, place in libraries.items() if not has(place) and place.partition(".")[0] not in _HARMLESS}
    for number, name in _dotted_lines(_texts.get(os.path.realpath(module.__file__ or ""), b"")) if wanted else ():
        if name.partition(".")[0] in wanted:
            yield f"`{name}` in line {number} of `{module.__name__}`"


@functools.lru_cache(maxsize=16)
def _unused_imports(text: bytes) -> list[ast.alias]:
    """Returns what lines at the top of a module import, and no other line names."""
    with contextlib.suppress(SyntaxError, ValueError, RecursionError):
        tree = ast.parse(text)
        tops = {one for line in tree.body if isinstance(line, (ast.Import, ast.ImportFrom)) for one in line.names}
        named = {getattr(one, field, None) for one in ast.walk(tree) if one not in tops for field in ("id", "attr", "name", "module")}
        words = {word for name in filter(None, named) for word in str(name).split(".")}
        return sorted((one for one in tops if (one.asname or one.name.rpartition(".")[2]) not in words), key=lambda one: (one.lineno, one.name))
    return []


def imported_for_effect(module: types.ModuleType) -> Iterator[tuple[types.ModuleType, str]]:
    """Yields those of them that one of them imports and does not use, each with that line."""
    for one in _unused_imports(_texts.get(os.path.realpath(module.__file__ or ""), b"")):
        other = vars(module).get(one.asname or one.name) if one.asname or "." not in one.name else sys.modules.get(one.name)
        if type(other) is types.ModuleType and has(other.__name__):
            yield other, f"`import {one.name}` in line {one.lineno} of `{module.__name__}`"


@functools.lru_cache(maxsize=16)
def _lines_with_look_up(text: bytes) -> frozenset[int]:
    """Returns the lines in which code finds variables of its module without their names: by `sys.modules` or `import_module` with `__name__`, by
    `eval` or `exec` without variables of their own, or by a decorator of a class with annotations that are texts, as `dataclass` does."""
    try:
        nodes = list(ast.walk(tree := ast.parse(text)))
    except (SyntaxError, ValueError, RecursionError):
        return frozenset()
    are_texts = any(type(one) is ast.alias and one.name == "annotations" for one in nodes)
    apart, lines = {one.func for one in nodes if type(one) is ast.Call and len(one.args) + len(one.keywords) > 1}, set()
    for top in tree.body:  # A variable may have such a name: in one function or class, or in the whole module.
        inside = list(ast.walk(top))
        bound = {one.arg for one in inside if type(one) is ast.arg} | {one.id for one in inside if type(one) is ast.Name and type(one.ctx) is ast.Store}
        if bound := bound & {"eval", "exec"}:
            apart.update(one for one in (inside if hasattr(top, "decorator_list") else nodes) if type(one) is ast.Name and one.id in bound)
    for node in nodes:
        match node:
            case ast.Subscript(owner, ast.Name("__name__")) | ast.Call(owner, [ast.Name("__name__"), *_]):
                if ast.unparse(owner).endswith(("modules", "modules.get", "import_module")):
                    lines.add(node.lineno)
            case ast.Name("eval" | "exec") if node not in apart:
                lines.add(node.lineno)
            case ast.ClassDef(decorator_list=[_, *_]):
                lines.update(one.lineno for one in node.body if type(one) is ast.AnnAssign and (are_texts or type(one.annotation) is ast.Constant))
    return frozenset(lines)


def is_looked_up(module: types.ModuleType, codes: Collection[types.CodeType]) -> bool:
    """Whether a function of one of them has such a line. `codes`: its code and all inside of that."""
    if all({"__name__", "eval", "exec"}.isdisjoint(code.co_names) for code in codes):  # The body of a class has the first.
        return False
    lines = _lines_with_look_up(_texts.get(os.path.realpath(vars(module).get("__file__") or ""), b""))
    return any(line in lines for code in codes for _, _, line in code.co_lines())


def is_stuck(module: types.ModuleType, name: str) -> bool:
    """Whether the program has set a variable of one of them to something that cannot be pickled, and that is not of another module."""
    value = vars(module)[name]
    return bool(version(module, name)) and not Inside(value).can_travel() and not home(module, name, value)


def version(module: types.ModuleType, name: str) -> int:
    """Returns the version of a variable of any module: 0 if the program has not changed it, or if that is unknown."""
    return look(module, name, vars(module)[name]).version if module.__name__ in _known else 0


def home(module: types.ModuleType, name: str, value: Any) -> types.ModuleType | None:
    """Returns the module from which another one has imported a variable: the same object is there under the same name. `None` for values that cannot
    change, and for those of which changes inside would not be noticed there."""
    if not has_identity(value):
        return None
    places = [place for place in [*own(), *sys.modules.values()] if isinstance(place, types.ModuleType) and vars(place).get(name) is value]
    places = [place for place in places if place is not module and vars(place).get("__spec__") and not place.__name__.endswith("main__")]
    found = min(places, key=lambda place: 0 if place.__name__ in _known else place.__name__.count(".") + 1, default=None)
    if found is None or found.__name__ not in _known:
        return found
    known = look(found, name, value)
    return None if known.inside.large and not known.whole else found


def _variable(version: int, value: Any) -> Variable:
    inside = Inside(value, MOST)
    parts = inside.parts()
    whole = digest(value, parts, LARGEST) if inside.large else None
    code = tuple({id(one): one for one in parts if type(one) is types.FunctionType or issubclass(type(one), type)}.values())
    generators = tuple(filter(is_random, parts))
    try:
        return Variable(version, weakref.ref(value), inside, whole, code, generators)
    except TypeError:
        return Variable(version, lambda: value, inside, whole, code, generators)


def _set_before(module: types.ModuleType) -> set[str]:
    """Returns the variables of a module that no longer have the plain value, such as `1` or `{}`, that its text gives them."""
    texts: dict[str, Any] = {}
    try:
        lines = ast.parse(pathlib.Path(module.__file__ or "").read_bytes()).body
    except (OSError, SyntaxError, ValueError):
        return set()
    for line in lines:
        if not isinstance(line, (ast.Assign, ast.AnnAssign)) or line.value is None:
            continue
        for target in line.targets if isinstance(line, ast.Assign) else [line.target]:
            names = [name.id for name in ast.walk(target) if isinstance(name, ast.Name)]
            try:
                value = ast.literal_eval(line.value)
                texts.update(zip(names, value if isinstance(target, ast.Tuple) else [value]))
            except (ValueError, TypeError):
                for name in names:
                    texts.pop(name, None)
    now = vars(module)
    return {name for name, value in texts.items() if name in now and (type(now[name]) is not type(value) or now[name] != value)}


def _remember(module: types.ModuleType, is_new: bool = True) -> None:
    """Notes the variables of an own module. The program may have changed them if it is not new."""
    global reloads
    if module.__name__ == "IPython.extensions.deduperreload.deduperreload":
        with contextlib.suppress(AttributeError):
            module.DeduperReloader.maybe_reload_module = _patching(module.DeduperReloader.maybe_reload_module)
    if module.__name__ == "_pytest.assertion.rewrite":  # With `--import-mode=importlib` pytest calls its loader itself.
        with contextlib.suppress(AttributeError):
            module.AssertionRewritingHook.exec_module = _remembering(module.AssertionRewritingHook.exec_module)
    file = getattr(module, "__file__", None) or ""
    if module.__name__.partition(".")[0] in ("__main__", "__mp_main__", "<run_path>", "filch", "filch_main") or not file.endswith(".py"):
        return
    if not is_own(file) and module.__name__ not in with_tasks:
        return
    _remember_text(file)
    _note_past(module, is_new)
    if is_new:
        _ended[module.__name__] = module
        reloads += module.__name__ in _known and sys.modules.get(module.__name__) is module
    # A reload leaves variables as they are that the module does not set.
    before = _known.get(module.__name__, {})
    changed = {name for name, known in before.items() if known.version and known.value() is vars(module).get(name)}
    changed = changed | {name for name, value in list(vars(module).items()) if id(value) in _settings.changed} if is_new else _set_before(module)
    _code[module.__name__] = {name: value for name, value in vars(module).items() if type(value) is types.FunctionType or issubclass(type(value), type)}
    _classes[module.__name__] = list(_classes_in(vars(module), module.__name__))
    _lazy[module.__name__] = {name: repr(value).split("'")[1] for name, value in vars(module).items() if type(value) is LAZY_IMPORT}
    _known[module.__name__] = {
        name: _variable(next(_versions) if name in changed else 0, value)
        for name, value in list(vars(module).items()) if not is_special(name) and not isinstance(value, types.ModuleType)
    }
    for name in list(_known[module.__name__]):
        with contextlib.suppress(Exception):  # Its class may be any.
            _settings.watch(vars(module)[name], defines)


def _remember_text(file: str) -> None:
    """Notes the text of an own module, which the program runs from now on."""
    global count
    with contextlib.suppress(OSError):
        text = _texts[os.path.realpath(file)] = pathlib.Path(file).read_bytes()
        _global[file] = re.findall(r"\w+", b" ".join(re.findall(rb"global (.*)", text)).decode(errors="replace"))
    count += 1


def _patching(patch: Any) -> Any:
    """Wraps the method with which IPython's `autoreload` changes the functions of a module in place, without an import."""

    def maybe_reload_module(self: Any, module: types.ModuleType) -> bool:
        is_patched = patch(self, module)
        if is_patched and module.__name__ in _known:
            _remember_text(module.__file__ or "")
            _classes[module.__name__] = list(_classes_in(vars(module), module.__name__))
        return is_patched

    return maybe_reload_module


def _is_in_class(value: Any) -> bool:
    """Returns true if an object is an attribute of a class of the user's modules."""
    return any(one is value for classes in list(_classes.values()) for cls, _ in classes for one in list(vars(cls).values()))


def _remembering(execute: Any) -> Any:
    def exec_module(self: Any, module: types.ModuleType) -> None:
        file = vars(module).get("__file__")
        if type(file) is not str or not is_own(file):
            execute(self, module)
            return _remember(module)
        _settings.import_begins(_is_in_class)
        try:
            execute(self, module)
            _remember(module)
        finally:
            _settings.import_ends()

    # Python leaves the steps of an import out of tracebacks by the name of their file.
    exec_module.__code__ = exec_module.__code__.replace(co_filename="<frozen importlib._bootstrap_external>")
    return exec_module


def _set_in_spec(spec: ModuleSpec, name: str, value: Any) -> None:
    """Notices the end of an import that `_remembering` does not see: one by another loader, or one that began before that of filch."""
    object.__setattr__(spec, name, value)
    if name == "_initializing" and not value:
        module = sys.modules.get(spec.name)
        # One of another type may be lazy, and a look would load it.
        if type(module) is types.ModuleType and vars(module).get("__spec__") is spec and _ended.get(spec.name) is not module:
            if isinstance(spec.origin, str) and spec.origin.endswith(".py") and (is_own(spec.origin) or spec.name in with_tasks):
                _remember(module)


if "filch_worker" not in sys.modules:  # There, nobody asks.
    _foreign()  # It imports a module itself.
    SourceFileLoader.exec_module = _remembering(SourceFileLoader.exec_module)  # type: ignore[method-assign]
    ModuleSpec.__setattr__ = _set_in_spec  # type: ignore[method-assign,assignment]
    for _module in list(sys.modules.values()):
        if isinstance(_module, types.ModuleType):
            _remember(_module, is_new=False)
