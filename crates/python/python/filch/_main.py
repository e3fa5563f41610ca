"""The modules of the calling program on a worker: its functions find their global variables there. It travels beside the worker.

A program's own `__main__` and modules whose functions travel by value have one dictionary each, which all their functions share. Functions arrive
with the variables that they name, each with a version. A variable is set when another version of it arrives, so a worker keeps what its own
functions have made of it: a connection, a loaded model, a counter.
"""

import _thread
import builtins
import copyreg
import enum
import functools
import io
import os
import pickle
import sys
import types
import weakref

# Pickles name this module as it is called on a worker. There the package gets the one that the worker has, and no second one.
sys.modules[__name__] = sys.modules.setdefault("filch_main", sys.modules[__name__])
__name__ = "filch_main"

#: Processes of the program whose variables a worker keeps.
PROGRAMS = 32
#: Module objects by the process and their name. The process that was served last is the last one.
programs: dict = {}
#: While a function is unpickled: the steps that set what it shares with others, to be repeated when it has its turn again.
arrived: "list | None" = None
#: Key in the dictionaries, for their module, the versions of their variables, their process, and the objects that have arrived for the variables.
STATE = "__filch__"
#: On a worker: the directory of the user's modules, or the beginning of the name of their archive.
MODULES = os.path.join(os.path.dirname(__file__), "modules")
#: Types from Python 3.15 on; `None` before.
LAZY_IMPORT, SENTINEL = getattr(types, "LazyImportType", None), getattr(builtins, "sentinel", None)

# Before Python 3.12 it has a lock.
copyreg.pickle(functools.cached_property, lambda one: (type(one), (one.func,), {k: v for k, v in vars(one).items() if k != "lock"}))


def space(program: str, name: str, attributes: dict) -> dict:
    """Returns the global variables of a module of the calling program."""
    modules = programs[program] = programs.pop(program, {})
    if len(programs) > PROGRAMS:
        del programs[next(iter(programs))]
    module = modules.get(name)
    if module is None:
        module = modules[name] = types.ModuleType(name)
        vars(module).update(attributes, __spec__=Started(attributes.get("__package__") or "") if name == "__main__" else None)
        vars(module)[STATE] = module, {}, program, {}
    return vars(module)


def is_users(name, file) -> bool:
    """Whether a module on a worker is the user's: it has travelled, or the program counts it so, as it does an installed one with tasks."""
    again = sys.modules.get("filch_again")
    if again and (name in again.past or name in again.done):
        return True
    return str(file).startswith(MODULES) and str(name).partition(".")[0] not in ("filch", "cloudpickle")


class Started:
    """The `__spec__` of the calling program. Python asks it for the module that processes import as their `__main__` if a function starts them with
    "spawn" or "forkserver". The program may not be on this machine, and would begin anew."""

    loader, submodule_search_locations, origin, has_location = None, None, None, False

    def __init__(self, parent: str = ""):
        self.parent = parent

    @property
    def name(self) -> str:
        if sys._getframe(1).f_code.co_name != "get_preparation_data":  # Of multiprocessing, and of loky.
            return "__main__"
        import filch_spawned

        return filch_spawned.module()


def _set(step, *args) -> None:
    """Takes a step that sets what functions share."""
    if arrived is not None:
        arrived.append(functools.partial(step, *args))
    step(*args)


def with_steps(load, source) -> tuple:
    """Returns what `load` unpickles, and the steps that it has taken."""
    global arrived
    before, arrived = arrived, []
    try:
        return load(source), arrived
    finally:
        arrived = before


def take(variables: dict, versions: dict, values: dict) -> None:
    """Sets the variables of which another version arrived."""
    module, known, _, objects = variables[STATE]
    if module.__name__ in ("__main__", "__mp_main__"):  # The latter in processes that multiprocessing has started.
        sys.modules["__main__"] = sys.modules[module.__name__] = module
    for cls in [*known.get(ASIDE, ())]:
        turn_to(cls, module)
    if any(known.get(name, version) != version for name, version in versions.items()):
        forget()
    for name, version in versions.items():
        if known.get(name) != version:
            # What was set here before the program sent it is newer, such as a model that an initializer has loaded.
            if name in known or name not in variables:
                if (module, name) in given or (module, name) in made:
                    tell_if_prepared(module, name, values[name])
                variables[name] = values[name]
            known[name], objects[name] = version, values[name]
        elif name in variables:
            values[name] = variables[name]  # One copy is enough.


#: The variables that have come with the initializer, as they were before it ran: value and `digest`, by module and name.
given: dict = {}
#: Module and name of those that it has made.
made: set = set()


def digest(value) -> "int | None":
    """Returns a number that is another one if a value changes inside; `None` if it cannot be pickled."""
    import zlib

    class Sum:
        number = 0

        def write(self, data) -> None:
            self.number = zlib.crc32(pickle.PickleBuffer(data).raw(), self.number)

    try:
        freeze(value, found := Sum())
    except Exception:
        return None
    return found.number


def content(value):
    """Returns what an initializer may change in a value: of a class the attributes, for its pickle would be only itself."""
    return {key: one for key, one in vars(value).items() if not key.endswith(("_", "_abc_impl"))} if issubclass(type(value), type) else value


def note_given() -> None:
    """Fills `given`."""
    for module in [module for modules in programs.values() for module in modules.values()]:
        variables = vars(module)
        given.update({(module, name): (variables[name], digest(content(variables[name]))) for name in variables[STATE][1].keys() & variables.keys()})


def note_made() -> None:
    """Fills `made`."""
    for module in [module for modules in programs.values() for module in modules.values()]:
        made.update((module, name) for name in vars(module).keys() - vars(module)[STATE][1].keys())


def tell_if_prepared(module: types.ModuleType, name: str, new) -> None:
    """Says that the program's value of a variable takes the place of what the initializer has made of it."""
    if issubclass(type(new), type) and new is vars(module).get(name):  # `refill` has kept it.
        return
    (value, before), now = given.pop((module, name), (object(), None)), vars(module).get(name)
    made.discard((module, name))
    if now is not value or digest(content(now)) != before:
        sys.modules["filch_worker"].notes.append(
            "this program has changed its variable %s, also if it has only filled a cache in it, so workers lose what the initializer has made of it. "
            "Let the initializer set a variable that the program does not use" % name
        )


#: What the initializer gets as a copy, although the program may mean a global variable: name, copy, and its `digest`.
copies: list = []


def copy_of(name: str, value):
    """Returns such a copy."""
    copies.append((name, value, digest(value)))
    return value


def references() -> list:
    """Returns the number of references to each of them."""
    return [sys.getrefcount(value) for _, value, _ in copies]


def tell_of_copies(before: list) -> None:
    """Says which of them the initializer has changed and kept nowhere. `before`: their `references` before it ran."""
    text = "the initializer has changed a copy of %s, which functions do not see: let it be a function that names the global variable"
    for is_kept, (name, value, number) in zip(map(int.__gt__, references(), before), copies):
        if not is_kept and digest(value) != number:
            sys.modules["filch_worker"].notes.append(text % name)
    copies.clear()


def tell_of_singletons() -> None:
    """Says which variables the initializer has changed that the next pickle may set back, because their `__new__` returns the object that is here."""
    text = "the initializer has changed %s. If that is a singleton, each function that names it sets it back: let the initializer set a plain variable"
    for (_, name), (value, before) in given.items():
        if type(type(value).__new__) is types.FunctionType and not issubclass(type(value), type) and digest(value) != before:
            sys.modules["filch_worker"].notes.append(text % name)


def as_prepared(function):
    """Returns a function of the program, or what the initializer has put in its place."""
    variables, name = getattr(function, "__globals__", {}), getattr(function, "__qualname__", None)
    value, _ = given.get((variables.get(STATE, [None])[0], name), (None, None))
    return variables.get(name, function) if function is value else function


