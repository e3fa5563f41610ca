"""Imports modules on a worker that the program has imported already. It travels beside the worker.

In the program such an import is past, and what the program or an initializer has set since counts. So here it does not undo settings, the
environment, the umask, the working directory or a seed; nor does it fail because the program has become strict since. If it finds other values in the modules that
it reads, or changes what the program has sent, the program is told.
"""

import contextlib
import gc
import itertools
import os
import re
import sys
import time
import types
import zipimport
from importlib.machinery import SourceFileLoader

import filch_main

#: Methods that read and set the state of the modules that have a generator.
STATES = {"random": ("getstate", "setstate"), "numpy.random": ("get_state", "set_state"), "torch": ("get_rng_state", "set_rng_state")}
#: Longest pickle, in bytes, of a variable of the program whose change by an import is told.
WATCHED = 1 << 16
#: The modules that the program has imported, each with what `_imports.past` says of it.
past: dict = {}
#: Those of them that were imported here.
done: set = set()
#: The variables of modules that the function which runs names, by module, and those that the initializer has brought.
of_call: dict = {}
of_initializer: set = set()
#: While one is being imported: what is to be put back.
around: "Surroundings | None" = None
#: The state in which imports that may seed have left `random`. Further imports go on from there, as in the program. Calls do not: each worker would
#: draw the same numbers, while a process that is forked gets others.
of_imports = None


def begin() -> None:
    """Sees to all imports of the user's modules from now on."""
    for loader in SourceFileLoader, zipimport.zipimporter:
        loader.exec_module = again(loader.exec_module)


def again(execute):
    """Wraps the method of a loader that runs a module."""

    def exec_module(loader, module) -> None:
        global around
        name = module.__name__
        if name == "multiprocessing.shared_memory":
            execute(loader, module)
            module.resource_tracker = OwnBlocks(module.resource_tracker)
            return
        if name not in past or name in done:
            return execute(loader, module)
        (may_seed, roots, read), is_outermost = past[name], around is None  # Modules that import each other count as one.
        mine = around = around or Surroundings()
        mine.may_seed |= may_seed
        mine.roots.update(roots)
        hidden = hide() if is_outermost else []
        sent = outlines(key for key, (_, packed, _) in list(filch_main.replaced.items()) if is_outermost and len(packed or b"") <= WATCHED)
        try:
            execute(loader, module)
            done.add(name)
            compare(name, read)
            if is_outermost:
                compare_named()
            tell_of_changes(name, sent)
        finally:
            for variables, key, value in hidden:
                variables[key] = value
            if is_outermost:
                around = None
                mine.put_back()
        unite(name, vars(module))

    # Python leaves the steps of an import out of tracebacks by the name of their file.
    exec_module.__code__ = exec_module.__code__.replace(co_filename="<frozen importlib._bootstrap_external>")
    return exec_module


def hide() -> list:
    """Takes back the variables that only other calls have brought, which may have been made later: an import finds what a new worker has.
    Returns each with its module's table and its value."""
    hidden = []
    for (place, name), (version, _, first) in () if sys.modules["filch_worker"].functions.initializer else list(filch_main.replaced.items()):
        variables = getattr(sys.modules.get(place), "__dict__", {})
        wanted = [one.get(place, {}).get(name, (0,))[0] for one in (of_call, filch_main.of_arguments)]
        if name in variables and version not in wanted and (place, name) not in of_initializer:
            hidden.append((variables, name, variables[name]))
            variables.pop(name) if first is filch_main.MISSING else variables.update({name: first})
    return hidden


class OwnBlocks:
    """Has the tracker of a worker look only after the blocks of shared memory that the worker has made: at its end it removes all that it knows."""

    def __init__(self, tracker) -> None:
        self.tracker, self.names = tracker, set()

    def register(self, name: str, kind: str) -> None:
        if sys._getframe(1).f_locals.get("create"):
            self.names.add(name)
            self.tracker.register(name, kind)

    def unregister(self, name: str, kind: str) -> None:
        if name in self.names:
            self.names.remove(name)
            self.tracker.unregister(name, kind)


