"""The worker: a program that runs calls of Python functions. It travels to the nodes, and needs nothing there but Python.

Protocol: docs/workers.md. The function is in the file `function` of the call's directory. A call's data is a packed `(args, kwargs)`, or a
packed list with the arguments of `call_each`.

Packed is a pickle, or if it has large buffers, such as those of arrays: MAGIC, the number of buffers, the lengths of the pickle and of each
buffer (all little-endian, 8 bytes), the pickle, and each buffer at the next multiple of 64 bytes. In a file they are used where they are.

If the caller started this node for itself, long values do not go through the node: SHARED and the path of a file in memory stand for them.

Arguments can name results of other calls. Then the data begins with ASKED, the length of a list (4 bytes), and that list of these results as JSON;
the arguments follow, or are in a file.

The data of an `Executor`'s call then have GATED, the number of the call (8 bytes), the length of a text (1 byte), and that text, which names the gate
of the program: see `claim`. If the program has cancelled the call there, the result is WITHDRAWN.

Before a result there can be notes for the person who called: NOTED, the length of the text (4 bytes), and the text, in which zeros end each note.
"""

import errno
import faulthandler
import fcntl
import functools
import gc
import json
import linecache
import mmap
import os
import pickle
import struct
import sys
import time
import traceback
import types
import warnings
import weakref
from _signal import SIGTERM  # `signal` takes long to import.

#: Results longer than this go through a file.
LONG = 1 << 20
#: Buffers of this size are not copied into the pickle.
LARGE = 1 << 16
MAGIC = b"filchbuf"
SHARED = b"filchmem"
NOTED = b"filchsay"
ASKED = b"filchask"
GATED = b"filchmay"
WITHDRAWN = b"filchoff"
#: What a gate says of a call, once that is decided.
BEGUN, CANCELLED = b"b", b"c"
#: First bytes of what is packed, unless it is only a pickle.
MARKS = (MAGIC, SHARED, NOTED)
#: Types whose values any pickle takes as they are.
PLAIN = frozenset([type(None), bool, int, float, str, bytes])
#: Bytes that are written at a time.
PIECE = 1 << 20
#: Files that are in memory, with their paths. Each needs a file descriptor, so beyond MAX_MAPPED they are read.
mapped: "weakref.WeakKeyDictionary[mmap.mmap, str]" = weakref.WeakKeyDictionary()
MAX_MAPPED = 128
#: Files in memory up to this size are kept for the next value.
MAX_SPARE = 1 << 28
#: Whether another process may have inherited mapped files.
forked = False
#: The process that answers the node.
serving = os.getpid()
#: What the running function has left to do before its result may count.
before_result = None
#: Functions that are kept unpickled.
KEPT = 32
#: Bytes at the beginning of a call's arguments in which the names of packages are looked for.
SEARCHED = 64 * 1024
#: Bytes of earlier versions of one function that are kept. Each has its own copy of a variable that has changed.
OUTDATED = 1 << 25
#: The files of the function that runs, and what is known of its surroundings.
running = None
#: The `Functions` of this worker.
functions = None
#: The directory for files that must outlast the call, as long as a function or an initializer is unpickled.
lasting = None
#: The working directory that the initializer has chosen for all calls.
chosen = None
#: Whether the function that runs has the option `memory`, and the least pages that this worker has had since it has collected garbage.
is_limited, least_pages = False, 0
#: Bytes of growth from which on it does so again. That takes milliseconds, or a tenth of a second for millions of objects.
GROWTH = 1 << 23
#: How calls that travel together are made: each with copies of its arguments; an exception ends all, so that they are retried.
COPIES, RAISES = 1, 2
#: Seconds from which on calls should not have travelled together.
TOO_LONG = 10
#: Seconds in which a call cannot have written a file.
INSTANT = 3e-6
#: Time of a directory in which no call has made anything, in nanoseconds since 1970.
CLEARED = 10**18
#: On a worker, the directory for its temporary files.
TEMPORARY = os.environb.get(b"TMPDIR", b"")
#: What the loader of the system says of a library that must not run, and what to do about it.
NOT_MAPPED = "failed to map segment"
NOEXEC = "if the disk of that file is mounted with `noexec`, give the node another one: `filch up --data-dir`, or TMPDIR for a private node"
#: Variable in which a worker that has started anew finds the Python of its node.
NODE_PYTHON = "FILCH_NODE_PYTHON"
#: Variable with the `PATH` that the options of a task name.
TASK_PATH = "FILCH_TASK_PATH"
#: Variables of the environment that differ between calls, with their fields in a task.
OF_TASK = ("FILCH_JOB", "job"), ("FILCH_TASK", "task"), ("FILCH_ATTEMPT", "attempt")
#: Most bytes of the path of a socket.
MAX_ADDRESS = 107
#: Begins the traceback at the end of a call's log.
RAISED = "filch: an exception ended "
#: Ends the error of a call that other nodes should try.
MISSING = " (missing on this node)"
#: The message of a call that ends because of another one.
ARGUMENT_CANCELLED = "a call whose result this one needs was cancelled"
#: Longest text for a call, in characters.
LINE = 80
#: Types whose values have short texts, and modules with others.
NUMBERS = frozenset([type(None), bool, int, float])
BRIEF = frozenset(["datetime", "decimal", "fractions", "pathlib", "uuid"])
#: Types of which a text shows what is in them if that is not more than FEW values.
AROUND = {list: "[%s]", tuple: "(%s)", set: "{%s}", dict: "{%s}"}
FEW = 8
#: `F_GET_SEALS`, which Pythons that were built for old systems lack.
GET_SEALS = 1034
#: The module `filch_sought`, which notes what functions look for.
sought = None
#: What the person who calls should know. It goes back with the next result.
notes: list = []
#: Takes the notes of a result that is read. A worker passes them on, and the program prints them.
tell = notes.append
#: Names of the tasks of asyncio whose cancellation was told.
cancelled: set = set()
#: Real paths of the files that the running function has given to calls of its own.
passed: set = set()
#: Names in the directory of the running task that are not of its function.
inputs = ("filch-files",)
#: Results of other calls that the arguments name: values, or (job, first task, task after the last one).
asked: list = []


#: Directories of the packages that were installed for this worker, each with the variable of the environment that leads programs there.
installed: list = []


def add_packages(places: list, at: "int | None" = None) -> None:
    """Adds directories of packages to `sys.path`. Without `at` they come before all others, but behind the standard library: old packages bring
    modules such as `pathlib`."""
    import site

    if at is None:
        standard = os.path.dirname(os.__file__)
        at = 1 + max([n for n, place in enumerate(sys.path) if place in (standard, os.path.join(standard, "lib-dynload"))], default=0)
    known = len(sys.path)
    for place in places:
        site.addsitedir(place)
    sys.path[at:at] = found = sys.path[known:]
    del sys.path[known + len(found) :]


def look_here(boot: str, places: list, last: list, first: tuple = (), before: tuple = ()) -> bool:
    """Uses the packages of the calling program if it runs on this machine. Returns whether all of them are here."""
    with open("/proc/sys/kernel/random/boot_id") as file:
        if file.read() != boot:
            return False

    def is_new(place: str, number: int) -> bool:
        return place not in sys.path and os.access(place, os.R_OK | os.X_OK) and os.stat(place).st_ino == number

    at = None
    for place, number in places:  # In their order, also if this Python has some of them.
        if is_new(place, number):
            add_packages([place], at)
        if place in sys.path:
            at = sys.path.index(place) + 1
    add_packages([place for place, number in first if is_new(place, number)], 1)
    sys.path[1:1] = [place for place, number in before if is_new(place, number)]
    sys.path += [place for place, number in last if is_new(place, number)]
    return bool(places) and all(place in sys.path for place, _ in (*first, *places))


def become(python: str, prefix: str, libraries: "str | None") -> None:
    """Starts anew in the Python of the calling program, unless this is the same one, or that does not start here. Else functions would have the
    libraries and further packages of the node's Python. `prefix` is the real path of its environment, `libraries` its `LD_LIBRARY_PATH`."""
    if os.path.realpath(sys.prefix) == prefix or NODE_PYTHON in os.environ or not os.path.basename(python).startswith("python"):
        return
    check = "import os, sys; sys.exit(os.path.realpath(sys.prefix) != sys.argv[1] or sys.version_info[1] != %d)" % sys.version_info[1]
    quiet = [(os.POSIX_SPAWN_OPEN, number, os.devnull, os.O_RDWR, 0) for number in range(3)]
    env = {**({"LD_LIBRARY_PATH": libraries} if libraries else {}), **os.environ, NODE_PYTHON: sys.executable}
    try:
        if not os.waitpid(os.posix_spawn(python, [python, "-c", check, prefix], env, file_actions=quiet), 0)[1]:
            os.execve(python, [python, *sys.orig_argv[1:]], env)
    except OSError:
        pass