#: Variables of the user's modules that the program has changed: their versions, what brought them, and their values after the import, by module and name.
replaced: dict = {}
#: Stands there for the first value of a variable that the program has added.
MISSING = object()
#: The steps that set what functions in their values have brought along.
brought: dict = {}
#: Those that functions have named, changed or not.
named: set = set()
#: Those that came, as imported by name, before their module: the version, the object that all functions get, and its first `digest`.
early: dict = {}
#: The fingerprints of unchanged ones whose module was not here when a function named them, by module and name.
uncompared: dict = {}
#: All fingerprints that have come for one. Each process of the program may have imported its module at another time.
fingerprints: dict = {}
#: The number that came last for an unchanged one, and the generators of random numbers in it.
searched: dict = {}


def restore(imported: dict) -> None:
    """Makes variables of imported modules what they were in the program when it made a call."""
    import importlib

    # All before the first change, for they import variables from each other.
    for place in [place for place, variables in imported.items() if any(version for version, _ in variables.values())]:
        try:
            importlib.import_module(place)
        except ImportError as error:  # Code that needs the module fails in the same way. It may only have made an argument.
            imported = {other: variables for other, variables in imported.items() if other != place}
            sys.modules["filch_worker"].notes.append("a node cannot import %r, so it lacks what this program has set there: %s" % (place, error))
    # What is put back comes first, for the other values may name it.
    unchanged = [(place, name, about) for place, variables in imported.items() for name, (version, about) in variables.items() if not version]
    tell_of_others(["%s.%s" % one[:2] for one in unchanged if not as_imported(*one)])
    for place, variables in imported.items():
        for name, (version, packed) in variables.items():
            known = replaced.get((place, name))
            if version and known and known[1] == packed:
                for step in brought[place, name]:
                    step()
            elif version:
                try:
                    value, brought[place, name] = with_steps(functools.partial(sys.modules["filch_worker"].functions.for_many, pickle.loads), packed)
                except ImportError:
                    raise
                except Exception as error:
                    text = "%r, which this program has changed, cannot be unpickled on workers (%r): functions see what its module makes of it"
                    sys.modules["filch_worker"].notes.append(text % ("%s.%s" % (place, name), error))
                else:
                    replace(place, name, version, value, packed)


def tell_of_others(variables: list) -> None:
    """Says that the import has given these variables other values than in the program."""
    if variables:
        sys.modules["filch_worker"].notes.append(
            "workers have another value than this program for %s: they import your modules anew, at another time and without all of your files and "
            "environment. If functions need your value, pass it as an argument, or give `env={…}` what it is made from" % ", ".join(variables[:10])
        )


def as_imported(place: str, name: str, about: "bytes | int | None") -> bool:
    """Gives a variable the value of the import. `about`: the fingerprint of that of the program, or a number for the generators in it. Returns
    false, once for each fingerprint, if it is known to differ from that of the program."""
    is_first, module = (place, name) not in named, sys.modules.get(place)
    replace(place, name, 0, None)
    if type(about) is bytes:
        known = fingerprints.setdefault((place, name), {about})
        is_first |= about not in known
        known.add(about)
    if module is None and type(about) is bytes:
        uncompared.setdefault(place, {})[name] = about
    if not about or module is None or name not in vars(module):
        return True
    if type(about) is bytes:
        return not (is_first and differs(module, name, about))
    if searched.get((place, name), (None,))[0] != about:
        searched[place, name] = about, generators_in(vars(module)[name])
    for number, one in enumerate(searched[place, name][1], about):
        generator(number, one)  # It is seeded, not replaced: other objects of the module may have it.
    return True


def differs(module: "types.ModuleType | None", name: str, there: bytes, keys: tuple = ()) -> bool:
    """Whether a variable is known to have another `fingerprint` here."""
    here = module is not None and fingerprint(module, name, keys)
    return bool(here) and here[:2] != there[:2] and here[2:] != there[2:]


def is_random(value) -> bool:
    """Whether a value is a generator of random numbers."""
    kind, random = type(value), sys.modules.get("random")
    return random is not None and isinstance(value, random.Random) or kind.__name__ in ("Generator", "RandomState") and str(kind.__module__).startswith(("numpy.random", "torch"))


def generators_in(value) -> list:
    """Returns the generators of random numbers in some data, as far as these can be pickled; not those of libraries, nor that of the system."""
    found = []

    class Finder(pickle.Pickler):
        def reducer_override(self, obj):
            if is_random(obj) and type(obj) not in local() and not only_one(obj):
                found.append(obj)
            if type(obj) is types.FunctionType and "<" in obj.__qualname__:  # A closure or a lambda.
                return int, (), ([cell.cell_contents for cell in obj.__closure__ or () if cell != types.CellType()], obj.__defaults__, obj.__kwdefaults__)
            is_left_out = is_random(obj) or type(obj) in local() or isinstance(obj, (type, types.FunctionType, types.ModuleType))
            return (int, ()) if is_left_out and obj is not int else NotImplemented

    try:
        Finder(io.BytesIO(), 5, buffer_callback=lambda _: None).dump(value)
    except Exception:
        pass
    return found


#: Modules of types whose `repr` is their value.
SHOWN = ("decimal", "fractions", "datetime", "uuid", "pydantic.networks", "pydantic_core._pydantic_core")


def root_of(module: types.ModuleType) -> str:
    """Returns the directory in which `import` has found a module, or its outermost package."""
    root = os.path.abspath(module.__file__ or "")
    for _ in range(module.__name__.count(".") + 1 + ("__path__" in vars(module))):
        root = os.path.dirname(root)
    return root


def entries(value) -> dict:
    """Returns a dictionary as it is, and the attributes of another object. It wakes no lazy object."""
    if issubclass(type(value), dict):
        return value
    if type(value) is types.SimpleNamespace:
        return vars(value)
    slot = next((vars(base)["__dict__"] for base in type(value).__mro__ if "__dict__" in vars(base)), None)
    is_plain = type(slot) is types.GetSetDescriptorType and slot.__doc__ == vars(Started)["__dict__"].__doc__  # A compiled proxy has one of its own.
    return slot.__get__(value) if is_plain and not callable(value) else {}


def fingerprint(module: types.ModuleType, name: str, keys: tuple = ()) -> "bytes | None":
    """Returns two hashes of data that are the same in each process: as they are, and without the place of the user's modules. Of large data only the
    size and the beginning count. `None` for other values. They are too short to give a secret away. `keys` lead to one of its `entries`."""
    import hashlib

    root = root_of(module)
    # What is too large is looked at without its objects, and then only in part.
    for sample, has_objects in (PARTS, True), (PARTS, False), (8, True), (8, False):
        try:
            value = functools.reduce(lambda outer, key: dict.get(entries(outer), key), keys, vars(module)[name])
            found = outline(value, sample, module.__name__.partition(".")[0] if has_objects else None, root)
            both = found, found.replace(os.path.realpath(root), "").replace(root, "")
            if found != "?" or has_objects:
                return None if found == "?" or " at 0x" in found else b"".join(hashlib.blake2b(one.encode(), digest_size=2).digest() for one in both)
        except Exception:  # It is too large, or has no `__dict__`.
            pass
    return None


#: Most parts of a value that `outline` looks at.
PARTS = 5000