def unite(place: str, home: dict) -> None:
    """Gives functions the objects of a module that has come in place of their copies in `filch_main.early`, with what they have changed in these.
    A copy stays if the import has made another value, or if more than variables have it. What the program has changed comes by `filch_main.replace`."""
    for name in [name for (module, name), (version, *_) in list(filch_main.early.items()) if module == place and not version and name in home]:
        _, copy, at_arrival = filch_main.early.pop((place, name))
        if copy is home[name]:
            continue
        tables = [one for one in gc.get_referrers(copy) if type(one) is dict and one.get(name) is copy]
        given = [key for key, (one, _) in filch_main.given.items() if one is copy]
        alone = object()  # What `getrefcount` itself adds depends on the version of Python.
        is_free = sys.getrefcount(copy) - sys.getrefcount(alone) == len(tables) + len(given)
        is_changed = filch_main.digest(copy) != at_arrival
        if is_free and (are_equal(copy, home[name]) or is_changed and assign(home[name], copy)):
            filch_main.named.add((place, name))
            filch_main.given.update({key: (home[name], filch_main.given[key][1]) for key in given})
            for table in tables:
                table[name] = home[name]
        elif is_changed:
            text = "a function has changed a copy of %s before its worker imported %s: write %s.%s in functions"
            sys.modules["filch_worker"].notes.append(text % (name, place, place, name))


def assign(own, copy) -> bool:
    """Gives a list, set, dictionary or namespace the content of its copy, and returns false for other values. Equal entries stay: other objects
    may have them."""
    kind = type(own)
    if kind is not type(copy):
        return False
    if kind.__name__.endswith("Namespace"):
        return assign(vars(own), vars(copy))
    if kind is list:
        own[:] = [old if are_equal(old, new) else new for old, new in zip(own, copy)] + copy[len(own) :]
    elif kind is set:
        own ^= own ^ copy
    elif kind is dict:
        for key in own.keys() - copy.keys():
            del own[key]
        own.update({key: new for key, new in copy.items() if key not in own or not are_equal(own[key], new)})
    return kind in (list, set, dict)


def are_equal(one, other) -> bool:
    """Whether two values are known to be equal. Their pickles may differ all the same, as those of sets do."""
    if type(one) in (str, int, float):  # A list may have millions.
        return type(one) is type(other) and one == other
    with contextlib.suppress(Exception):  # Such as arrays in them.
        if type(one) in (dict, list, set) or type(one).__name__.endswith("Namespace"):
            if one == other:
                return True
    with contextlib.suppress(Exception):
        return vars(filch_main.Frozen(one)) == vars(filch_main.Frozen(other))
    return False


def outlines(variables) -> dict:
    """Returns what tells whether variables of modules change, by module and name: their first plain values, and the functions among their entries."""
    found = {}
    for place, name in variables:
        with contextlib.suppress(Exception):
            value = vars(sys.modules[place])[name]
            parts = dict(itertools.islice(dict.items(filch_main.entries(value)), filch_main.PARTS))
            found[place, name] = filch_main.outline(parts or value, 50, None, ""), [part.__code__ for part in parts.values() if type(part) is types.FunctionType]
    return found


def tell_of_changes(module: str, before: dict) -> None:
    """Says which variables an import has changed that the program has sent. `before`: their `outlines`."""
    changed = [".".join(key) for key, now in outlines(before).items() if now != before[key]]
    if changed:
        sys.modules["filch_worker"].notes.append(
            "workers import %s after they have got %s from this program, and that import changes it once more. "
            "Import it in an initializer" % (module, ", ".join(changed[:10]))
        )


def compare_named() -> None:
    """Says which variables have other values than in the program, of those that a function has named before their modules were here."""
    for place in done & filch_main.uncompared.keys():
        module, named = sys.modules.get(place), filch_main.uncompared.pop(place)
        filch_main.tell_of_others([f"{place}.{name}" for name, there in named.items() if filch_main.differs(module, name, there)])