def start_with(python: str) -> None:
    """Lets the processes that functions start have the Python of the calling program, and the programs beside it."""
    directory, name = os.path.split(python)
    if name.startswith("python") and os.access(python, os.X_OK):  # That of uWSGI is no Python.
        sys.executable, path = python, os.environ.get("PATH", os.defpath)
        if directory not in path.split(os.pathsep):
            os.environ["PATH"] = directory + os.pathsep + path


#: Returns the most digits of a number that becomes a text. Before Python 3.10.7 there is no limit, which is 0.
most_digits = getattr(sys, "get_int_max_str_digits", int)


def _set_sys(module, value: tuple) -> None:
    module.setrecursionlimit(value[0])
    if value[1] != most_digits() and hasattr(module, "set_int_max_str_digits"):
        module.set_int_max_str_digits(value[1])


def _decimal(module) -> tuple:
    """Returns the context without the flags of past calculations, and how new threads round."""
    parts = module.getcontext().__reduce__()[1]
    return (*parts[:6], [], *parts[7:]), module.DefaultContext.prec, module.DefaultContext.rounding


def _set_decimal(module, value: tuple) -> None:
    context, module.DefaultContext.prec, module.DefaultContext.rounding = value
    module.setcontext(module.Context(*context))


def _numpy(module) -> tuple:
    return module.geterr(), module.get_printoptions()


def _set_numpy(module, value: tuple) -> None:
    module.seterr(**value[0])
    module.set_printoptions(**{name: one for name, one in value[1].items() if module.get_printoptions().get(name) != one})


def _is_inline(matplotlib) -> bool:
    """Returns whether figures are shown as in a notebook, where `show` closes them. The usual way to ask would choose a backend."""
    return "inline" in str(dict.get(matplotlib.rcParams, "backend"))


def _set_inline(matplotlib, is_inline: bool) -> None:
    """Lets `show` close the figures, or else the next call would draw into them. The backend of notebooks may be missing here."""
    name = "filch_inline"
    if "inline" not in os.environ.get("MPLBACKEND", "inline"):  # `env` has chosen another one.
        return
    if is_inline:
        from matplotlib.backends.backend_agg import FigureCanvasAgg

        backend = sys.modules.setdefault(name, types.ModuleType(name))
        vars(backend).update(FigureCanvas=FigureCanvasAgg, show=lambda *_, **__: sys.modules["matplotlib.pyplot"].close("all"))
        matplotlib.use("module://" + name)
    elif name in sys.modules:
        matplotlib.use("agg")


def _set_filters(module, value: list) -> None:
    filters = [sys.modules["filch_main"].optional(one) if type(one) is bytes else one for one in value]
    module.resetwarnings()
    module.filters[:] = filter(None, filters)


class Filter(tuple):
    """A filter of warnings. Packages add some when they are imported, and a node that lacks the package needs none of them. It
    arrives as bytes: its package must not be imported before the worker has the program's environment."""

    def __reduce__(self):
        from filch._pickler import dumps

        return bytes, (dumps(tuple(self)),)


def _locale(module) -> tuple:
    """Returns what matters to Python, but not the kinds of characters: those are of UTF-8."""
    read = module.setlocale
    return read(module.LC_COLLATE), read(module.LC_TIME), read(module.LC_NUMERIC), read(module.LC_MONETARY)


def _set_locale(module, value: tuple) -> None:
    for part, wanted in zip((module.LC_COLLATE, module.LC_TIME, module.LC_NUMERIC, module.LC_MONETARY), value):
        try:
            module.setlocale(part, wanted)
        except module.Error:
            notes.append("a node lacks the locale %r, which this program has set: what follows from it differs there" % wanted)


#: What programs set in a module for all that follows: how to read it, and how to set it.
SETTINGS = {
    "sys": (lambda sys: (sys.getrecursionlimit(), most_digits()), _set_sys),
    "warnings": (lambda warnings: [*map(Filter, warnings.filters)], _set_filters),
    "locale": (_locale, _set_locale),
    "decimal": (_decimal, _set_decimal),
    "mpmath": (lambda mpmath: mpmath.mp.prec, lambda mpmath, bits: setattr(mpmath.mp, "prec", bits)),
    "numpy": (_numpy, _set_numpy),
    "matplotlib": (_is_inline, _set_inline),
}
_PRINTING = {
    "edgeitems": 3, "threshold": 1000, "floatmode": "maxprec", "precision": 8, "suppress": False, "linewidth": 75, "nanstr": "nan", "infstr": "inf",
    "sign": "-", "legacy": False,
}
#: For the libraries for numbers: whether their settings are those after the import.
UNTOUCHED = {
    "decimal": lambda context, *default: (*context[:6], {trap.__name__ for trap in context[7]}, *default)
    == (28, "ROUND_HALF_EVEN", -999999, 999999, 1, 0, {"InvalidOperation", "DivisionByZero", "Overflow"}, 28, "ROUND_HALF_EVEN"),
    "numpy": lambda errors, printing: errors == {"divide": "warn", "over": "warn", "under": "ignore", "invalid": "warn"}
    and all(_PRINTING.get(name) == one for name, one in printing.items()),
    "mpmath": lambda bits: bits == 53,
}


def is_untouched(name: str, value) -> bool:
    """Whether a value of `SETTINGS` is that of a library for numbers in which nobody has set anything."""
    return name in UNTOUCHED and UNTOUCHED[name](*(value if type(value) is tuple else [value]))


#: The loggers of the program by their names, each with the handler that stands for the program's, if it has one.
loggers: dict = {}
#: The level that the root logger was given last. What a function has made of it since stays: a second `basicConfig` would do nothing.
root_level = None
#: The loggers that the initializer has disabled or enabled. They stay so.
switched_loggers: set = set()


def set_logger(name: str, level: int, writes: bool, disabled: "bool | None" = None) -> None:
    """Gives a logger the level that it has in the program, and disables it if it is so there. If it writes there, it writes to stderr here."""
    import logging

    global root_level
    if not name:
        if level == root_level:
            return
        root_level = level
    logger = logging.getLogger(name)
    logger.setLevel(level)
    if disabled is not None and name not in switched_loggers:
        logger.disabled = disabled
    loggers.setdefault(name)
    above = logger
    while above and all(isinstance(one, logging.NullHandler) for one in above.handlers):
        above = above.propagate and above.parent
    if writes and not above:
        loggers[name] = logging.StreamHandler()
        logger.addHandler(loggers[name])


def log_without_handlers(wanted: list) -> None:
    """Does what `set_logger` does, but so that `if not log.handlers:` still adds the real handler. A logger writes to stderr until then."""
    for name, level, _, disabled in wanted:
        set_logger(name, level, False, disabled)
    logging = sys.modules.get("logging")
    if (writers := [logging.Filter(name) for name, _, writes, _ in wanted if writes]) and logging.lastResort:
        logging.lastResort.setLevel(logging.NOTSET)
        logging.lastResort.addFilter(lambda line: line.levelno >= logging.WARNING or any(one.filter(line) for one in writers))


def remove_handlers() -> None:
    """Takes those handlers away again, because a module that is imported next may add the real one."""
    for name, handler in loggers.items():
        sys.modules["logging"].getLogger(name).removeHandler(handler)
        loggers[name] = None


def log_to_stderr(level: int) -> None:
    """Sets logging up, as the program has. So a further `basicConfig` does nothing, as in a forked process; but that would have the program's files."""
    import logging

    configure = logging.basicConfig
    configure(level=level)
    own = [*logging.root.handlers]

    @functools.wraps(configure)
    def basicConfig(**options) -> None:
        configure(**options)
        files = [options.get("filename"), *(getattr(one, "baseFilename", None) for one in options.get("handlers") or ())]
        if own and logging.root.handlers == own and any(files):
            own.clear()
            notes.append("functions log to stderr, not into files: for that an initializer must give logging.basicConfig an absolute path, and force=True")

    logging.basicConfig = basicConfig