def outline(value, sample: int, package: "str | None", root: str) -> str:
    """Returns a text for what is known of a value of a `package` in the directory `root`, with only the first `sample` parts of each list. Without
    `package` it leaves out objects of the user's classes."""
    import heapq

    room, inside = iter(range(PARTS)), set()

    def is_own(kind: type) -> bool:
        home = sys.modules.get(kind.__module__)
        top = kind.__module__.partition(".")[0]  # On a worker, filch lies beside the user's modules.
        return top == package or top != "filch" and bool(getattr(home, "__file__", None)) and root_of(home) == root

    def text(one) -> str:
        kind, _ = type(one), next(room)
        is_array = kind.__module__ == "numpy" and hasattr(one, "flat")  # Or one of its numbers.
        if kind is str or kind.__module__.startswith("pathlib"):
            return str(one)[: 20 * sample + 5000]
        if kind in (bytes, int, float, bool, type(None)) or kind.__module__ in SHOWN or kind.__name__ in ("Timestamp", "datetime64"):
            return repr(one[: 20 * sample + 5000] if kind is bytes else one)
        if kind is list or issubclass(kind, tuple):
            return "%d[%s]" % (len(one), ",".join([text(part) for part in one[:sample]]))
        if kind in (set, frozenset, dict) or kind.__name__ in ("OrderedDict", "defaultdict", "frozendict"):
            keys = one
            if len(one) > 8 * sample:  # Their order may be another one in each process.
                keys = [key for plain in (str, int) for key in heapq.nsmallest(8, (key for key in one if type(key) is plain))]
            parts = keys if kind in (set, frozenset) else one.items() if keys is one else ((key, one[key]) for key in keys)
            return "%d{%s}" % (len(one), ",".join(sorted([text(part) for part in parts])))
        if hasattr(kind, "__dataclass_fields__"):
            return text([getattr(one, field, None) for field in kind.__dataclass_fields__])
        if issubclass(kind, enum.Enum):
            return str(one._name_)
        if is_array:  # It takes as long as many parts.
            for _ in range(min(one.size, 200) // 10):
                next(room)
        if is_array and one.dtype.kind == "f":  # Their last digits may differ with the processor.
            first = one.flat[:200].tolist()
            most = max([abs(number) for number in first if 0 < abs(number) < 1e308], default=1)
            digits = 9 if one.dtype.itemsize >= 8 else 4
            return repr((one.shape, "%.*e" % (digits, most), [round(float(number / most), digits) + 0.0 for number in first]))
        if is_array and one.dtype.kind in "biuU":
            return repr((one.shape, one.flat[:200].tolist()))
        if kind.__name__ == "ndarray":
            return repr(one.shape) + text(one.flat[:200].tolist() if one.dtype.kind == "O" else None)
        if kind.__name__ in ("DataFrame", "Series") and kind.__module__.startswith(("pandas", "polars")):
            labels = [[*map(str, getattr(one, name, ())[:20])] for name in ("columns", "index") if hasattr(kind, name)]
            return repr((one.shape, labels)) + text(one.head(20).to_numpy() if "numpy" in sys.modules else None)
        if kind.__name__ in ("Tensor", "Parameter") and kind.__module__.startswith("torch") and one.is_cpu:
            return repr(one.shape) + text([round(number, 4) for number in one.detach()[(0,) * (one.dim() - 1)].reshape(-1)[:8].tolist()])
        if hasattr(kind, "__pydantic_fields_set__") or kind.__name__.endswith(("Namespace", "SecretStr")):
            return text(vars(one))
        if any((base.__module__, base.__name__) == ("torch.nn.modules.module", "Module") for base in kind.__mro__):
            return text([vars(one).get(name) for name in ("_parameters", "_modules")])
        if one is value and issubclass(kind, type) and package and is_own(one):  # Settings, as in `class Config:`. Whole numbers may be counters.
            is_shown = lambda part: type(part) in (str, float) or type(part).__module__.partition("._")[0] in ("pathlib", *SHOWN)
            shown = {name: part for name, part in vars(one).items() if name[:1] != "_" and is_shown(part)}
            return text(shown) if shown else "?"
        if package and is_own(kind) and kind.__dictoffset__ and not issubclass(kind, type) and id(one) not in inside:
            inside.add(id(one))
            # Single numbers and texts are often meant to be those of each process, such as its id or a time.
            found = text({name: part for name, part in object.__getattribute__(one, "__dict__").items() if not issubclass(type(part), (int, float, str))})
            inside.remove(id(one))
            return found
        return "?"

    return text(value)


def replace(place: str, name: str, version: int, value, packed=None) -> None:
    """Sets a variable of an imported module, unless it is here in this version. Version 0 is what the import has made."""
    key, module = (place, name), sys.modules.get(place)
    # Before a function has named it, no cache follows from it. One that an initializer has filled stays.
    is_used = key in named
    named.add(key)
    if not version and key not in replaced:
        return
    known, _, first = replaced.pop(key, None) or (0, None, getattr(module, name, MISSING))
    if version:
        replaced[key] = version, packed, first
        if early.get(key, [None])[0] == version:
            value = early.pop(key)[1]
    if known != version:
        if version or first is not MISSING:
            setattr(module, name, value if version else first)
        else:
            getattr(module, "__dict__", {}).pop(name, None)
        if is_used:
            forget()


def attribute(place: str, name: str, version: int, value):
    """Returns the value of a variable that an imported module has, too: if that is here, the module's own object. `version`: 0 if the program has not
    changed it."""
    module = sys.modules.get(place)
    if module is None:
        if place not in getattr(sys.modules.get("filch_again"), "past", ()):  # Only the user's modules have versions.
            return value
        if early.get((place, name), [None])[0] != version:
            early[place, name] = version, value, None if version else digest(value)
        return early[place, name][1]
    replace(place, name, version, value)
    return getattr(module, name, value)


def plain_attributes(value, root: str) -> dict:
    """Returns the public attributes of an object that are numbers or texts, except paths in `root` and what properties have cached."""
    cached = {name for base in type(value).__mro__ for name, one in vars(base).items() if type(one) is functools.cached_property}
    own = {} if issubclass(type(value), dict) else entries(value)
    plain = {name: one for name, one in own.items() if type(one) in (type(None), bool, int, float, str) and name not in cached}
    return {name: one for name, one in plain.items() if one == one and root not in str(one) and not str(name).startswith("_")}


def of_imports(place: str, name: str, value, there: dict):
    """Returns the value for a variable that had changed before another module imported it, and says if the imports here have made other `plain_attributes` of it."""
    own = entries(replaced[place, name][2] if (place, name) in replaced else getattr(sys.modules.get(place), name, value))
    if others := [".".join([place, name, key]) for key, one in there.items() if type(own.get(key)) is not type(one) or own.get(key) != one]:
        sys.modules["filch_worker"].notes.append(
            "workers have another value than this program for %s. Set it after the imports, or import the module that sets it in that of the function"
            % ", ".join(others[:10])
        )
    return value


def of_library(place: str, name: str, value):
    """Returns a list, dictionary or set that the program has imported from a library: the library's own one, unless that has another content."""
    here = getattr(sys.modules.get(place), name, value)
    try:
        return here if here == value else value
    except Exception:  # Such as arrays in it.
        return here


#: Caches that an initializer has used. It does not run again, so they stay.
prepared: list = []


def forget() -> None:
    """Empties the caches of the program's functions: what they return may follow from a variable that has changed."""
    for cache in caches():
        if cache not in prepared:
            cache.cache_clear()


def caches():
    """Yields the functions of the program that have a cache: those in its variables and classes, also below decorators and in short lists."""
    modules = [module for name, module in list(sys.modules.items()) if (file := getattr(module, "__file__", None)) and is_users(name, file)]
    modules += [module for own in programs.values() for module in own.values()]
    names = {module.__name__ for module in modules}
    level, seen = [value for module in modules for value in list(vars(module).values())], set()
    for _ in range(10):
        new = {id(value): value for value in level if id(value) not in seen}
        seen.update(new)
        yield from (value for value in new.values() if type(value) is functools._lru_cache_wrapper)  # `isinstance` would wake a lazy object.
        level = [part for value in new.values() for part in _around_cache(value, names)]


def _around_cache(value, modules: set) -> list:
    """Returns the parts of a value that may be or lead to a function with a cache. `modules`: the names of the program's."""
    kind = type(value)
    if kind is types.FunctionType:
        return [*vars(value).values(), *(cell.cell_contents for cell in value.__closure__ or () if cell != types.CellType())]
    if kind in (staticmethod, classmethod, types.MethodType, property, functools.partial):
        return [getattr(value, name, None) for name in ("__func__", "fget", "func")]
    if kind in (dict, list, tuple):
        return [*filter(callable, value.values() if kind is dict else value)] if len(value) <= 100 else []
    if issubclass(kind, type):
        return [*vars(value).values()] if vars(value).get("__module__") in modules else []
    owner = next((base for base in kind.__mro__ if "__dict__" in vars(base)), object) if callable(value) else object
    attributes = vars(owner).get("__dict__")  # That of a proxy would run its code.
    is_decorator = kind is functools._lru_cache_wrapper or owner.__module__ in modules and type(attributes) is types.GetSetDescriptorType
    return [*attributes.__get__(value).values()] if is_decorator else []


def restore_changed(imported: dict, modules: list) -> None:
    """Does what `restore` does for the variables that the program or a later call has changed, before a pickle is read. Its `modules` come first:
    their import has added to such variables in the program, too."""
    changed = {place: {name: one for name, one in variables.items() if one[0] or (place, name) in replaced} for place, variables in imported.items()}
    if any(changed.values()):
        for name in modules:
            sys.modules["filch_worker"].found(name)
        restore(changed)


#: Variables of modules that code in the arguments which are unpickled now may name.
of_arguments: dict = {}


def before_arguments(packed: bytes) -> None:
    """Gives the worker what the code in the arguments of a call needs. Some of it runs while they are unpickled, as `__setstate__` does."""
    global of_arguments
    of_arguments, modules, settings, environment, versions = pickle.loads(packed)
    sys.modules["filch_worker"].functions.add(settings, environment, versions)
    restore_changed(of_arguments, modules)


def numbered(number: int, seeds: dict) -> int:
    """Returns the number of a call whose arguments have code, once they have brought their modules."""
    if unchanged := {place: {name: one for name, one in variables.items() if not one[0]} for place, variables in of_arguments.items()}:
        restore(unchanged)
    found = sys.modules["filch_worker"].found
    drawing.extend([(sys.modules[name], seed) for name, seed in seeds.items() if found(name)])
    return number


#: Generators of random numbers that came with functions, by their number.
generators: dict = {}
#: Most of them that are kept.
GENERATORS = 256
#: Those that the function which runs uses, and modules that have one, with their numbers.
drawing: list = []
#: Modules that have a generator.
RANDOM = ("random", "numpy.random", "torch")
#: Generators and such modules that the initializer has seeded, by their `id`. They go on from there.
seeded: dict = {}
#: Attempts before the one that runs, if its function has retries.
earlier_attempts = 0
#: Number of the next call that a task makes. It follows from that of the call which runs, if that has one.
next_call = int.from_bytes(os.urandom(7), "little")
#: Spreads small numbers over 64 bits.
SPREAD = 0x9E3779B97F4A7C15


def generator(number: int, sent, homes=()):
    """Returns a generator of random numbers of the program: the one that is here, else the one that was sent. `homes`: the modules of libraries that
    have it, with its names there. Their functions may seed it, as `Faker.seed` does."""
    theirs = [getattr(sys.modules.get(place), name, None) for place, name in homes]
    sent = next((one for one in theirs if type(one) is type(sent)), sent)
    found = generators[number] = generators.pop(number, sent)
    if len(generators) > GENERATORS:
        del generators[next(iter(generators))]
    _set(drawing.append, (found, number))
    return found


def of_finalized(value, reduced=None) -> "tuple | None":
    """Reduces an object to one that is `inherited`, if its class has a `__del__` in Python and leaves it to pickle to copy it."""
    kind = type(value)
    if not isinstance(getattr(kind, "__del__", None), types.FunctionType) or kind in copyreg.dispatch_table:
        return None
    if any(base.__module__ not in ("builtins", "collections") and {"__reduce__", "__reduce_ex__"} & vars(base).keys() for base in kind.__mro__):
        return None
    make, args, *rest = reduced or value.__reduce_ex__(4)
    return (inherited, (make, args), *rest)


def inherited(make, args: tuple):
    """Returns a new object whose `__del__` never runs, as in a forked process: what that would remove belongs to the program."""
    one = make(*args)
    kind, own = type(one), vars(type(one)).get("__del__")
    try:
        from ctypes import PYFUNCTYPE, py_object, pythonapi
    except ImportError:
        _never_dropped.append(one)
        return one
    type.__setattr__(kind, "__del__", lambda _: None)
    try:
        PYFUNCTYPE(None, py_object)(("PyObject_CallFinalizer", pythonapi))(one)  # Python finalizes each object once (PEP 442).
    finally:
        type.__setattr__(kind, "__del__", own) if own else type.__delattr__(kind, "__del__")
    return one


#: Such objects in a Python without ctypes.
_never_dropped: list = []


def state(one):
    """Returns what has the state of a generator, or of a module that has one."""
    if isinstance(one, types.ModuleType):
        return next(getattr(one, name)() for name in ("getstate", "get_state", "initial_seed") if hasattr(one, name))
    # Pickle may not find a subclass by its name.
    return one.getstate() if hasattr(one, "getstate") and type(one).__module__ != "random" else one


def of_libraries() -> list:
    """Returns the generators of the module `random` that installed packages have in their variables."""
    kind = getattr(sys.modules.get("random"), "Random", None)
    modules = [vars(module) for module in list(sys.modules.values()) if type(module) is types.ModuleType]
    installed = [variables for variables in modules if STATE not in variables and not is_users(variables.get("__name__"), variables.get("__file__"))]
    return [one for variables in installed for one in list(variables.values()) if type(one) is kind]


def states(further: list) -> dict:
    """Returns all generators that have come, and further ones, with their pickled states, by their `id`."""
    return {id(one): (one, pickle.dumps(state(one))) for one in (*generators.values(), *further, *filter(None, map(sys.modules.get, RANDOM)))}


def draw(call: int) -> None:
    """Seeds all generators for one call of the program, by its number: no two calls draw the same, and each draws the same on any worker."""
    global next_call
    call = (call + earlier_attempts * SPREAD) % 2**64
    next_call = ((call + 1) * SPREAD >> 13) % 2**62
    for one, number in drawing:
        if id(one) in seeded:
            continue
        words = [number >> shift & 0xFFFFFFFF for shift in range(0, 128, 32)] + [call & 0xFFFFFFFF, call >> 32]
        if hasattr(one, "manual_seed"):  # PyTorch
            one.manual_seed((number ^ call * SPREAD) & 0x7FFFFFFFFFFFFFFF)
        elif type(one).__name__ == "Generator":
            import numpy

            one.bit_generator.__init__(numpy.random.SeedSequence(words))  # Its state would not change what `spawn` makes.
        elif type(one).__name__ == "RandomState" and type(one._bit_generator).__name__ != "MT19937":  # It has no `seed`.
            one.set_state(type(one._bit_generator)(words).state)
        elif hasattr(one, "RandomState") or type(one).__name__ == "RandomState":
            one.seed(words)
        else:
            one.seed(number << 64 | call)


def _after_fork(is_child: bool) -> None:
    """Lets the calls that forked processes of a task make have numbers of their own."""
    global next_call
    next_call = ((next_call + 1) * SPREAD >> 13) % 2**62 if is_child else next_call + 1


os.register_at_fork(after_in_parent=lambda: _after_fork(False), after_in_child=lambda: _after_fork(True))


def sharing(pickler, function, args: tuple) -> tuple:
    """Returns the arguments from which cloudpickle makes a function, with one empty cell for each cell of the program in the whole pickle."""
    return *args[:4], args[4] and tuple(pickler.globals_ref.setdefault(id(cell), types.CellType()) for cell in function.__closure__)


#: The functions that have a named cell, with its index in their closure, by its name. A cell cannot be referred to weakly.
holders: weakref.WeakValueDictionary = weakref.WeakValueDictionary()
#: Keeps those entries as long as one of the functions is there.
held: weakref.WeakKeyDictionary = weakref.WeakKeyDictionary()


def closure(names: dict, make, *args):
    """Returns the beginning of a function that shares cells with those of other pickles. `names`: those of these cells, by their index."""
    cells = list(args[4])
    found = {index: holders.setdefault(name, weakref.WeakKeyDictionary()) for index, name in names.items()}
    for index, others in found.items():
        cells[index] = next((other.__closure__[at] for other, at in others.items()), cells[index])
    function = make(*args[:4], tuple(cells))
    held[function] = found
    for index, others in found.items():
        others[function] = index
    return function


#: Functions that `kept` has found, until their state has arrived.
found_here: weakref.WeakSet = weakref.WeakSet()


def kept(variables: dict, name: str, version: int, code: types.CodeType, make, *args):
    """Returns the beginning of a function of the program, or the function itself if it is here in this version: pickle wants the one of that name."""
    function, _ = given.get((variables[STATE][0], name)) or (variables.get(name), None)
    if variables[STATE][1].get(name) != version or type(function) is not types.FunctionType or function.__code__ != code:
        return make(*args)
    found_here.add(function)
    return function


def settle(function, state: tuple) -> None:
    """Completes an unpickled function."""
    from cloudpickle import cloudpickle

    state, slots, versions = state
    values, slots["__globals__"] = slots["__globals__"], {}
    if function in found_here:
        found_here.remove(function)
    else:
        if function in held:  # A cell that is here keeps what functions have made of it.
            empty = types.CellType()
            slots["__closure__"] = [sent if cell == empty else empty for cell, sent in zip(function.__closure__, slots["__closure__"])]
        cloudpickle._function_setstate(function, (state, slots))
    if versions is None:  # It has the variables of an imported module.
        return _set(function.__globals__.update, {name: one for name, one in values.items() if isinstance(one, types.ModuleType)})
    names = {id(one): name for name, one in values.items() if type(one) not in (type(None), bool, int, float, str, bytes)}
    _set(take, function.__globals__, versions, values)

    def here(default, sent):  # One that is the object of such a variable in the program is so here, too.
        return function.__globals__[STATE][3].get(names.get(id(sent)), default)

    by_place, by_name = function.__defaults__, function.__kwdefaults__
    if by_place and len(by_place) == len(slots["__defaults__"] or ()):
        function.__defaults__ = tuple(map(here, by_place, slots["__defaults__"]))
    if by_name and slots["__kwdefaults__"]:
        function.__kwdefaults__ = {name: here(one, slots["__kwdefaults__"].get(name)) for name, one in by_name.items()}


#: Classes that `begun` has made and functions of results, as long as they lack their attributes.
unsettled: weakref.WeakSet = weakref.WeakSet()


def begun(make, *args):
    """Returns the beginning of a class, or the class itself if it is here. It has registered where the program made it, so it does not do so again."""
    from cloudpickle import cloudpickle

    known = cloudpickle._DYNAMIC_CLASS_TRACKER_BY_ID.get(args[-2])
    if known is not None:
        return known
    programs_own, bases = cloudpickle._DYNAMIC_CLASS_TRACKER_BY_CLASS, ()
    if make is cloudpickle._make_skeleton_class:
        bases, kind = args[2], args[0]
        if kind in programs_own:  # What its metaclass does has been done, too.
            foreign = next(one for one in kind.__mro__ if one not in programs_own)
            args = functools.partial(foreign.__new__, kind), *args[1:]
    own = [one for one in {one: 0 for base in types.resolve_bases(bases) for one in base.__mro__} if one in programs_own]
    hooks = [(one, vars(one)["__init_subclass__"]) for one in own if "__init_subclass__" in vars(one)]
    for one, _ in hooks:
        one.__init_subclass__ = classmethod(lambda cls, **_: None)
    try:
        made = make(*args)
        unsettled.add(made)
        return made
    finally:
        for one, hook in hooks:
            one.__init_subclass__ = hook


def of_enumeration(value) -> tuple | None:
    """Returns what cloudpickle would make of an enumeration that travels by value. Itself it fails at a member that is called `name` or `value`."""
    from cloudpickle import cloudpickle

    if not isinstance(value, enum.EnumMeta) or cloudpickle._should_pickle_by_reference(value):
        return None
    made = "_generate_next_value_", "_member_names_", "_member_map_", "_member_type_", "_value2member_map_"
    state = {key: one for key, one in cloudpickle._class_getstate(value)[0].items() if key not in made}, {}
    return cloudpickle._make_skeleton_enum, cloudpickle._enum_getnewargs(value), state, None, None, cloudpickle._class_setstate


def beginning(cls: type, reduced: tuple) -> tuple:
    """Returns what `begun` needs, from what cloudpickle makes of a class. That leaves out `__qualname__`, `__slots__`, and the aliases of an enumeration."""
    from cloudpickle import cloudpickle

    make, args = reduced[:2]
    if type(cls).__name__ == "_TypedDictMeta" and dict in args[2]:  # It adds that base itself, and refuses to be given it.
        args = *args[:2], (), *args[3:]
    if make is cloudpickle._make_skeleton_class and types.FunctionType not in map(type, args[2]):
        args[3]["__qualname__"] = cls.__qualname__
    # `typing.NamedTuple` is a function that sets them itself.
    if make is cloudpickle._make_skeleton_class and "__slots__" in vars(cls) and types.FunctionType not in map(type, args[2]):
        args[3]["__slots__"] = cls.__slots__
    if make is cloudpickle._make_skeleton_enum and cls.__members__:
        kind, members = cls._member_type_, cls.__members__
        args = *args[:3], {name: one._value_ for name, one in members.items()}, *args[4:]
        # Members of other types need their `__new__` and `__init__`.
        if not getattr(kind, "__slots__", ()) and (hasattr(kind, "__getnewargs__") or kind.__new__ is object.__new__):
            data = [getattr(kind, "__getnewargs__", lambda _: ())(one) for one in members.values()]
            return enumeration, *args[:-1], (kind, data)
        if kind.__module__ == "datetime":
            return enumeration, *args[:-1], (kind, [kind.__reduce__(one)[1] for one in members.values()])
    return make, *args


def enumeration(bases: tuple, name: str, qualname: str, values: dict, module: str, tracked: str, mixed: tuple) -> type:
    """Returns the beginning of an enumeration, without a call of its `__new__` and `__init__`: their arguments are not known any more. `mixed`: the
    type of the members, and for each the arguments for the `__new__` of that."""
    from cloudpickle import cloudpickle

    kind, left = mixed[0], zip(values.values(), mixed[1])

    def new(cls, *_):
        value, args = next(left)
        member = kind.__new__(cls, *args)
        vars(member)["_value_"] = value
        return member

    meta = type(bases[-1])
    body = meta.__prepare__(name, bases)
    numbers = {key: value if isinstance(value, int) else 0 for key, value in values.items()}  # Only a `Flag` looks at them.
    for key, value in dict(numbers, __module__=module, __qualname__=qualname, __new__=new, __init__=lambda *_: None).items():
        body[key] = value
    made = meta.__new__(meta, name, bases, body)
    for key in vars(made).keys() & {"__init__", "__new_member__", "_new_member_", "_use_args_"}:
        delattr(made, key)
    return cloudpickle._lookup_class_or_track(tracked, made)


#: Attributes that Python makes for the members of an enumeration.
OF_MEMBERS = frozenset(["_name_", "_value_", "__objclass__", "_sort_order_", "_inverted_"])


def attributes(cls: type, reduced: tuple) -> tuple:
    """Returns what `fill` needs, from what cloudpickle makes of a class. That sorts the attributes, and leaves out those that a base has, too, and
    all that the members of an enumeration have."""
    sent, keys, found = reduced[2][0], {key: key for key in reduced[2][0]}, {}
    members = cls.__members__ if isinstance(cls, enum.EnumMeta) else {}
    for key, value in list(vars(cls).items()):
        if key in sent and key not in members:
            found[keys[key]] = sent[key]  # Its copies of the names make the same bytes each time.
        elif key not in members and not key.endswith("_") and any(vars(base).get(key, found) is value for base in cls.__bases__):
            found[key] = value
    if vars(cls).get("__annotate_func__") and "__annotations_cache__" not in found:  # From Python 3.14 on. cloudpickle drops it.
        found["__annotations_cache__"] = annotations(cls)
    own = {name: {key: value for key, value in vars(one).items() if key not in OF_MEMBERS} for name, one in members.items()}
    # A `__new__` may give a member further values. A `Flag` notes there which ones were used so far.
    values = list(cls._value2member_map_.items()) if members and not issubclass(cls, enum.Flag) else []
    return found, own, [(value, one._name_) for value, one in values if one._name_ in members and value is not one._value_]


def annotations(code) -> dict:
    """Returns the annotations that a class or a function computes on demand. They are texts where they name something of the script, which
    may be unable to travel, and if they cannot be computed, as with a name under `TYPE_CHECKING`."""
    import annotationlib
    from contextlib import suppress

    class Probe(pickle.Pickler):
        # A name in quotes can travel. An unknown one has the variables in which it is sought.
        dispatch_table = {**copyreg.dispatch_table, annotationlib.ForwardRef: lambda name: (str, ("__main__" if name.__globals__ else "",))}

    found = {}
    with suppress(Exception):
        found = annotationlib.get_annotations(code, format=annotationlib.Format.STRING)
        for name, value in annotationlib.call_annotate_function(code.__annotate__, annotationlib.Format.FORWARDREF).items():
            with suppress(Exception):
                Probe(packed := io.BytesIO()).dump(value)
                if b"_main__" not in packed.getvalue():
                    found[name] = value
    return found


#: By their class: objects that were made before it had its `__setstate__`, each with its state.
postponed: weakref.WeakKeyDictionary = weakref.WeakKeyDictionary()


def fill(cls: type, state: tuple) -> None:
    """Sets the attributes of a class, and those of the members of an enumeration."""
    from cloudpickle import cloudpickle

    found, members, values = state
    cloudpickle._class_setstate(cls, (found, {}))
    for name, own in members.items():
        vars(cls._member_map_[name]).update(own)
    if members and not issubclass(cls, enum.Flag):
        try:  # The class of the values may have got its `__hash__` since.
            cls._value2member_map_ = dict(list(cls._value2member_map_.items()))
        except Exception:
            pass
    for value, name in values:
        cls._value2member_map_[value] = cls._member_map_[name]
    for one, own in postponed.pop(cls, ()):
        for key in own:
            vars(one).pop(key, None)
        cls.__setstate__(one, own)


#: Values of which nothing matters but that they are the same, such as `MISSING = object()`, by program and number.
marks: dict = {}


def mark(program: str, number: int):
    """Returns such a value."""
    return marks.setdefault((program, number), object())


def mark_of_library(homes: list, *key):
    """Returns such a value that libraries have as these variables, each a module and a name; the `mark` of `key` if none has it here."""
    for place, name in sorted(homes, key=lambda home: home[0] not in sys.modules):
        try:
            __import__(place)
        except ImportError:
            continue
        if type(found := vars(sys.modules[place]).get(name)) is object:
            return found
    return mark(*key)


def sentinel_in(owner, name: str, kind: type):
    """Returns the object of this type that a module or a class of a library has; a new one if only that of the program has it."""
    found = vars(owner).get(name)
    return found if type(found) is kind else object.__new__(kind)


def constant(kind: type, base: type, content):
    """Returns a number, text or tuple of a subclass. Its own `__new__` comes first, for it may keep one object for each value."""
    try:
        if base.__getnewargs__(one := kind.__new__(kind, content)) == (content,):
            return one
    except Exception:
        pass
    return base.__new__(kind, content)


def settle_hooked(one, state) -> None:
    """Completes an object with the methods of its base class. `state`: its attributes, or the base, these, and its items, or keys and values in turn."""
    base, attributes, *items = state if type(state) is tuple else (object, state)
    if attributes:
        object.__getattribute__(one, "__dict__").update(attributes)
    if base is list:
        list.extend(one, items)
    else:
        for key, value in zip(items[::2], items[1::2]):
            base.__setitem__(one, key, value)


def only_one(value) -> tuple | None:
    """Returns the module of a value's class and a name, if that module has the value itself, as `dataclasses` has `MISSING`."""
    module = sys.modules.get(type(value).__module__)
    is_known = module and module.__name__ in ("dataclasses", "random", "numpy.random.mtrand")
    return next(((module, name) for name, one in vars(module).items() if one is value), None) if is_known else None


def settle_class(cls: type, state: tuple) -> None:
    """Completes an unpickled class that has a name in the program."""
    unsettled.discard(cls)
    _set(take_class, cls, *state)


#: A class that was sent before a fork is one class here, for several processes. For each class: the module of the process whose attributes it has now.
turns: "weakref.WeakKeyDictionary[type, weakref.ref]" = weakref.WeakKeyDictionary()
#: Key among the versions of a module, for its classes that another process has now: their attributes, those of their members, and their entry of `filled`.
ASIDE = ()


def turn_to(cls: type, module: types.ModuleType) -> None:
    """Gives a class the attributes that it had for a process, and so methods with the variables of that. For a new one, `refill` must follow."""
    last, turns[cls] = turns[cls]() if cls in turns else module, weakref.ref(module)
    if last is module or cls not in filled:
        return
    here, members = {**vars(cls)}, cls.__members__.values() if isinstance(cls, enum.EnumMeta) else ()
    if last:
        vars(last)[STATE][1].setdefault(ASIDE, {})[cls] = here, [{**vars(one)} for one in members], filled[cls]
    wanted, of_members, filled[cls] = vars(module)[STATE][1].get(ASIDE, {}).pop(cls, None) or (here, (), dict.fromkeys(filled[cls]))
    for key in here.keys() - wanted.keys():
        type.__delattr__(cls, key)
    for key, value in wanted.items():
        if key not in here or here[key] is not value:
            type.__setattr__(cls, key, value)
    for one, own in zip(members, of_members):
        vars(one).clear()
        vars(one).update(own)


def take_class(cls: type, state: tuple, variables: dict, name: str, version: int) -> None:
    """Gives a class its attributes, unless it is here in this version."""
    known, key = variables[STATE][1], (name,)
    turn_to(cls, variables[STATE][0])
    if known.get(key) != (version, cls):
        refill(cls, state)
        known[key] = version, cls
    if "." not in name:
        take(variables, {name: version}, {name: cls})


def settle_local(cls: type, state: tuple) -> None:
    """Completes an unpickled class that has no name in the program, and so no versions."""
    unsettled.discard(cls)
    _set(refill, cls, state)


#: For the attributes that classes have got last: their versions, and the `id` of their values, or `None` once a function has changed one.
filled: "weakref.WeakKeyDictionary[type, dict]" = weakref.WeakKeyDictionary()


def refill(cls: type, state: tuple) -> None:
    """Gives a class the attributes of one pickle in place of those of another. One that a function has changed stays until the program changes it, as
    a variable does. All others are set together, for they may have objects in common."""
    (found, *others), versions = state
    before, here, now = filled.get(cls, {}), vars(cls), {}
    for key in (before.keys() - found.keys()) & here.keys():
        if not key.startswith("__"):
            type.__delattr__(cls, key)
    for key, value in found.items():
        version, number = before.get(key) or (None, None)
        stays = version is not None and version == versions[key] and key in here and (number != id(here[key]) or differ(here[key], value))
        now[key] = versions[key], None if stays else id(value)
    fill(cls, ({key: value for key, value in found.items() if now[key][1] is not None}, *others))
    filled[cls] = now


def differ(one, other) -> bool:
    """Whether two values are known to have other data."""
    try:
        return one is not other and Frozen(one).data != Frozen(other).data
    except Exception:
        return True


#: Classes of results that this process did not have, with their addresses.
stand_ins: "weakref.WeakKeyDictionary[type, tuple]" = weakref.WeakKeyDictionary()


def address(code) -> "tuple | None":
    """Returns where a class or a function is in the program's main module: the name of its file, and its own. `None` if that leads to something else."""
    where = os.path.basename(getattr(sys.modules.get("__main__"), "__file__", None) or ""), code.__qualname__
    return where if code.__module__ in ("__main__", "__mp_main__") and at(*where) is code else stand_ins.get(code)


def at(file: str, name: str):
    """Returns what is at such an address in this process."""
    found = sys.modules.get("__main__")
    if os.path.basename(getattr(found, "__file__", None) or "") != file:
        return None
    for part in name.split("."):
        found = vars(found).get(part) if isinstance(found, (type, types.ModuleType)) else None
    return found.__func__ if type(found) in (staticmethod, classmethod) else found


def known_class(where: tuple, tracked: str) -> "type | None":
    """Returns a class of a result if it is here. If another run of the program has sent it, that is the one of its name, as with pickle."""
    from cloudpickle import cloudpickle

    known = cloudpickle._DYNAMIC_CLASS_TRACKER_BY_ID.get(tracked)
    if known is not None and known not in stand_ins:
        return known
    found = at(*where)
    return found if isinstance(found, type) and found.__module__.endswith("main__") else known


def returned_class(where: tuple, make, *args):
    """Returns such a class, or the beginning of its copy."""
    found = known_class(where, args[-2])
    if found is None:
        stand_ins[found := begun(make, *args)] = where
    return found


def returned_function(where: tuple, make, *args):
    """Returns the beginning of a function of a result: the program's own, if it has the same code. A worker may have it with old variables."""
    found = None if "filch_worker" in sys.modules else at(*where)
    if type(found) is not types.FunctionType or found.__code__ != args[0]:
        found = make(*args)
        unsettled.add(found)
    return found


def settle_returned_function(function, state: tuple) -> None:
    """Completes a function of a result, unless it is the program's own."""
    from cloudpickle import cloudpickle

    if function in unsettled:
        unsettled.remove(function)
        cloudpickle._function_setstate(function, state)


def settle_returned(cls: type, state: tuple) -> None:
    """Completes a class of a result, unless it was here before."""
    if cls in unsettled:
        unsettled.remove(cls)
        fill(cls, state)


def of_weak_set(value: weakref.WeakSet) -> tuple:
    """Reduces a `WeakSet` to one that keeps its members alive: what does so here may not travel."""
    return weakref.WeakSet, (members := list(value),), {"_members": members}


def is_read_only(value) -> bool:
    """Whether a value is an array of NumPy that cannot be changed. With protocol 5 its copy could not be changed either."""
    return type(value) is getattr(sys.modules.get("numpy"), "ndarray", None) and not value.flags.writeable


def refuse_read_only(buffer: pickle.PickleBuffer) -> bool:
    """A `buffer_callback` that leaves such arrays to the slower picklers, which use `writable`."""
    if is_read_only(memoryview(buffer).obj):
        raise pickle.PicklingError("a read-only array")
    return True


def writable(array) -> tuple:
    """Reduces such an array to one that can be changed."""
    return array.copy("A").__reduce_ex__(5)


@functools.lru_cache(maxsize=1)
def local() -> dict:
    """Returns the types of what each process has for itself, and what makes one: the variables of a function get a new one of these."""
    import random
    import threading

    locks = {type(make()): make for make in (threading.Lock, threading.RLock)}
    return {**locks, threading.local: threading.local, random.SystemRandom: random.SystemRandom}


#: The code of all functions with `functools.singledispatch`.
_DISPATCH = functools.singledispatch(len).__code__


def is_importable(value) -> bool:
    """Whether pickle finds a value by its name in a module other than the script."""
    from cloudpickle import cloudpickle

    return bool(cloudpickle._lookup_module_and_qualname(value)) and value.__module__ != "__mp_main__"


def of_wrapper(value) -> tuple | None:
    """Reduces a function of the program that has a cache, is dispatched, or has a decorator of wrapt. cloudpickle would look for the first by its name,
    fail at the second, and drop that decorator."""
    kind = type(value)
    if kind is not functools._lru_cache_wrapper and not is_of_wrapt(kind) and not (kind is types.FunctionType and value.__code__ is _DISPATCH):
        return None
    if is_importable(value):
        return None
    if is_of_wrapt(kind):
        return with_wrapt, parts_of_wrapt(value)
    if kind is types.FunctionType:
        return dispatching, (), (value.__wrapped__, dict(value.registry)), None, None, settle_dispatching
    options = value.cache_parameters()
    return cached, (options["maxsize"], options["typed"]), value.__wrapped__, None, None, settle_cached


def of_attribute_dict(value) -> tuple | None:
    """Reduces a dictionary with `self.__dict__ = self`, of which pickle would make two, unless its class has its own way."""
    kind = type(value)
    if not issubclass(kind, dict) or not kind.__dictoffset__ or vars(value) is not value or kind in copyreg.dispatch_table:
        return None
    if any(getattr(kind, name, None) is not getattr(dict, name, None) for name in ("__new__", "__reduce__", "__reduce_ex__", "__getstate__", "__setstate__")):
        return None
    if hasattr(kind, "__slots__") or any(isinstance(vars(base).get("__dict__"), property) for base in kind.__mro__):
        return None
    return attribute_dict, (kind,), dict(dict.items(value)), None, None, dict.update


def attribute_dict(kind: type) -> dict:
    """Returns such a dictionary, empty."""
    value = dict.__new__(kind)
    object.__setattr__(value, "__dict__", value)
    return value


def of_declaration(value) -> tuple | None:
    """Reduces what the program has named with `typing`, such as a `NewType`, which pickle would look for by its name, or a property of a subclass, which it refuses."""
    kind = type(value)
    if kind.__module__ in ("typing", "typing_extensions") and kind.__name__ in ("NewType", "ParamSpec", "TypeVarTuple", "TypeAliasType"):
        if is_importable(value):
            return None
        if kind.__name__ == "TypeAliasType" and lacks_name(value, "__value__"):
            return functools.partial(kind, type_params=value.__type_params__), (value.__name__, value.__name__)
        if (kind.__module__, kind.__name__) == ("typing", "TypeAliasType") and not value.__type_params__ and value.__name__.isidentifier():
            return new_alias, (value.__name__, scope := {"__name__": value.__module__}), (scope, value.__value__), None, None, settle_alias
        if kind.__name__ == "TypeAliasType":
            return functools.partial(kind, type_params=value.__type_params__), (value.__name__, value.__value__)
        if kind.__name__ != "NewType":
            return kind, (value.__name__,)
        key = next((key for key, one in list(new_types.items()) if one is value), (value.__name__, id(value)))
        new_types[key] = value
        return new_type, (kind, key), vars(value)
    if (kind.__module__, kind.__name__) == ("typing", "TypeVar") and (lacks_name(value, "__bound__") or lacks_name(value, "__constraints__")):
        return kind, (value.__name__,)
    if issubclass(kind, property) and kind.__dictoffset__ and kind.__reduce__ is object.__reduce__:
        return new_property, (kind, value.fget, value.fset, value.fdel), vars(value)
    if (kind.__module__, kind.__name__) == ("annotationlib", "ForwardRef"):  # It would bring all variables of its module.
        return kind, (value.__forward_arg__,)
    return of_ufunc(value) or of_sentinel(value) or of_lazy_import(value)


def lacks_name(declaration, part: str) -> bool:
    """Whether a part that is computed on demand names what only a type checker knows."""
    try:
        getattr(declaration, part)
    except (NameError, ImportError):
        return True
    return False


def new_alias(name: str, scope: dict):
    """Returns the beginning of a type alias, which may name itself. Only the statement makes one whose value comes later."""
    exec(f"type {name} = __value__", scope)
    return scope[name]


def settle_alias(alias, state: tuple) -> None:
    """Completes a type alias."""
    scope, value = state
    scope["__value__"] = value


def of_sentinel(value) -> tuple | None:
    """Reduces a `sentinel` of the script, which pickle would look for by its name."""
    if type(value) is SENTINEL and str(value.__module__).endswith("main__") and sentinel_of_script(value.__name__, repr(value)) is value:
        return sentinel_of_script, (value.__name__, repr(value))
    return None


def sentinel_of_script(name: str, text: str):
    """Returns the script's `sentinel` of this name. A process that lacks it gets the same new one each time."""
    found = functools.reduce(lambda owner, part: getattr(owner, part, None), name.split("."), sys.modules.get("__main__"))
    if type(found) is not SENTINEL:
        found = marks.setdefault(("__main__", name), SENTINEL(name, repr=text))
        found.__module__ = "__main__"
    return found


def of_lazy_import(value) -> tuple | None:
    """Reduces a lazy import to what it stands for."""
    return (list.pop, ([value.resolve()],)) if type(value) is LAZY_IMPORT else None


def of_ufunc(value) -> tuple | None:
    """Reduces a ufunc that names no module, as those of SciPy. Pickle would take the first module that has it, which may be the program."""
    if type(value) is not getattr(sys.modules.get("numpy"), "ufunc", None) or getattr(value, "__module__", None):
        return None
    for place, module in list(sys.modules.items()):
        if type(module) is types.ModuleType and not place.endswith("main__") and vars(module).get(value.__name__) is value and vars(module).get("__spec__"):
            return getattr, (module, value.__name__)
    return None


#: Each `NewType` that has travelled, by its name and its first `id`.
new_types: dict = {}


def new_type(kind: type, key: tuple):
    """Returns the same `NewType` for all pickles: it is equal only to itself."""
    return new_types.setdefault(key, object.__new__(kind))


def new_property(kind: type, *functions) -> property:
    """Returns a property of a subclass without calling that."""
    one = property.__new__(kind)
    property.__init__(one, *functions)
    return one


def is_of_wrapt(kind: type) -> bool:
    """Whether a type is that of the proxies which the decorators of wrapt make."""
    return kind.__name__ == "FunctionWrapper" and kind is getattr(sys.modules.get("wrapt"), "FunctionWrapper", None)


def parts_of_wrapt(proxy) -> tuple:
    """Returns what such a proxy is made of."""
    return proxy.__wrapped__, proxy._self_wrapper, proxy._self_enabled


def with_wrapt(*parts):
    """Returns a proxy of these parts."""
    import wrapt

    return wrapt.FunctionWrapper(*parts)


def dumps(value, protocol=None, buffer_callback=None, first=None) -> bytes:
    """Pickles a result for the caller. `first` is that of `filch_classes.Results`."""
    import filch_classes

    with io.BytesIO() as file:
        filch_classes.Results(file, protocol, buffer_callback, first).dump(value)
        return file.getvalue()


class Frozen:
    """A value as it is now: a pickle, and beside it the classes, functions and marks in it, which stay themselves. So do the `File`s among arguments."""

    #: What is beside the pickle that a thread reads.
    reading = _thread._local()

    def __init__(self, value, is_argument: bool = False):
        self.beside: list = []
        try:
            self.data = pickle.dumps(value, 5, buffer_callback=refuse_read_only)
            if b"_main__" not in self.data and not (is_argument and (b"filch" in self.data or b"object" in self.data)):
                return
        except Exception:
            pass
        with io.BytesIO() as file:
            self.beside = freeze(value, file, is_argument)
            self.data = file.getvalue()

    def has_files(self) -> bool:
        """Whether there may be a `File` in the value."""
        return b"filch._files" in self.data or any(str(getattr(one, "__module__", "")) == "filch._files" for one in self.beside)

    def thaw(self):
        """Returns a copy of the value."""
        return thaw(self.data, self.beside)

    def __reduce__(self):
        return (thaw, (self.data, self.beside)) if self.beside else (pickle.loads, (self.data,))


def freeze(value, file, is_argument: bool = False) -> list:
    """Writes the pickle of a `Frozen`, and returns what is beside it."""
    pickler = _freezer()(file, 5)
    pickler.beside, pickler.is_argument = [], is_argument
    pickler.dump(value)
    return pickler.beside


@functools.lru_cache(maxsize=1)
def _freezer() -> type:
    from cloudpickle import cloudpickle

    class Freezer(cloudpickle.Pickler):
        def reducer_override(self, obj):
            if is_read_only(obj):
                return writable(obj)
            if type(obj) is weakref.WeakSet:
                return of_weak_set(obj)
            stays = isinstance(obj, (type, types.FunctionType, types.ModuleType, functools._lru_cache_wrapper)) or type(obj) in (object, SENTINEL)
            if obj is beside or not (stays or self.is_argument and type(obj).__module__.startswith("filch.")):
                return of_ufunc(obj) or NotImplemented
            self.beside.append(obj)
            return beside, (len(self.beside) - 1,)

    return Freezer


def thaw(data: bytes, values: list):
    """Returns the value of a `Frozen`."""
    Frozen.reading.values = values
    return pickle.loads(data)


def beside(number: int):
    """Returns what is beside the pickle that `thaw` reads."""
    return Frozen.reading.values[number]


def cached(maxsize, typed):
    """Returns the beginning of a function with `functools.lru_cache`, which may call itself."""
    return functools.lru_cache(maxsize, typed)(functools.partial(apply))  # A function in between would count against the recursion limit.


def settle_cached(wrapper, function) -> None:
    """Completes a function with `functools.lru_cache`."""
    wrapper.__wrapped__.__setstate__((function, (), None, None))
    functools.update_wrapper(wrapper, function)


def dispatching():
    """Returns the beginning of a function with `functools.singledispatch`, which may call itself."""
    return functools.singledispatch(apply)


def settle_dispatching(wrapper, state: tuple) -> None:
    """Completes a function with `functools.singledispatch`."""
    function, registry = state
    for kind, one in registry.items():
        wrapper.register(kind, one)
    functools.update_wrapper(wrapper, function)


def result(number: int, *classes: type):
    """Returns the result of another call that an argument names. Its classes have brought along what their methods use."""
    import filch_results

    return filch_results.get(number)


def optional(packed: bytes):
    """Returns a pickled value, or `None` if this node lacks a module for it."""
    try:
        return pickle.loads(packed)
    except Exception:  # Such as an `OSError` for a library of a GPU.
        return None


def each_alone(items: list) -> tuple:
    """Makes the calls of a batch of joblib as if each had come alone, with an empty directory. Returns what `call_each` does."""

    def call(function, args, kwargs):
        return function(*args, **kwargs)

    worker, call.__qualname__ = sys.modules["filch_worker"], getattr(items[0][0], "__qualname__", "a function")
    return worker.call_each(call, [items, worker.RAISES, None], os.getcwd(), dumps, draw)


def apply(function, /, *args, **kwargs):
    """Calls a function that travels as an argument."""
    return function(*args, **kwargs)