def compare(module: str, read: dict) -> None:
    """Says which variables of other modules an import has found with other values than in the program. `read`: their fingerprints there."""
    others = [".".join(way) for way, then in read.items() if filch_main.differs(sys.modules.get(way[0]), way[1], then, way[2:])]
    if others:
        sys.modules["filch_worker"].notes.append(
            "the import of %s finds another value of %s on workers than it did in this program, so default arguments and classes may differ there. "
            "Read it inside of the functions" % (module, ", ".join(others[:10]))
        )


def touched() -> dict:
    """Returns the settings of the libraries for numbers in which somebody has set anything."""
    worker, found = sys.modules["filch_worker"], {}
    for name in worker.UNTOUCHED.keys() & sys.modules.keys():
        with contextlib.suppress(AttributeError):  # It is being imported.
            found[name] = worker.SETTINGS[name][0](sys.modules[name])
    return {name: value for name, value in found.items() if not worker.is_untouched(name, value)}


class Surroundings:
    """What the program or an initializer has set for the whole process."""

    def __init__(self) -> None:
        worker = sys.modules["filch_worker"]
        given, drawing = worker.functions, {id(one) for one, _ in filch_main.drawing}.union(filch_main.seeded)
        self.directory, self.modules = None, worker.sought.MODULES
        with contextlib.suppress(OSError):  # A function may have removed it.
            self.directory = os.getcwd()
        self.umask = os.umask(given.umask)
        os.umask(self.umask)
        self.environment = {name: os.environ.get(name) for name in {*given.environment, *given.own}}
        chosen = [(sys.modules[name], *worker.SETTINGS[name]) for name in {*given.settings, *given.fixed} if name in sys.modules]
        self.settings = [(module, read, write, read(module)) for module, read, write in chosen]
        self.numbers = touched()
        seeded = [(sys.modules[name], *methods) for name, methods in STATES.items() if name in sys.modules]
        seeded = [one for one in seeded if given.initializer or id(one[0]) in drawing]
        self.states = [(getattr(module, write), getattr(module, read)()) for module, read, write in seeded]
        self.random = sys.modules["random"].getstate() if "random" in sys.modules else None
        if of_imports and self.random:
            sys.modules["random"].setstate(of_imports)
        #: Whether the generators are put back, too. Other threads may draw meanwhile, so not without need.
        self.may_seed = False
        #: The directories in which the program has these modules.
        self.roots: set = set()
        for module, *_ in chosen:
            if module.__name__ == "warnings":
                module.simplefilter("ignore")
            elif module.__name__ == "numpy":
                module.seterr(all="ignore")

    def is_copy(self, here: "str | None", there: "str | None") -> bool:
        """Whether a value has paths of the copies of modules, and the one of the program has the same ones of its own."""
        paths = re.findall(re.escape(self.modules) + r"(?:\.zip)?([^:]*)", here or "")
        return bool(paths) and all(any(root + path in (there or "") for root in self.roots) for path in paths)

    def put_back(self) -> None:
        """Makes all that what it was."""
        global of_imports
        if (self.may_seed or of_imports) and (random := sys.modules.get("random")):
            of_imports = random.getstate()
            random.setstate(self.random) if self.random else random.seed()
        for name, value in touched().items():  # The import has set it in the program, too: what that sends next counts, also a default.
            if value != self.numbers.get(name):
                sys.modules["filch_worker"].functions.settings.setdefault(name, value)
        if self.directory:
            with contextlib.suppress(OSError):
                os.chdir(self.directory)
        for name, value in self.environment.items():
            now = os.environ.get(name)
            if now != value and not self.is_copy(now, value):
                os.environ.pop(name) if value is None else os.environ.update({name: value})
        time.tzset()
        os.umask(self.umask)
        for module, read, write, value in self.settings:
            if read(module) != value:
                write(module, value)
        for write, state in self.states * self.may_seed:
            write(state)