def found(module: str, failure: type = ImportError) -> bool:
    """Imports a module that a function names. If the node lacks it, the function will see."""
    if module in sys.modules:
        return sys.modules[module] is not None
    filters = [*warnings.filters]
    warnings.simplefilter("ignore")  # The program has had the warnings, perhaps before it made them errors.
    try:
        __import__(module)
        return True
    except failure:
        return False
    finally:
        _set_filters(warnings, filters)


def levels() -> dict:
    """Returns the levels of the loggers that have one, by their names."""
    root = getattr(sys.modules.get("logging"), "root", None)
    loggers = {"": root, **root.manager.loggerDict} if root else {}
    return {name: logger.level for name, logger in loggers.items() if getattr(logger, "level", 0)}


def disabled_loggers() -> set:
    """Returns the names of the loggers that are disabled."""
    root = getattr(sys.modules.get("logging"), "root", None)
    return {name for name, logger in root.manager.loggerDict.copy().items() if getattr(logger, "disabled", False)} if root else set()


class Functions:
    """Unpickled functions, the latest ones."""

    def __init__(self, home: str):
        self.home = home
        self.known = {}
        #: How the program starts processes, unless that is the usual way.
        self.start = None
        self.umask = self.argv = None
        self.last = None
        #: Variables of the caller's environment that were set here. The node sets these three for all who do not say.
        self.environment = {"LC_CTYPE": "", "TZ": "", "HOME": ""}
        #: Settings of the caller that were set here.
        self.settings = {}
        #: What they have replaced in libraries for numbers, for functions whose caller has set nothing there.
        self.usual = {}
        #: Whether the arguments of the last call have brought settings.
        self.added = None
        #: Names of those that the initializer has changed, which stay so.
        self.fixed = set()
        #: The same for variables of the environment, and those by which the node has given GPUs.
        self.own = set(os.environ.get("FILCH_GIVEN", "").split())
        #: The program's variables of the environment that it names. It may have set them to the same values.
        self.named = {}
        #: The levels that it has given loggers, with their names.
        self.levels = set()
        #: Versions of the caller's packages that are to be compared after the next call.
        self.versions = {}
        #: Those that were compared, with their names.
        self.compared = set()
        #: The versions of all its packages; those that are imported here in other ones; how many modules there were when that was found.
        self.packages, self.differing, self.modules = {}, {}, 0
        #: Options that the caller has set in libraries. They are compared after the first call that has the library.
        self.options = {}
        first = os.path.join(home, "initializer")
        #: The `PATH` of functions whose program sends none.
        self.path = os.environ.get("PATH", os.defpath)
        self.initializer = first if os.path.exists(first) else None

    def get(self, place: str):
        """Returns a function, with its surroundings and the variables that it uses as they were when it was called."""
        import filch_main

        if place != self.last:
            self.last = None  # One that cannot be unpickled has set some variables all the same.
            known = self.known.pop(place, None)
            if known is None:
                with open(os.path.join(place, "function"), "rb") as file:
                    head = pickle.load(file)
                    if os.path.exists(place + "/nested"):  # A task has called it, perhaps with other variables than the program would.
                        with open(place + "/nested") as variables:
                            head["env"] = json.load(variables)
                    for name, text in head["sources"].items():
                        linecache.cache[name] = len(text), None, text.splitlines(True), name
                    self.prepare(head)
                    remove_handlers()
                    for name in head["modules"]:  # Before the variables that are shared with them.
                        found(name)
                    for name in head["below"]:  # The function may prepare for such an import, as with `django.setup()`.
                        found(name, Exception)
                    for one in head["loggers"]:
                        set_logger(*one)
                    for one in self.levels:
                        set_logger(*one, False)
                    filch_main.drawing.clear()
                    filch_main.restore(head["imported"])
                    function, steps = filch_main.with_steps(self.load, file)
                    known = filch_main.as_prepared(function), head, steps, tuple(filch_main.drawing), file.tell()
                    self.drop_outdated(head["name"])
                    self.versions, self.options = head["versions"], {**head["options"]}
            else:
                self.prepare(known[1])
                filch_main.restore(known[1]["imported"])
                for step in known[2]:
                    step()
            head = known[1]
            self.known[place], self.last = known, place
            self.seeds = [(sys.modules[name], seed) for name, seed in head["seeds"].items() if found(name)]
            global running, is_limited
            running, is_limited = (place, head), os.path.exists(place + "/memory")
            if len(self.known) > KEPT:
                self.known.pop(next(iter(self.known)))
        elif self.added:
            self.set(running[1]["settings"])
        self.added = None
        function, _, _, drawing, _ = self.known[place]
        filch_main.drawing[:] = *drawing, *self.seeds
        return function

    def drop_outdated(self, name: str) -> None:
        """Forgets the earlier versions of a function, as far as they are large. The last one stays: it may have calls left."""
        size, same = 0, [place for place, known in self.known.items() if known[1]["name"] == name]
        for place in reversed(same[:-1]):
            size += self.known[place][4]
            if size > OUTDATED:
                del self.known[place]

    def for_many(self, load, source):
        """Unpickles what serves many calls, so its files must outlast the present one."""
        global lasting
        before, lasting = lasting, self.home
        try:
            return load(source)
        finally:
            lasting = before

    def load(self, file):
        """Unpickles a function."""
        try:
            return self.for_many(pickle.load, file)
        except Exception as error:
            if not isinstance(error, ImportError):
                add_note(
                    error,
                    "the function has not begun: a global variable, class or decorator that it uses cannot be unpickled. Make that in the function, "
                    "or move it into a module of its own and write `module.name`"
                )
            raise

    def add(self, settings: dict, environment: dict, versions: dict) -> None:
        """Adds what code in the arguments of a call needs to the surroundings of its function."""
        self.set_environment(running[1], environment)
        self.set({**running[1]["settings"], **settings})
        self.added = settings, environment
        self.versions = {**self.versions, **dict(versions.items() - self.compared)}

    def add_passed(self, task: dict, data: bytes, lacking: str = "") -> None:
        """Adds the packages to `versions` that have another version here, if the arguments have their objects or a module of theirs is `lacking`."""
        if self.modules != len(sys.modules):
            self.modules = len(sys.modules)
            loaded = {name: version for name, version in self.packages.items() - self.compared if type(sys.modules.get(name)) is types.ModuleType}
            self.differing = {name: version for name, version in loaded.items() if vars(sys.modules[name]).get("__version__", version) != version}
        if self.differing:
            if path := task.get("file") or data and shared(data):
                try:
                    with open(path, "rb") as file:
                        data = file.read(SEARCHED)
                except OSError:
                    pass
            for name in list(self.differing):
                marks = name.encode() + b".", pickle.SHORT_BINUNICODE + bytes([len(name) % 256]) + name.encode()
                if name == lacking.partition(".")[0] or any(data.find(mark, 0, SEARCHED) >= 0 for mark in marks):
                    version = self.differing.pop(name)
                    self.versions = {**self.versions, **dict({(name, version)} - self.compared)}

    def compare(self) -> None:
        """Notes which packages that a function has used have another version here."""
        for name, version in self.versions.items():
            try:
                found = sys.modules[name].__version__
            except Exception:  # Some look it up in files that have not travelled.
                continue
            self.compared.add((name, version))
            if found != version:
                text = "%s has %s %s, this program %s: `Filch(environment=\"same\")` brings your versions along"
                notes.append(text % (os.environ.get("FILCH_NODE"), name, found, version))
        self.versions = {}

    def compare_options(self) -> None:
        """Notes which options of the caller the libraries here lack."""
        for library in [name for name in self.options if name in sys.modules]:
            wanted = self.options.pop(library)
            try:
                from filch import _options
            except Exception:  # The function may have changed `sys.path`. Its result counts all the same.
                return
            notes.extend(_options.notes(library, wanted))

    def prepare(self, head: dict) -> None:
        """Makes the surroundings those of the caller, and calls the initializer before anything else."""
        import filch_again
        import filch_main

        if head["packages"] != self.packages:
            self.packages, self.modules = head["packages"], 0
        filch_again.past, filch_again.of_call = head["past"], head["imported"]
        if sys.modules["__main__"].__spec__ is None:  # No function of the program itself has come so far.
            sys.modules["__main__"].__spec__ = filch_main.Started()
        if head["argv"] != self.argv:  # Else these two stay as the initializer has set them.
            self.argv = head["argv"]
            sys.argv = [*self.argv]
        if head["umask"] != self.umask:
            self.umask = head["umask"]
            os.umask(self.umask)
        if head["start"] != self.start:
            self.start = head["start"]
            __import__("multiprocessing").set_start_method(self.start, force=True)
        self.set_environment(head, {})
        self.set(head["settings"])
        if self.initializer:
            with open(self.initializer, "rb") as file:
                _, imported, modules, settings, self.named, may_seed = pickle.load(file)
                self.set_environment(head, {})
                self.set({**head["settings"], **settings})
                filch_main.restore_changed(imported, modules)
                first, args = self.load(file)
                filch_main.restore(imported)  # Now its modules are there, for the variables that the program has not changed.
            before = {name: read(sys.modules[name]) for name, (read, _) in SETTINGS.items() if name in sys.modules}
            further = filch_main.of_libraries() if may_seed else []
            states = filch_main.states(further) if may_seed else None
            directory, self.first = os.getcwd(), first  # Its cells last as long as it does.
            caches, variables = {cache: cache.cache_info()[:2] for cache in filch_main.caches()}, dict(os.environ)
            filch_main.note_given()
            log_without_handlers(head["loggers"])
            references, logged_before, there, disabled = filch_main.references(), levels(), written(directory), disabled_loggers()
            finished(first, args, {})
            switched_loggers.update(disabled ^ disabled_loggers())
            tell_of_passing(directory, there)
            self.levels = levels().items() - {"": 30, **logged_before}.items()  # WARNING, if it is the first to import `logging`.
            filch_main.tell_of_copies(references)
            filch_main.tell_of_singletons()
            filch_main.note_made()
            self.own |= {name for name, _ in variables.items() ^ os.environ.items()}
            choose(directory)
            filch_main.prepared = [cache for cache in filch_main.caches() if cache.cache_info()[:2] != caches.get(cache, (0, 0))]
            if may_seed:
                filch_main.seeded = {key: now for key, now in filch_main.states(further).items() if states.get(key) != now}
            after = {name: SETTINGS[name][0](sys.modules[name]) for name in {*before, *UNTOUCHED} if name in sys.modules}
            self.fixed = {name for name, now in after.items() if (now != before[name] if name in before else not is_untouched(name, now))}
            filch_again.of_initializer = {*filch_main.replaced}
            self.initializer = None

    def set_environment(self, head: dict, further: dict) -> None:
        """Sets the variables of the environment that a function has, and further ones."""
        environment = {"PATH": self.path, **self.named, **further, **head["environment"], **head["env"]}
        for name, directory in installed:
            if directory not in environment.get(name, ""):
                environment[name] = os.pathsep.join(filter(None, [directory, environment.get(name)]))
        if environment != self.environment:
            for name in self.environment.keys() - environment.keys() - self.own:
                os.environ.pop(name, None)
            for name, value in environment.items():
                if self.environment.get(name) != value and name not in self.own and (name != "HOME" or os.path.isdir(value)):
                    os.environ[name] = value
            self.environment = environment
            zone = environment.get("TZ", "").removeprefix(":")
            if head["zone"] and "TZ" not in {*self.own, *head["env"]} and not os.path.exists("/usr/share/zoneinfo/" + zone):
                with open(os.path.join(self.home, ".zone-" + zone.encode().hex()), "wb") as file:  # The C library reads no name twice.
                    file.write(head["zone"])
                os.environ["TZ"] = file.name
            time.tzset()

    def set(self, settings: dict) -> None:
        """Sets what the caller has set in modules that its function uses."""
        for name, value in {**self.usual, **settings}.items():
            if self.settings.get(name) != value and name not in self.fixed:
                if found(name):
                    if name in UNTOUCHED and name not in self.usual:
                        self.usual[name] = SETTINGS[name][0](sys.modules[name])
                    # A program that has only imported the library does not undo what the import of another module has set here.
                    if name in self.settings or not is_untouched(name, value):
                        SETTINGS[name][1](sys.modules[name], value)
                self.settings[name] = value


