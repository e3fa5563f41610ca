"""Imports modules on a worker that the program has imported already. It travels beside the worker.

In the program such an import is past, and what the program or an initializer has set since counts. So here it does not undo settings, the
environment, the umask, the working directory or a seed; nor does it fail because the program has become strict since. If it finds other values in the modules that
it reads, the program is told.
"""

import contextlib
import os
import re
import sys
import time
import zipimport
from importlib.machinery import SourceFileLoader

import filch_main

#: Methods that read and set the state of the modules that have a generator.
STATES = {"random": ("getstate", "setstate"), "numpy.random": ("get_state", "set_state"), "torch": ("get_rng_state", "set_rng_state")}
#: The modules that the program has imported, each with what `_imports.past` says of it.
past: dict = {}
#: Those of them that were imported here.
done: set = set()
#: While one is being imported: what is to be put back.
around: "Surroundings | None" = None


def begin() -> None:
    """Sees to all imports of the user's modules from now on."""
    for loader in SourceFileLoader, zipimport.zipimporter:
        loader.exec_module = again(loader.exec_module)


def again(execute):
    """Wraps the method of a loader that runs a module."""

    def exec_module(loader, module) -> None:
        global around
        name = module.__name__
        if name not in past or name in done:
            return execute(loader, module)
        (may_seed, roots, read), is_outermost = past[name], around is None  # Modules that import each other count as one.
        mine = around = around or Surroundings()
        mine.may_seed |= may_seed
        mine.roots.update(roots)
        try:
            execute(loader, module)
        finally:
            if is_outermost:
                around = None
                mine.put_back()
        done.add(name)
        compare(name, read)

    # Python leaves the steps of an import out of tracebacks by the name of their file.
    exec_module.__code__ = exec_module.__code__.replace(co_filename="<frozen importlib._bootstrap_external>")
    return exec_module


def compare(module: str, read: dict) -> None:
    """Says which variables of other modules an import has found with other values than in the program. `read`: their fingerprints there."""
    others = [f"{place}.{name}" for (place, name), then in read.items() if filch_main.differs(sys.modules.get(place), name, then)]
    if others:
        sys.modules["filch_worker"].notes.append(
            "the import of %s finds another value of %s on workers than it did in this program, so default arguments and classes may differ there. "
            "Read it inside of the functions" % (module, ", ".join(others[:10]))
        )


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
        seeded = [(sys.modules[name], *methods) for name, methods in STATES.items() if name in sys.modules]
        seeded = [one for one in seeded if given.initializer or id(one[0]) in drawing]
        self.states = [(getattr(module, write), getattr(module, read)()) for module, read, write in seeded]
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
