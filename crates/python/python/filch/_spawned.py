"""The main module of processes that a function starts with "spawn" or "forkserver", on its worker. It has what the worker has of the program."""

import contextlib
import functools
import hashlib
import importlib.util
import io
import linecache
import os
import pickle
import sys
import threading
import time
import types
import zlib

import filch_main


def module() -> str:
    """Writes such a module, and returns its name."""
    data = write(pickle.dumps(bequest(), 5), ".data")  # Python would take long to compile it.
    seeds = {one.__name__: seed ^ filch_main.next_call for one, seed in filch_main.drawing if isinstance(one, types.ModuleType)}
    text = "import filch_spawned\nglobals().update(filch_spawned.inherit(%a, %a))\n" % (data, seeds)
    return os.path.basename(write(text.encode(), ".py"))[:-3]


def write(content: bytes, ending: str) -> str:
    """Writes a file for such processes, and returns its path."""
    path = os.path.join(os.path.dirname(__file__), "filch_started_" + hashlib.blake2b(content, digest_size=16).hexdigest() + ending)
    with open("%s.%d.%d" % (path, os.getpid(), threading.get_ident()), "wb") as file:
        file.write(content)
    os.replace(file.name, path)
    tidy(path, time.monotonic())
    return path


#: The files of `module`, with the time at which each was written last. The oldest one is first.
started: dict = {}


def tidy(path: str, now: float) -> None:
    """Notes a file of `module`, and removes earlier ones that their processes have read long ago: each may have all data of the program."""
    started.pop(path, None)
    started[path] = now
    for old in [old for old, at in list(started.items())[:-2] if now - at > 30]:
        started.pop(old, None)
        for name in old, importlib.util.cache_from_source(old):
            with contextlib.suppress(OSError):
                os.unlink(name)


def bequest() -> tuple:
    """Returns what such a process gets of the program: the variables that it has changed in its modules, its functions and classes, its settings,
    the levels of its loggers, and its lines for tracebacks."""
    found, changed, logging = {}, {}, sys.modules.get("logging")
    for name, value in list(vars(sys.modules["__main__"]).items()):
        if isinstance(value, (type, types.FunctionType, functools._lru_cache_wrapper, filch_main.SENTINEL or ())) and value.__module__ == "__main__":
            try:
                dumps(value)
                found[name] = value
            except Exception as error:  # Without it, a pool would start processes that end at once, for ever.
                found[name] = functools.partial(refuse, name, str(error))
    for place, name in filch_main.replaced:
        try:
            changed[place, name] = dumps(getattr(sys.modules[place], name))
        except Exception:
            pass  # It stays as the import makes it, as on a worker.
    worker = sys.modules.get("filch_worker")
    settings = worker.functions.settings if worker and worker.functions else {}
    level = logging.root.level if logging and logging.root.handlers else None
    loggers = [(name, int(logging.getLogger(name).level), bool(handler), logging.getLogger(name).disabled) for name, handler in sorted(worker.loggers.items())] if worker else []
    variables = vars(sys.modules["__main__"])
    anchor = types.FunctionType((lambda: None).__code__, variables)  # It shares its variables with the other functions there, too.
    lines = {name: entry for name, entry in list(linecache.cache.items()) if entry[1:2] == (None,)}
    return changed, [*found], dumps((found, anchor, imported(variables))), filch_main.dumps(settings), level, loggers, lines


def imported(variables: dict) -> dict:
    """Returns the modules of the user from which the program has variables, by their names. Another process takes these from its own modules."""
    homes = {}
    for place, name in [*sorted(filch_main.named), ("os", "environ")]:
        value = variables.get(name)
        if type(value) not in (type(None), bool, int, float, str, bytes) and not filch_main.generators_in(value):
            if getattr(sys.modules.get(place), "__dict__", {}).get(name) is value:
                homes[name] = place
    return homes