def tell_of_passing(directory: str, before: list) -> None:
    """Notes what the initializer has written into the directory of the first call, so that the function is not said to have done it."""
    if names := {*written(directory)}.difference(before):
        text = "the initializer has written %r into the directory of one call, so later calls lack it: let it write below tempfile.mkdtemp(), or os.chdir() there first"
        notes.append(text % min(names))
        passed.update(os.path.join(os.path.realpath(directory), name) for name in names)


def choose(directory: str) -> None:
    """Notes where the initializer has gone from the directory of a call, and goes back there for the arguments."""
    global chosen
    now = os.getcwd()
    os.chdir(directory)
    if now.startswith(directory + os.sep):
        notes.append("the initializer has gone into the directory of a call, which does not last: give os.chdir() an absolute path outside of it")
    elif now != directory:
        chosen = now


def add_note(error: BaseException, text: str) -> None:
    """Adds a line to an exception, also to a frozen one and before Python 3.11."""
    error.__dict__["__notes__"] = [*(error.__dict__.get("__notes__") or ()), text]


def lacking_at_import(error: BaseException) -> "str | None":
    """Returns the module of the user in which the import of another one has missed a variable, although it has worked in the program."""
    if type(error) is ImportError:
        place = error.name
    elif type(error) is AttributeError and type(error.obj) is types.ModuleType:
        place = vars(error.obj).get("__name__")
    else:
        return None
    again, (*_, (frame, _)) = sys.modules["filch_again"], traceback.walk_tb(error.__traceback__)
    return place if place in again.done and frame.f_code.co_name == "<module>" and frame.f_globals.get("__name__") in again.past else None


def hinted(error: BaseException) -> BaseException:
    """Adds what to do to an error that functions have only on workers."""
    sought.given.clear()
    passed.clear()
    if isinstance(error, (FileNotFoundError, NotADirectoryError)) and isinstance(error.filename, str) and not (error.filename2 and os.path.lexists(error.filename)):
        hint = 'functions run in a directory of their own: to read "%s", pass it as a filch.File; to write it, return one'
        top, _, name = error.filename.removeprefix(sought.HOME + os.sep).partition(os.sep)
        if error.filename.startswith(sought.HOME + os.sep) and not top.startswith("."):
            name = name if top in ("modules", "modules.zip") else os.path.relpath(error.filename, sought.MODULES)
            hint = 'workers have copies of your modules, without "%s": to read it, pass it as a filch.File; to write it, return one'
        else:
            name = error.filename
            *_, (frame, _) = traceback.walk_tb(error.__traceback__)
            if os.sep not in name and frame.f_globals.get("__name__") == "subprocess" and frame.f_locals.get("cwd") != name:
                hint = 'this node has no program "%s" on its PATH: install it, or name its directory with env={"PATH": …}'
            elif os.path.isabs(name) and not name.startswith(sought.SLOT + os.sep):
                hint = 'this node has no "%s": if the machine of your program has it, pass it as a filch.File'
        add_note(error, hint % name)
        sought.paths.clear()
    if isinstance(error, (OSError, ImportError)) and NOT_MAPPED in text_of(error):
        add_note(error, NOEXEC)
    if isinstance(error, (AttributeError, pickle.UnpicklingError)) and "'__main__'" in str(error):
        add_note(
            error,
            "workers have only those classes and functions of your program that a function names: name this one in it, too. "
            "If it has a library's decorator, such as that of cachetools, move it into a module"
        )
    if isinstance(error, ImportError) and error.name == "__main__":
        add_note(error, "workers do not run your script, so a module cannot import from it: move that into a module")
    if place := lacking_at_import(error):
        add_note(error, f"workers import your modules anew, without what your program has set in {place} between its imports: give that a value in its file, and read it inside of the functions")
    if type(error).__name__ == "AppRegistryNotReady":
        add_note(error, "workers do not run manage.py: call `django.setup()` in the function, and import models there, after it")
    if isinstance(error, NameError) and getattr(error, "name", None) == "display":
        add_note(error, "only notebooks know this name by themselves: write `from IPython.display import display`")
    if isinstance(error, (OSError, ImportError)) and "cannot open shared object" in text_of(error):
        add_note(error, 'a node that somebody has started looks where its system does: env={"LD_LIBRARY_PATH": …} names further directories')
    functions.compare_options()
    for text in notes[-4:]:  # One of them may be the reason.
        add_note(error, text)
    for text in sought.paths and sought.missed(), sought.unset and sought.withheld():
        if text:
            add_note(error, "the function %s" % text)
    return error


def shown(value, deep=2) -> str:
    """Returns a text for an argument, in few steps however long that is. Of most types there is only the name."""
    kind = type(value)
    if kind in NUMBERS:
        return repr(value)
    if kind in (str, bytes):
        return repr(value) if len(value) <= LINE // 2 else repr(value[: LINE // 2]) + "…"
    if kind in AROUND and len(value) <= FEW and deep:
        parts = [shown(one, deep - 1) for one in value]
        if kind is dict:
            parts = ["%s: %s" % (key, shown(one, deep - 1)) for key, one in zip(parts, value.values())]
        return AROUND[kind] % ", ".join(parts)
    if kind.__module__.partition(".")[0] in BRIEF:
        return repr(value)
    if kind.__module__ == "filch._app" and hasattr(value, "call"):
        return value.call.partition("(")[0] + "(…)"
    if kind.__module__ == "filch._files":
        return "File(%r)" % value.name  # Its directory is another one on each side.
    if isinstance(value, (type, types.FunctionType)):
        return "<%s>" % value.__name__
    from numbers import Number

    return str(value) if isinstance(value, Number) else "<%s>" % kind.__name__


def called(function, args=(), kwargs={}) -> str:
    """Returns a call in a line, such as `train(0.1, seed=5)`. `function` may be the name of one."""
    try:
        if getattr(function, "__module__", None) == "filch_main" and args:
            function, *args = args  # Methods and the like travel with their arguments.
        name = function if isinstance(function, str) else getattr(function, "__qualname__", type(function).__name__)
        parts = [shown(value) for value in args[:LINE]] + ["%s=%s" % (key, shown(value)) for key, value in kwargs.items()]
        text = "%s(%s)" % (name.rpartition("<locals>.")[2], ", ".join(parts))
        return text if len(text) <= LINE else text[: LINE - 2] + "…)"
    except Exception:  # Such as a number that is too long for a text.
        return ""


def has_frames() -> bool:
    """Whether values may have tables that `_frames.py` pickles."""
    return "polars" in sys.modules or "pyarrow" in sys.modules


def pack(value, dumps) -> list:
    """Packs a value with `dumps` of pickle or cloudpickle. Returns the parts, of which all but the first are buffers of the value."""
    buffers, is_plain = [], dumps is pickle.dumps

    def keep(buffer):
        """Returns whether the buffer goes into the pickle."""
        if is_plain:
            sys.modules["filch_main"].refuse_read_only(buffer)
        try:
            raw = buffer.raw()
        except BufferError:
            return True
        return raw.nbytes < LARGE or buffers.append(raw)

    if is_plain and has_frames():
        from filch._frames import dumps
    return [dumps(value, protocol=5, buffer_callback=keep), *buffers]


def joined(parts: list):
    """Yields the bytes of a packed value."""
    head = b""
    if len(parts) > 1:
        head = MAGIC + struct.pack("<%dQ" % (len(parts) + 1), len(parts) - 1, *map(len, parts))
        yield head
    yield parts[0]
    at = len(head) + len(parts[0])
    for buffer in parts[1:]:
        yield bytes(-at % 64)
        yield buffer
        at += -at % 64 + len(buffer)


def write(parts: list, to, said: bytes = b"", is_sparse: bool = False) -> None:
    """Writes notes and a packed value into a file, which is given by its path or descriptor. The memory of an old file is used again. With
    `is_sparse` the file is emptied first, and long runs of zeros become holes."""
    hole = bytes(PIECE * is_sparse)
    with open(os.open(to, os.O_WRONLY | os.O_CREAT | os.O_TRUNC * is_sparse, 0o600) if isinstance(to, str) else to, "wb") as file:
        file.write(said)
        for piece in joined(parts):
            # The kernel slows down whoever writes much at once.
            for part in (memoryview(piece)[at : at + PIECE] for at in range(0, len(piece), PIECE)):
                file.seek(len(part), os.SEEK_CUR) if hole.startswith(part) else file.write(part)
                if type(source := getattr(part, "obj", None)) is mmap.mmap and memoryview(source).readonly:
                    try:
                        source.madvise(mmap.MADV_DONTNEED)  # A returned file would count as memory of its call.
                    except OSError:  # It is locked.
                        pass
        file.truncate()


def available() -> int:
    """Returns the bytes of memory that programs can still get."""
    with open("/proc/meminfo", "rb") as file:
        found = [line.split()[1] for line in file if line.startswith(b"MemAvailable:")]
    return int(found[0]) * 1024 if found else 0


def share(parts: list, directory: str, name: str):
    """Writes a packed value into a file in memory. Returns what stands for it, or `None` if it would take more than a quarter of what is
    free, or fill its file system beyond the half: other programs die of SIGBUS when `/dev/shm` is full."""
    path = os.path.join(directory, name)
    try:
        disk = os.statvfs(directory)
        size, free = sum(map(len, parts)), disk.f_bavail * disk.f_frsize
        if 4 * size > min(free, available()) or 2 * (free - size) < disk.f_blocks * disk.f_frsize:
            return None
        try:
            os.rename(spare(path), path)
        except FileNotFoundError:
            pass
        write(parts, path)
    except OSError:
        remove(path)
        return None
    return SHARED + os.fsencode(path)


def shared(packed):
    """Returns the path of the file in memory that holds the value, if there is one."""
    return os.fsdecode(bytes(packed[8:])) if packed[:8] == SHARED else None


def spare(path: str) -> str:
    """Returns the path of a file beside `path` that this process has retired."""
    return os.path.join(os.path.dirname(path), "spare-%d" % os.getpid())


def retire(path: str) -> None:
    """Keeps a file in memory that nobody uses any more, for the next long value: to get new memory takes as long as to write to it."""
    try:
        found = os.stat(path)
        if forked or found.st_size > MAX_SPARE or found.st_nlink > 1 or is_read(path):
            os.unlink(path)
        else:
            os.rename(path, spare(path))
    except OSError:
        pass


def is_read(path: str) -> bool:
    """Whether another value, of any process, still uses the memory of a file."""
    with open(path, "rb") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            return True
    return False


def after_fork() -> None:
    global forked
    forked = True


os.register_at_fork(after_in_parent=after_fork, after_in_child=after_fork)


def remove(path: str) -> None:
    """Removes a file, if it is there."""
    try:
        os.unlink(path)
    except OSError:
        pass


def unpack(packed):
    """Returns the value. Its arrays use the memory of `packed`, and can be changed."""
    if packed[:8] not in MARKS:
        return pickle.loads(packed)
    if packed[:8] == NOTED:
        return unpack(without_notes(packed if type(packed) is bytes else memoryview(packed)))
    if packed[:8] == SHARED:
        return read(shared(packed))
    view = memoryview(packed)
    if view.readonly:
        view = memoryview(bytearray(packed))
    (count,) = struct.unpack_from("<Q", view, 8)
    sizes = struct.unpack_from("<%dQ" % (count + 1), view, 16)
    at = 16 + 8 * len(sizes)
    data, buffers = view[at : at + sizes[0]], []
    at += sizes[0]
    for size in sizes[1:]:
        at += -at % 64
        buffers.append(view[at : at + size])
        at += size
    return pickle.loads(data, buffers=buffers)


def is_in_memory(file) -> bool:
    """Whether a file is on a tmpfs. Only those have seals."""
    try:
        return fcntl.fcntl(file, GET_SEALS) >= 0
    except OSError:
        return False


def copied(file, size: int):
    """Returns the bytes of an unbuffered file in memory of this process, of which its holes take none."""
    has_holes = size and file.seek(0, os.SEEK_HOLE) < size
    whole, at = mmap.mmap(-1, size, mmap.MAP_PRIVATE) if has_holes else bytearray(size), 0
    while at < size:
        try:
            at, end = (start := file.seek(at, os.SEEK_DATA)), file.seek(start, os.SEEK_HOLE)
        except OSError as error:
            if error.errno != errno.ENXIO:
                raise
            break  # Only zeros follow.
        file.seek(at)
        at += file.readinto(memoryview(whole)[at:end]) or size
    return whole


def is_much_mapped(file) -> bool:
    """Whether a file is better read than mapped. One that is mapped keeps its room when the node removes it, so a third of the room stays."""
    if not 0 < len(mapped) < MAX_MAPPED:
        return bool(mapped)
    disk = os.fstatvfs(file.fileno())
    return 0 < disk.f_blocks and sum(len(one() or b"") for one in mapped.keyrefs()) > 2 * disk.f_bavail * disk.f_frsize