def inherit(path: str, seeds: dict) -> dict:
    """Gives this process what `bequest` has returned. Returns the variables of its main module."""
    import logging
    import multiprocessing

    import filch_worker

    with contextlib.suppress(AttributeError):  # A pool kills its processes, or keeps them, with what they have not flushed.
        sys.stdout.reconfigure(line_buffering=True)
    with open(path, "rb") as file:
        changed, names, found, settings, level, loggers, lines = pickle.load(file)
    linecache.cache.update(lines)
    if level is not None:
        logging.basicConfig(level=level)
    filch_worker.functions = filch_worker.Functions(os.path.dirname(__file__))
    filch_worker.functions.set(pickle.loads(settings))
    filch_main.restore({place: {name: (1, packed) for (at, name), packed in changed.items() if at == place} for place, _ in changed})
    try:
        variables, anchor, homes = loads(found)
        for name in homes.keys() & anchor.__globals__.keys():
            if (value := getattr(importlib.import_module(homes[name]), name, None)) is not None:
                anchor.__globals__[name] = value
    except Exception as error:  # A pool would start this process again for ever.
        variables = {name: functools.partial(refuse, name, "a global variable cannot be unpickled: %r" % error) for name in names}
    filch_worker.log_without_handlers(loggers)
    filch_main.drawing += [(importlib.import_module(name), seed) for name, seed in seeds.items() if name.partition(".")[0] in sys.modules]
    filch_main.draw(zlib.crc32(repr((multiprocessing.current_process().name, multiprocessing.current_process()._identity)).encode()))
    return {"__getattr__": missing, **variables}


def missing(name: str):
    """Returns a stand-in for a function that a pool gets and does not know. It would wait for ever for a task that it cannot unpickle."""
    if sys._getframe(1).f_globals.get("__name__") != "multiprocessing.queues" or name.startswith("__"):
        raise AttributeError("module '__main__' has no attribute %r" % name)

    def fail(*_, **__):
        raise TypeError("%s came to the worker after this pool was started: name it in the function that starts the pool" % name)

    return fail


def loads(data: bytes):
    """Unpickles the program. An object that cannot be made is `None`, or lacks its attributes: most processes never use it."""
    with contextlib.suppress(Exception):
        return pickle.loads(data)
    reader = pickle._Unpickler(io.BytesIO(data))  # Only the one in Python has steps that can be replaced.

    def reduce(_) -> None:
        try:
            reader.load_reduce()
        except Exception:
            reader.stack[-1] = None

    def build(_) -> None:
        with contextlib.suppress(Exception):
            reader.load_build()

    reader.dispatch = {**reader.dispatch, pickle.REDUCE[0]: reduce, pickle.BUILD[0]: build}
    return reader.load()


def refuse(name: str, why: str, /, *_, **__):
    """Stands for a function that another process cannot have."""
    raise TypeError('%s cannot go to a process that a function starts (%s): start that with "fork"' % (name, why))


def of_program(faithful, value, known) -> tuple | None:
    """Reduces what a process that a function starts does not get as a copy. `known`: the types that the pickler reduces itself."""
    if type(value) is types.CodeType:
        return sys.modules["filch._faithful"].of_code(value)
    if type(value) in filch_main.local():
        return filch_main.local()[type(value)], ()
    if home := filch_main.only_one(value):
        return getattr, home
    if any(value is one for one in filch_main.generators.values()):  # Each process draws its own numbers, which follow from those of the call.
        frozen = filch_main.Frozen(value)
        return filch_main.generator, (int.from_bytes(hashlib.blake2b(frozen.data, digest_size=16).digest(), "little"), frozen)
    if type(value) is object and (homes := sys.modules["filch._faithful"].homes(value)):
        return filch_main.mark_of_library, (homes, *homes[0])
    if reduced := faithful.reduce(value, True):
        return filch_main.of_finalized(value, reduced) or reduced
    is_written = type(value) is io.TextIOWrapper and value not in (sys.stdout, sys.stderr) and (value.closed or value.writable())
    if is_written or not isinstance(value, (type, types.FunctionType)) and type(value) not in known:
        try:
            value.__reduce_ex__(4)
        except Exception:  # Such as a connection that a function has opened. The process opens its own.
            return type(None), ()
    return filch_main.of_wrapper(value) or filch_main.of_declaration(value) or filch_main.of_attribute_dict(value) or filch_main.of_finalized(value)


def dumps(value) -> bytes:
    """Pickles a part of the program for such a process."""
    from filch._faithful import Reducer

    return filch_main.dumps(value, first=functools.partial(of_program, Reducer()))