def read(path: str, last: bool = False):
    """Returns the value that is packed in a file. Changes of its arrays stay in this process. `last`: the file retires when the value is not
    used any more."""
    with open(path, "rb") as file:
        size = os.fstat(file.fileno()).st_size
        # In a file system in memory, a mapped hole takes room when it is touched, and without any that is a SIGBUS.
        if is_much_mapped(file) or size and file.raw.seek(0, os.SEEK_HOLE) < size and is_in_memory(file):
            whole = copied(file.raw, size)
            if last:
                retire(path)
            return unpack(whole)
        if not last:
            try:  # For `is_read`. It lasts as long as the mapping.
                fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
            except OSError:
                pass
        whole = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_COPY)
    mapped[whole] = path
    if last:
        weakref.finalize(whole, retire, path).atexit = False
    return unpack(whole)


def pack_result(value, dumps) -> list:
    """Packs a result. What has a class of the caller's main program needs cloudpickle, which is slower."""
    if type(value) in PLAIN:
        return [pickle.dumps(value, 5)]
    try:
        parts = pack(value, pickle.dumps)
        if b"_main__" not in parts[0]:
            return parts
    except Exception:
        pass
    return sendable(lambda value: pack(value, dumps), value)


def sendable(packed, value):
    """Returns what `packed` makes of a result, or says why that cannot be sent back."""
    try:
        return packed(value)
    except Exception as error:
        hint = "; return a list" if isinstance(value, types.GeneratorType) else ""
        raise TypeError("the result cannot be sent back: %s%s" % (error, hint)) from error


class Reduced:
    """Pickles as what these parts make."""

    def __init__(self, *parts):
        self.parts = parts

    def __reduce__(self):
        return self.parts


class Remade:
    """Pickles an exception so that it is made again without its `__init__`, which may want other arguments than `args`."""

    def __init__(self, error: BaseException, keep=lambda value: value):
        self.error, self.keep = error, keep

    def __reduce__(self):
        error, kind = self.error, type(self.error)
        fields = {name: self.keep(value) for name, value in error.__dict__.items()}
        is_group = any(base.__name__ == "BaseExceptionGroup" for base in kind.__mro__)
        if kind.__name__ not in ("ExceptionGroup", "BaseExceptionGroup") and (is_group or types.FunctionType in (type(kind.__new__), type(kind.__setstate__))):
            return kind.__new__, (kind, *map(self.keep, error.__reduce__()[1])), fields  # The class knows best.
        if is_group:
            return kind.__new__, (kind, error.message, [Remade(one, self.keep) for one in error.exceptions]), fields
        for base in kind.__mro__:
            for name, slot in vars(base).items():  # Such as `errno`. The `obj` of an `AttributeError` may be anything.
                if type(slot) is types.MemberDescriptorType and getattr(kind, name) is slot and base not in (BaseException, AttributeError) and hasattr(error, name):
                    if getattr(error, name) is not None or base.__module__ != "builtins":
                        fields[name] = self.keep(getattr(error, name))
        args = tuple(map(self.keep, BaseException.__reduce__(error)[1]))
        if kind.args is BaseException.args:
            fields["args"] = args
        made = Reduced(kind.__new__, (kind, *args))
        steps = [Reduced(BaseException.__setattr__, (made, *field)) for field in fields.items()]  # It may be frozen.
        return tuple.__getitem__, ((made, steps), 0)


def text_of(value) -> str:
    """Returns the text of a value, also if its `__str__` fails."""
    try:
        return str(value)
    except Exception:
        return "<%s>" % type(value).__name__


def has_text(error: BaseException) -> bool:
    """Whether its `__str__` works."""
    return text_of(error) != "<%s>" % type(error).__name__


def described(error: BaseException, dumps, function, args=(), kwargs={}) -> tuple:
    """Returns the pickle of an exception, which the program may be unable to read, or `None`, and three texts: its traceback, the call, and the name of this node."""
    trace = error.__traceback__
    while trace and trace.tb_next and trace.tb_frame.f_globals is globals():
        trace = trace.tb_next  # The caller wants to see the function, not the worker.
    try:
        text = "".join(traceback.format_exception(type(error), error, trace))
        if sys.version_info < (3, 11):
            text += "\n".join(error.__dict__.get("__notes__", ()))
    except Exception:  # Python looks for advice, and may fail at that.
        text = "%s%s: %s\n" % ("".join(traceback.format_tb(trace)), type(error).__name__, text_of(error))
    texts = text, "" if function is None else called(function, args, kwargs), os.environ.get("FILCH_NODE", "")
    BaseException.with_traceback(error, None)  # A frozen dataclass takes no assignment.

    def plain(value, instead=text_of):
        """Returns a value, or its text if it cannot be pickled."""
        try:
            pickle.loads(dumps(value))
            return value
        except Exception:
            return instead(value)

    mute = None  # Its class counts for more than its text: `except` needs that.
    for form in (error, Remade(error), Remade(error, plain), Remade(error, lambda value: plain(value, lambda _: None))):
        try:
            copy = pickle.loads(packed := dumps(form))
            if has_text(copy) or not has_text(error):
                return packed, texts
            mute = mute or packed
        except Exception:
            pass
    return mute, texts


def logged(description: tuple) -> tuple:
    """Writes what `described` says into the log, for `filch logs`, and returns it."""
    trace, made, node = description[1]
    try:
        print("%s%s on %s\n%s" % (RAISED, made or "the call", node, trace), end="", file=sys.stderr)
    except Exception:  # The function has closed it.
        pass
    return description


def awaited(coroutine):
    """Runs a coroutine as `asyncio.run` does, and says what that cancels: a later call may wait for it."""
    import asyncio

    async def whole():
        value = await coroutine
        left = [task for task in asyncio.all_tasks() - {asyncio.current_task()} if not getattr(task, "cancelling", int)()]
        # One without a name closes a generator.
        for name in {getattr(task.get_coro(), "__qualname__", None) for task in left} - {None} - cancelled:
            cancelled.add(name)
            tell(f"{name}() was cancelled when {coroutine.__qualname__}() returned: each call has an event loop of its own, as with asyncio.run")
        return value

    # `asyncio.run` takes away the loop that plain functions get from `get_event_loop`.
    if sys.version_info >= (3, 14):  # Before, libraries ask the policy for the loop that runs.
        with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
            return runner.run(whole())
    state = getattr(getattr(asyncio.get_event_loop_policy(), "_local", None), "__dict__", {})
    before = dict(state)
    try:
        return asyncio.run(whole())
    finally:
        state.clear()
        state.update(before)


def pages() -> int:
    """Returns the pages of memory that this process has."""
    with open("/proc/self/statm", "rb") as file:
        return int(file.read().split()[1])


def collect() -> None:
    """Frees the cycles that earlier calls have left, if the worker has grown: they would count against the limit of the next one."""
    global least_pages
    least_pages = min(least_pages, now := pages())
    if (now - least_pages) * mmap.PAGESIZE > GROWTH:
        gc.collect()
        least_pages = pages()


def finished(function, args, kwargs):
    """Returns the result of a function, or of its coroutine. A process that it has forked ends here: it would answer, too."""
    if is_limited:
        collect()
    try:
        result = function(*args, **kwargs)
        if isinstance(result, types.CoroutineType):
            result = awaited(result)
    except BaseException as error:
        if os.getpid() != serving:
            end_child(error)
        raise
    if os.getpid() != serving:
        end_child(SystemExit())
    return result


def end_child(error: BaseException) -> None:
    """Ends this process as Python would, but leaves alone what belongs to the worker."""
    code = error.code if isinstance(error, SystemExit) else "".join(traceback.format_exception(error))
    try:
        if not isinstance(code, (int, type(None))):
            print(code, file=sys.stderr)
            code = 1
        sys.stdout.flush()
        sys.stderr.flush()
    finally:
        os._exit(code & 255 if isinstance(code, int) else 0)


def call(function, given, directory: str, dumps, draw):
    """Calls the function as the data says. That has a number if the function draws random numbers, which `draw` makes follow from it."""
    global inputs
    inputs = ("filch-files", ".data") if os.access(directory + "/.data", os.F_OK) else ("filch-files",)
    if chosen:
        os.chdir(chosen)
    if "PWD" not in functions.environment:  # Only for programs that it starts, such as make. The function itself may mean that of its program.
        os.putenv("PWD", chosen or directory)
    if isinstance(given, list):
        return call_each(function, given, directory, dumps, draw)
    args, kwargs, *number = given
    if number:
        draw(*number)
    return finished(function, args, kwargs)


def call_each(function, given: list, directory: str, dumps, draw) -> tuple:
    """Calls the function with each of some tuples of arguments, as if each call had come alone. Returns the results up to the first error, what
    `described` says of that, and the seconds that this took, or `None` if modules were imported meanwhile."""
    calls, how, number = given
    results, failure, modules, clock = [], None, len(sys.modules), time.perf_counter
    copies = how & COPIES and not all(map(is_fixed, {id(one): one for args in calls for one in args if type(one) not in PLAIN}.values()))
    last, spent, frozen = len(calls) - 1, 0.0, sys.modules["filch_main"].Frozen
    for index, args in enumerate(calls):
        if number is not None:
            draw(number + index)
        if copies and index < last:
            try:
                args = frozen(args, True).thaw()
            except Exception as error:
                add_note(error, "map() pickles the arguments of short calls a second time, so that each call has its own: chunksize=1 does without that")
                raise
        began = clock()
        try:
            value = finished(function, args, {})
            took = clock() - began
            if last and type(value) not in PLAIN and not is_fixed(value):  # The next call may change it, or its files.
                value = sendable(frozen, value)
        except BaseException as error:
            if how & RAISES:
                given[:] = args, {}  # For the message.
                raise
            if not index and is_missing(error):
                failure = error
            value, failure = None, failure or described(hinted(error), dumps, function, args)
            took = clock() - began
        spent += took
        if took > INSTANT and index < last:
            names = unseen(directory, clear(directory))
            if names and not notes and not failure and not (type(value) is frozen and value.has_files()):
                notes.append(removed(name_of(function, args), names))
        if not failure:
            results.append(value)
    if isinstance(failure, ImportError):  # There is no result to lose, and other machines may have the module.
        given[:] = calls[0], {}
        raise failure
    if failure:
        logged(failure)  # Last, because the program prints only what is before it.
    if how & COPIES and last and spent > TOO_LONG:
        notes.append("map() has sent long calls together, because its first ones were short: with chunksize=1 all slots share them")
    return results, *(failure or (None, None)), spent if len(sys.modules) == modules and not failure else None


def is_missing(error: BaseException) -> bool:
    """Whether an error says that this machine lacks a package: Python's own, or that of a library, which has no `name`."""
    return isinstance(error, ModuleNotFoundError) or isinstance(error, ImportError) and not error.name


def is_fixed(value) -> bool:
    """Whether a value is one of the usual ones that nothing changes inside."""
    if type(value) is functools.partial:
        return type(value.func) is types.FunctionType and is_fixed((*value.args, *value.keywords.values()))
    return type(value) is tuple and PLAIN.issuperset(map(type, value))


def clear(directory: str) -> list:
    """Makes the directory of a call ready for the next one. Returns what it has removed."""
    if chosen:
        os.chdir(chosen)
        return []
    if (here := os.stat(".")).st_mtime_ns == CLEARED and here.st_nlink:  # Then the last call is still there, and has made nothing.
        return []
    names = written(directory)
    os.chdir(directory)
    # Not by relative paths: a thread that a call has left may go to any other directory meanwhile.
    for name in names:
        import shutil

        shutil.rmtree(path := os.path.join(directory, name), ignore_errors=True)
        remove(path)
    os.utime(directory, ns=(CLEARED, CLEARED))
    return names


def name_of(function, args: tuple) -> str:
    """Returns the name of the user's function that runs when `function` is called with these arguments."""
    if getattr(function, "__module__", None) == "filch_main" and getattr(function, "__name__", None) == "apply" and args:
        function = args[0]
    if type(function).__name__ == "BatchedCalls" and function.items[0][0] is sys.modules["filch_main"].each_alone:
        function = function.items[0][1][0][0][0]
    while isinstance(function, functools.partial):
        function = function.func
    return str(getattr(function, "__qualname__", type(function).__name__))


def removed(name: str, names: list) -> str:
    """Says that nobody will see these files of a function."""
    text = "%s() has written %r into the directory of its call, which is removed now: return filch.File(%r) to get it"
    return text % (name, min(names), min(names))


def written(directory: str) -> list:
    """Returns what a function has made in the directory of its call. If it has removed that, makes it again."""
    try:
        return [name for name in os.listdir(directory) if name not in inputs]
    except FileNotFoundError:
        os.mkdir(directory, 0o700)
        return []


def unseen(directory: str, names: list) -> list:
    """Returns those of them of which the function has given nothing to a call."""
    if not passed:
        return names
    tops = {os.path.relpath(path, os.path.realpath(directory)).partition(os.sep)[0] for path in passed}
    passed.clear()
    return [name for name in names if name not in tops]


def look_around(directory: str, function, given, result: bytes) -> bool:
    """Notes if a function has written files that nobody will see, or looked for what has not travelled. Returns whether there is a note."""
    names, changed = unseen(directory, written(directory)), sought.given and sought.changed()
    temporary = TEMPORARY and result.find(TEMPORARY, 0, LARGE) >= 0 and "has returned a path in the temporary directory of its worker, which goes with that: return a filch.File"
    if (names or changed or temporary) and b"filch._files" in result:  # It returns some.
        names = changed = temporary = None
    if chosen:  # It has not looked in the directory of its call.
        sought.paths.clear()
    texts = temporary, changed, sought.paths and sought.missed(directory), sought.copies and sought.lost(), sought.unset and sought.withheld()
    if names or any(texts):
        name = name_of(function, given[0][0] if isinstance(given, list) else given[0])
        notes.extend([removed(name, names)] if names else [])
        notes.extend("%s() %s" % (name, text) for text in texts if text)
    return bool(notes)


def noted(is_logged: bool) -> bytes:
    """Returns the last notes as they stand before a result. Arrays behind them stay aligned. `is_logged`: they go into the log, too, for nobody may
    take that result. The program of an `Executor` takes each, and prints the log."""
    last = [notes.pop().encode(errors="replace") for _ in notes[:4]]
    if is_logged:
        try:
            os.write(2, b"".join(b"filch: %s\n" % one for one in last))
        except OSError:  # The function has closed it.
            pass
    text = b"\0".join(last)
    text += bytes(-(12 + len(text)) % 64)
    return NOTED + struct.pack("<I", len(text)) + text


def without_notes(packed):
    """Gives the notes before a result to `tell`, and returns the result."""
    end = 12 + int.from_bytes(packed[8:12], "little")
    for text in filter(None, bytes(packed[12:end]).decode(errors="replace").split("\0")):
        tell(text)
    return packed[end:]


def asking(places: list) -> bytes:
    """Returns the beginning of data that name results, by job and task, or hold their values."""
    runs: list = []
    for place in places:
        if isinstance(place, dict):
            runs.append(place)
            continue
        job, task = place
        if runs and isinstance(runs[-1], list) and runs[-1][0] == job and runs[-1][2] == task:
            runs[-1][2] += 1
        else:
            runs.append([job, task, task + 1])
    text = json.dumps(runs).encode()
    return ASKED + struct.pack("<I", len(text)) + text


def begin(data: bytes) -> bytes:
    """Notes which results the arguments name, and returns the rest of the data."""
    global asked
    end = 12 + int.from_bytes(data[8:12], "little")
    asked = json.loads(data[12:end])
    return data[end:]


def claim(gate: bytes, numbers, mark: bytes) -> list:
    """Decides whether calls begin or are cancelled, and returns those that have `mark`: who comes first wins. A gate is a file in the memory of the
    program, with one byte for each call, and is given by its path and its name. Who cannot reach it, as on another machine, always wins."""
    path, _, name = gate.partition(b" ")
    try:
        if name not in os.readlink(path):
            return numbers
        file = os.open(path, os.O_RDWR)
    except OSError:
        return numbers
    try:
        fcntl.flock(file, fcntl.LOCK_EX)
        won = [number for number in numbers if os.pread(file, 1, number) in (b"", b"\0", mark)]
        for number in won:
            os.pwrite(file, mark, number)
        return won
    finally:
        fcntl.flock(file, fcntl.LOCK_UN)  # A process that was forked meanwhile has the file, too.
        os.close(file)


def gated(gate: bytes, number: int) -> bytes:
    """Returns the beginning of the data of a call that must pass a gate."""
    return GATED + struct.pack("<QB", number, len(gate)) + gate


class Withdrawn(Exception):
    """The program has cancelled the call."""


def enter(data: bytes) -> bytes:
    """Passes the gate, and returns the rest of the data."""
    number, length = struct.unpack_from("<QB", data, 8)
    if not claim(data[17 : 17 + length], [number], BEGUN):
        raise Withdrawn
    return data[17 + length :]


def stdout_of_c():
    """Returns what flushes the buffer that `printf` of a library writes to, if this Python can reach it."""
    try:
        import ctypes

        libc = ctypes.CDLL(None, use_errno=True)
        stream = ctypes.c_void_p.in_dll(libc, "__stdoutp" if sys.platform == "darwin" else "stdout")
    except (ImportError, OSError, ValueError):
        return None

    def flush() -> None:
        if libc.fflush(stream):
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))

    return types.SimpleNamespace(flush=flush, fileno=lambda: 1)


def drop_unwritten(stream, error: Exception) -> bool:
    """Whether this error of a flush means that the log of a call had no room. Then empties the stream, or the rest would come with the next call."""
    try:
        if error.errno not in (errno.ENOSPC, errno.EDQUOT) or (number := stream.fileno()) not in (1, 2):
            return False
    except Exception:
        return False
    log = os.dup(number)
    with open(os.devnull, "wb") as nothing:
        os.dup2(nothing.fileno(), number)
    try:
        stream.flush()
    except Exception:  # It writes to another file, too.
        return False
    finally:
        os.dup2(log, number)
        os.close(log)
    return True


def serve(tasks, answers, functions, main, memory) -> None:
    # A slot waits from here to the next call, and code that is seldom used is slow: as little of it as possible.
    decode = json.JSONDecoder().scan_once
    function = given = None
    has_key = False
    dumps, draw = main.dumps, main.draw
    of_c = stdout_of_c()
    while True:
        line = tasks.readline()
        if not line:
            return
        task, _ = decode(line.decode(), 0)
        data = tasks.read(task.get("len", 0))
        if data[:8] == ASKED:
            data = begin(data)
        answer = {}
        try:
            if data[:8] == GATED:  # It is of an `Executor`, where one task may be many calls: they must not take it for their key.
                data = enter(data)
                for name, _ in OF_TASK if has_key else ():
                    os.environ.pop(name, None)
                has_key = False
            else:
                for name, field in OF_TASK:
                    os.environ[name] = str(task[field])
                has_key = True
            os.chdir(task["dir"])
            function = functions.get(task["call"])
            main.earlier_attempts = task["attempt"] - 1 if task["attempt"] > 1 and os.path.exists(task["call"] + "/retries") else 0
            given = read(task["file"]) if "file" in task else unpack(data)
            parts = pack_result(call(function, given, task["dir"], dumps, draw), dumps)
            functions.add_passed(task, data)
            if functions.versions:
                functions.compare()
            if functions.options:
                functions.compare_options()
            said = noted(is_logged=has_key) if look_around(task["dir"], function, given, parts[0]) else b""
            if len(parts) > 1 or len(said) + len(parts[0]) > LONG:
                # Only the program takes care of files in memory.
                short = memory and not os.path.exists(task["call"] + "/nested") and share(parts, memory, "%s-%d" % (task["job"], task["task"]))
                if not short:
                    write(parts, os.path.join(task["dir"], ".result"), said, is_sparse=True)
                    answer["file"] = ".result"
                parts = [said + short if short else b""]
            elif said:
                parts = [said + parts[0]]
        except Withdrawn:
            parts = [WITHDRAWN]
        except (KeyboardInterrupt, SystemExit) as error:
            parts = [dumps(logged(described(error, dumps, function, *(given or ())[:2])))]
            answer.update(ok=False, error=ascii(error)[:400])
        except BaseException as error:
            if type(error).__module__ == "filch_results":  # An earlier call has failed in this way.
                parts, kind = [error.packed], ""
                answer["later"] = error.may_come and given is None
            else:
                functions.add_passed(task, data, str(error.name) if isinstance(error, ImportError) else "")
                functions.compare()
                parts, kind = [dumps(logged(described(hinted(error), dumps, function, *(given or ())[:2])))], type(error).__name__ + ": "
            why = (kind + text_of(error))[:400].encode(errors="backslashreplace").decode()  # The node takes no surrogates.
            answer.update(ok=False, error=why + MISSING * is_missing(error))
        if "error" in answer and len(parts[0]) > LONG:  # A `UnicodeDecodeError` has all that was read.
            try:
                write(parts, os.path.join(task["dir"], ".result"))
                parts, answer["file"] = [b""], ".result"
            except OSError:
                pass
        if before_result:
            before_result()
        for stream in (sys.stdout, sys.stderr, sys.__stdout__, sys.__stderr__, of_c):
            try:
                stream.flush()
            except Exception as error:
                if drop_unwritten(stream, error) and "error" not in answer:
                    parts, answer = [dumps(described(error, dumps, function))], {"ok": False, "error": "what it has printed is lost: %s" % error}
        try:
            printed = b"[%d,%d]" % (os.lseek(1, 0, os.SEEK_END), os.lseek(2, 0, os.SEEK_END))  # Faster than `fstat`.
        except OSError:  # The function has closed one of them.
            printed = b"null"
        rest = json.dumps({"ok": True, **answer}).encode()[1:] if answer else b'"ok":true}'
        answers.write(b'{"task":%d,"printed":%s,"len":%d,%s\n%s' % (task["task"], printed, len(parts[0]), rest, parts[0]))
        answers.flush()
        # The next call may need the memory.
        function = given = parts = None
        lent = data and shared(data)
        if lent and task["attempt"] == 1 and "error" not in answer and lent not in mapped.values():
            retire(lent)


def connect(socket, path: str) -> None:
    """Connects a Unix socket to a path of any length."""
    if len(os.fsencode(path)) <= MAX_ADDRESS:
        return socket.connect(path)
    directory = os.open(os.path.dirname(path), os.O_PATH)
    try:
        socket.connect("/proc/self/fd/%d/%s" % (directory, os.path.basename(path)))
    finally:
        os.close(directory)


def shorten_sockets() -> None:
    """Gives `multiprocessing` a short way to the temporary directory, if the sockets of its managers and servers need one."""
    if len(TEMPORARY + b"/pymp-12345678/listener-12345678") > MAX_ADDRESS:
        short = "%s/fd/%d" % (os.path.realpath("/proc/self"), os.open(TEMPORARY, os.O_PATH))
        __import__("multiprocessing").current_process()._config["tempdir"] = short


def keep_last_words() -> None:
    """Sees to it that the log has each line at once, and the stack if the worker crashes or is ended."""
    sys.stdout.reconfigure(line_buffering=True)
    faulthandler.enable(all_threads=False)
    faulthandler.register(SIGTERM, all_threads=False, chain=True)
    # Pools end their processes in this way.
    os.register_at_fork(after_in_child=lambda: faulthandler.unregister(SIGTERM))


def main() -> None:
    home = sys.path[0] = os.getcwd()  # `python -c` would look for modules where a function runs.
    with open(os.path.join(home, "setup.json")) as file:
        setup = json.load(file)
    is_here = look_here(**setup["here"])
    if is_here:
        become(setup["python"], setup["prefix"], setup["libraries"])
    if TASK_PATH in os.environ:
        os.environ["PATH"] = os.environ.pop(TASK_PATH)
    node_python = os.environ.pop(NODE_PYTHON, sys.executable)
    answers = open(os.environ["FILCH_ANSWERS"], "wb")
    tasks = os.fdopen(os.dup(0), "rb")
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    shorten_sockets()
    if is_here:
        start_with(setup["python"])
    if setup["packages"] or setup["requirements"]:
        import filch_install

        try:
            filch_install.provide(setup, node_python, is_here)
        except filch_install.Away as away:
            filch_install.put_off(tasks, answers, *away.args)
    modules = os.path.join(home, "modules.zip")
    if setup["unpack"]:
        import zipfile

        with zipfile.ZipFile(modules) as archive:
            modules = os.path.join(home, "modules")
            archive.extractall(modules)
            for entry in archive.infolist():
                if entry.external_attr >> 16 & 0o100 and not entry.is_dir():
                    os.chmod(os.path.join(modules, entry.filename), 0o700)
    sys.path.insert(0, modules)
    import filch_again
    import filch_main
    import filch_sought

    global functions, sought
    sought, filch_sought.is_here = filch_sought, is_here
    if setup["log"] is not None:
        log_to_stderr(setup["log"])
    answers.write(b'{"worker":1,"ahead":true}\n')
    answers.flush()
    functions = Functions(home)
    sought.begin()
    filch_again.begin()
    keep_last_words()
    serve(tasks, answers, functions, filch_main, setup["memory"])
