"""Tasks and their results: what Celery's users know, without a broker."""

from __future__ import annotations

import collections
import contextlib
import functools
import os
import pickle
import string
import sys
import threading
import time
import warnings
from collections.abc import Callable, Collection, Coroutine, Generator, Iterable, Iterator, Mapping, Sequence
from concurrent import futures
from concurrent.futures import CancelledError, Future
from concurrent.futures import TimeoutError as FutureTimeout
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, ParamSpec, TypeVar, overload

from . import _copies, _environment, _files, _habits, _imports, _main, _nested, _output, _pack, _pickler, _progress, _session, _surroundings, _wheels, _worker, errors

P = ParamSpec("P")
R = TypeVar("R", covariant=True)
T = TypeVar("T")

_MAX_RETRIES = 200
_MAX_COPIES = 8
#: Length of a job's id.
_DIGITS = 64
#: What the node says of a task that is over, and the same in Celery's words.
_OVER = {"succeeded": "SUCCESS", "failed": "FAILURE", "cancelled": "REVOKED"}
#: Options that say what a call needs of its machine.
_NEEDS = ("cpus", "memory", "gpus", "resources", "on", "not_on")
#: All options of a task.
OPTIONS = ["name", "retries", "timeout", "priority", "copies", "requirements", "env", *_NEEDS]
#: Variables of the environment that matter when Python starts.
_AT_START = ("LD_LIBRARY_PATH", "LD_PRELOAD", "PYTHONPATH")
#: What the node has last said of calls that were found by their id, once they have begun: a web handler makes a new result for each request.
_heard: collections.OrderedDict[tuple[str, int] | None, str] = collections.OrderedDict()
_HEARD = 10_000
#: Seconds in which a node that runs says how a call stands.
_ANSWER = 2
#: For the native part, which makes results.
_new = object.__new__


class Node(NamedTuple):
    """A machine that runs calls."""

    name: str
    #: Calls that it runs at once.
    slots: int
    #: Versions of Python that it has, such as `python3.11`.
    pythons: list[str]


class Filch:
    """The cluster, as the node on this machine shows it. If none runs, a private one serves this program for as long as it lives.

    Nothing is connected before the first call, so a module may make one at its top, also before a web server forks.

    >>> app = Filch()
    >>> @app.task(retries=3, timeout=60)
    ... def add(a, b):
    ...     return a + b
    >>> add.delay(4, 4).get()
    8
    """

    def __init__(
        self, name: str | None = None, *, environment: str | os.PathLike[str] | None = None, socket: str | None = None,
        detached: bool = False, **unknown: Any,
    ):
        """`name` stands before those of the tasks where they are listed. `socket` is the node's, if not the usual one. `detached` calls
        go on when the program is interrupted or killed.

        `environment` are packages that each machine installs once: "same" for those of this program, in their versions, or a
        `requirements.txt`, `pyproject.toml` or `uv.lock`."""
        for option in unknown:
            raise _habits.option(option, ["name", "environment", "socket", "detached"])
        self.name = name
        self.environment = environment
        #: What they are.
        self.packages = _environment.packages(environment)
        self.socket = socket
        #: The `requirements` of its tasks.
        self._requirements: set[tuple[str, ...]] = set()
        self.detached = detached

    def __reduce__(self):
        return Filch, (self.name,), {"environment": self.environment and os.fspath(self.environment)}

    if not TYPE_CHECKING:

        def __getattr__(self, name):
            raise _habits.attribute("an app", name, _habits.APPS)

    @overload
    def task(self, function: Callable[P, R], /) -> Task[P, R]: ...
    @overload
    def task(
        self, /, *, name: str | None = ..., retries: int = ..., timeout: float | None = ..., priority: int = ..., copies: int | None = ...,
        requirements: Iterable[str] = ..., env: Mapping[str, str] | None = ..., cpus: int = ..., memory: int | str = ...,
        gpus: float = ..., resources: Mapping[str, int] = ..., on: str | Iterable[str] = ..., not_on: str | Iterable[str] = ...,
    ) -> Callable[[Callable[P, R]], Task[P, R]]: ...

    def task(self, function: Callable[..., Any] | None = None, /, **options: Any) -> Any:
        """Makes a function callable on every machine: `f.delay(…)`. Called directly, it stays a function.

        `retries`: further attempts after an exception. `timeout`: seconds that an attempt may take. `priority`: higher goes first.
        `requirements`: packages that the workers install once, such as `["pillow>=11"]`. `env`: variables of their environment.
        `copies`: machines that keep a call; 1 is enough for what can be done again.

        `cpus=4`, `memory="8GB"`, `gpus=0.5`, `resources={"licence": 1}`: what a call needs of its machine while it runs. `on`, `not_on`:
        labels or names of machines.
        """

        def make(function: Callable[..., Any]) -> Task:
            _imports.note_task(function)
            task = Task(self, function, **options)
            self._requirements.add(task.options["requirements"])
            _nested.apps.add(self)
            return task

        return make if function is None else make(function)

    def result(self, id: str) -> AsyncResult[Any]:
        """The result of a call that any program made, by its `id`. The first digits of the job are enough, as `filch ls` shows them."""
        job, colon, task = id.partition(":")
        if not 4 <= len(job) <= _DIGITS or not set(job) <= set(string.hexdigits) or colon and not (task.isdecimal() and int(task) < 2**32):
            raise ValueError(f"{id!r} is no id of a result; they look like 9f3c…:0")
        if self.socket is None and not _nested.worker:  # A new private node would know no id, and the program would stay with it.
            _session.session(None, may_start=False)
        if len(job) < _DIGITS or not colon:
            job, count = self.session.native.find(job)
            if not colon and count != 1:
                raise ValueError(f"{id!r} are {count} calls: add the number of one, as in '{id}:0'. `filch show {id} --tasks` lists them")
        place, session = (job, int(task or 0)), self.session
        if session.private is not None and place not in session.taken and place not in session.held:
            try:
                session.native.state(*place)
            except errors.NoSuchJob:
                _output.tell("this process has a private node, which knows no calls of other processes, such as the other workers of a web server: start `filch up` before them")
        return AsyncResult(self, place=place)

    def as_completed(self, results: Iterable[AsyncResult[R]], timeout: float | None = None, *, progress: bool = False) -> Iterator[AsyncResult[R]]:
        """Yields results as they end, with a bar if `progress` is true. Raises `TimeoutError` if some take longer than `timeout` seconds."""
        return _progress.progress(results, timeout=timeout) if progress else _progress.as_completed(results, timeout)

    def nodes(self) -> list[Node]:
        """The machines that run calls now."""
        return [Node(*node) for node in self.session.native.nodes()]

    @property
    def session(self) -> _session.Session:
        """The connection of this process to the node."""
        return _session.session(self.socket)


def overridden(options: Mapping[str, Any], others: Mapping[str, Any]) -> dict[str, Any]:
    """Returns options with others in their place. Variables of `env` are replaced one by one."""
    return {**options, **others, "env": {**(options.get("env") or {}), **(others.get("env") or {})}}


def task_in(function: Callable[..., Any]) -> Task | None:
    """Returns the task that a function is, also if `functools.partial` has given it arguments."""
    while isinstance(function, functools.partial):
        function = function.func
    return function if isinstance(function, Task) else None


def _checked(
    *, retries: int = 0, timeout: float | None = None, priority: int = 0, copies: int | None = None, requirements: Iterable[str] = (),
    env: Mapping[str, str] | None = None, **needs: Any,
) -> dict[str, Any]:
    """Returns all options of a task, with the defaults. Raises an error for those that are wrong."""
    for name, value in needs.items():
        if name not in _NEEDS:
            raise _habits.option(name, OPTIONS)
        if isinstance(value, Iterator):
            needs[name] = tuple(value)
    env = {name: os.fspath(value) if isinstance(value, os.PathLike) else value for name, value in dict(env or {}).items()}
    for name, value in env.items():
        if not isinstance(value, str):
            raise TypeError(f"env[{name!r}] is {value!r}: variables are texts")
        if "{%}" in value:
            _worker.tell(f"env[{name!r}] keeps its {{%}}, which only commands replace: use gpus=1, or read os.environ['FILCH_SLOT'] in the function")
    if not hasattr(retries, "__index__") or not 0 <= retries <= _MAX_RETRIES:
        raise ValueError(f"retries={retries!r}: expected a number from 0 to {_MAX_RETRIES}")
    if not -(2**15) <= int(priority) < 2**15:
        raise ValueError(f"priority={priority!r}: expected a number from -32768 to 32767")
    if copies is not None and (not hasattr(copies, "__index__") or not 1 <= copies <= _MAX_COPIES):
        raise ValueError(f"copies={copies!r}: expected a number from 1 to {_MAX_COPIES}")
    if timeout is not None and not float(timeout) > 0:
        raise ValueError(f"timeout={timeout!r}: expected seconds above 0, or None")
    if isinstance(needs.get("on"), Collection) and len(needs["on"]) == 0:
        raise ValueError(f"on={needs['on']!r} names no machine; None means any")
    return dict(
        retries=int(retries), timeout=None if timeout is None else float(timeout), priority=int(priority), copies=copies and int(copies),
        requirements=_environment.checked(requirements), env=env, **needs,
    )


class Task(_habits.OfTasks, Generic[P, R]):
    """A function that can be called on every machine of the cluster."""

    # Not in `__dict__`, which `functools.wraps` copies to a function that may travel.
    __slots__ = ("_known", "_quick", "_given", "_lock")

    def __init__(self, app: Filch, function: Callable[P, R], *, name: str | None = None, **options: Any):
        if not callable(function):
            raise TypeError(f"a task is a function, not {function!r}")
        if inner := task_in(function):
            options = overridden(inner.chosen, options)
        functools.update_wrapper(self, function, updated=())
        for key, value in getattr(function, "__dict__", {}).items():
            if key != "__wrapped__" and key not in vars(Task):
                vars(self)[key] = value
        if "<" in str(getattr(function, "__qualname__", "")):
            _imports.with_inner.add(str(getattr(function, "__module__", None)))
        self.app = app
        self.run = function
        self.name = name or getattr(function, "__qualname__", None) or type(function).__name__
        self.options = _checked(**options)
        #: Those of the options that somebody has given, if only as 0 or `None`.
        self.chosen = {name: self.options[name] for name in options}
        self._known: Declared | None = None
        #: Makes most calls; see `Quick` in the native part.
        self._quick: Callable[[tuple], Any] = lambda _: None
        #: Classes of the user that results among its arguments may have, by their names. They go along once, with the function.
        self._given: dict[tuple[str, str], type] = {}
        #: Further files for the workers, which are its own then.
        self.files: list[tuple[str, bytes]] = []
        #: Whether this program prints what the function prints.
        self.prints = False
        #: Names the task for functions that call it.
        self.key = os.urandom(8).hex()
        #: One for each process: at a fork, another thread may hold that of the parent.
        self._locks: dict[int, threading.RLock] = {}

    def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> R:
        """Calls the function here."""
        return self.run(*args, **kwargs)

    def __repr__(self) -> str:
        return f"<task {self.name}>"

    def __reduce__(self):
        return functools.partial(Task, name=self.name, **self.chosen), (self.app, self.run), {"key": self.key}

    def __get__(self, instance: Any, owner: Any = None):
        if instance is None:
            return self
        return Task(self.app, functools.partial(self.run, instance), name=self.name, **self.chosen)

    @overload  # `async def` functions run to their end.
    def delay(self: Task[P, Coroutine[Any, Any, T]], /, *args: Any, **kwargs: Any) -> AsyncResult[T]: ...
    @overload
    def delay(self, /, *args: P.args, **kwargs: P.kwargs) -> AsyncResult[R]: ...
    @overload  # With results that are still to come, for which types have no words.
    def delay(self, /, *args: Any, **kwargs: Any) -> AsyncResult[R]: ...

    def delay(self, /, *args: Any, **kwargs: Any) -> AsyncResult[Any]:
        """Calls the function somewhere in the cluster and returns at once."""
        result = False if kwargs else self._quick(args)
        return result or self._delay(args, kwargs, result is None)

    def _delay(self, args: tuple, kwargs: dict[str, Any], has_changed: bool) -> AsyncResult[Any]:
        """Makes a call that `_quick` has not made: it has other arguments than plain values and results, or what the function uses may have changed."""
        if _nested.worker:
            _nested.refuse_in_import()
        known = self.known()
        given = [one._origin[2] for one in args if type(one) is AsyncResult and one._own and id(one._origin[2]) not in known.takes]
        if given and known.plain and not kwargs:
            known, has_changed = self._taking(known, given), True
        if has_changed and known.plain and not known.session.is_late:
            quick, is_current = known.quick()
            if is_current:
                self._quick = quick
            result = quick(args, True)
            if known.session.over:
                known.session.lose_node()
            if result:
                return result
        app, name, session, _, uses, _, _, classes, *_ = known
        call = _session.Call()
        call.unread = name
        luggage = None
        if not kwargs and not uses.draws and _worker.PLAIN.issuperset(map(type, args)):
            data = [pickle.dumps((args, {}), 5)]
        else:
            known, data, luggage = self._packed(known, lambda: _pack.arguments(args, kwargs, name, draws=uses.draws))
            if _nested.worker:
                _nested.worker.passed.update(path for _, path in luggage.files)
            if luggage.classes:
                classes = _one_of_equal(tuple(dict.fromkeys((*classes, *luggage.classes))))
        _, ticket = session.call(known.handle, data, luggage, call, app.detached, _worker.called(name, args, kwargs))
        if _nested.worker:
            _nested.keep(session, call)
        elif session.is_of_pool and not _session.is_in_callback():
            call.wait_sent()
        elif session.is_late and not _session.is_in_callback():
            session.see_off()
            _session.tell_unread("at the end of the program")
        result = AsyncResult(app, call)
        result._classes, result._origin = classes, (app, session, classes)
        setattr(result, "_own" if classes else "_ticket", ticket)
        return result

    def _packed(self, known: Declared, pack: Callable[[], list[Any]]) -> tuple[Declared, list[Any], _files.Luggage]:
        """Packs arguments. Returns the function, which is another one if they bring its module along, their data, and what else they bring."""
        luggage = _files.Luggage()
        token = _files.travelling.set(luggage)
        try:
            data = pack()
        finally:
            _files.travelling.reset(token)
        return known if known.uses.is_settled() else self.known(), data, luggage

    def _taking(self, known: Declared, given: list[tuple[type, ...]]) -> Declared:
        """Returns the function with the classes of some results, which cost its calls nothing from then on."""
        classes = [one for some in given for one in some]
        if not {*map(id, known.classes)}.issuperset(map(id, classes)):
            with self._locks.setdefault(os.getpid(), threading.RLock()):
                self._given.update({(one.__module__, one.__qualname__): one for one in classes})
                known = self._known = self.declare(known.session)
        has = {*map(id, known.classes)}
        known.takes.update({id(some): some for some in given if has.issuperset(map(id, some))})
        return known

    def apply_async(
        self, args: Sequence[Any] = (), kwargs: Mapping[str, Any] | None = None, **options: Any
    ) -> AsyncResult[R]:
        """The same with options of `Filch.task` for this call only."""
        if isinstance(args, (str, bytes, Mapping)):
            raise TypeError(f"`args` is a {type(args).__name__}, not a tuple: write apply_async((value,)), or kwargs={{…}}")
        if options:
            task = Task(self.app, self.run, **{"name": self.name, **overridden(self.chosen, options)})
            task.key = self.key
            return task.apply_async(args, kwargs)
        return self.delay(*args, **(kwargs or {}))

    def known(self) -> Declared:
        """Returns the function as it is now. The session learns of it at the first call, and again when what it uses has changed."""
        known = self._known
        if known is None or not known.holds():
            with self._locks.setdefault(os.getpid(), threading.RLock()):
                known = self._known
                if known is None or not known.holds():
                    known = self._known = self.declare(_session.session(self.app.socket))
        if known.data:
            known.data.look()
        return known

    def declare(self, session: _session.Session) -> Declared:
        """Tells the session of the function as it is now."""
        options = self.options
        has_come, nodes = session.others_have_come, self.app.nodes()
        python, private, given = _python(nodes), session.private is not None, tuple(self._given.values())
        if private and self.app.detached and not _nested.worker:
            _output.tell("detached calls and their results end with this program, for no node runs here: start `filch up` before it")
        if _nested.worker:
            (files, uses), data = _nested.passed_on(self), None
        else:
            archive, calling, words, data, unpack = _pack.modules()
            function, uses = _pack.function(self.run, self.name, _pack.head(private, options["env"], words), given)
            wheels_of = functools.partial(_wheels.job, session, nodes)
            wheels = wheels_of(self.app.packages, options["requirements"])
            files = [
                *_pack.worker(),
                *self.files,
                ("modules.zip", archive),
                ("setup.json", _pack.setup(self.app.packages, options["requirements"], wheels, unpack, session.memory)),
                ("call/function", function),
            ]
            if not calling.isdisjoint(uses.words):
                session.nested = True
                files += _nested.brought(self.app, uses.tasks, private, words, wheels_of)
        files += [("call/retries", b"")] * bool(options["retries"]) + [("call/memory", b"")] * bool(options.get("memory"))
        at_start = _AT_START if private or _nested.worker else ()
        # All workers have the same hashes of texts, as processes have that were forked.
        env = {"PYTHONHASHSEED": _surroundings.hash_seed(), **{name: os.environ[name] for name in at_start if name in os.environ}, **options["env"]}
        if "PATH" in options["env"]:  # The node finds Python by its own one.
            env[_worker.TASK_PATH] = env.pop("PATH")
        name, program = f"{self.app.name}.{self.name}" if self.app.name else self.name, _surroundings.program()
        handle = session.native.function(
            (self.name, name, program), [python, *_flags(), "-c", "import filch_worker; filch_worker.main()", program], sorted(env.items()), files,
            options["retries"], options["timeout"], options["priority"], options["copies"], self.prints, self.app.detached,
            list(_needs(options)),
        )
        if any(self.app.packages) or options["requirements"]:
            session.tell_of_packages()
        plain = not (uses.draws or self.app.detached or _nested.worker or session.is_of_pool)
        classes = tuple({id(one): one for one in (*uses.classes(), *given)}.values())
        size = sum(len(content) for place, content in files if place.startswith("call/"))
        return Declared(self.app, self.name, session, handle, uses, data, plain, classes, max(1, sum(node.slots for node in nodes)), {}, size, has_come)


def _one_of_equal(classes: tuple[type, ...]) -> tuple[type, ...]:
    """Returns the same tuple for the same classes, which `Declared.takes` knows by its `id`."""
    latest = _latest_classes(*((one.__module__, one.__qualname__) for one in classes))
    if (found := latest[0]) != classes:
        found = latest[0] = classes
    return found


@functools.lru_cache(maxsize=256)
def _latest_classes(*names: tuple[str, str]) -> list[tuple[type, ...]]:
    """Has the last classes with these names. Earlier ones must not stay: a function may define one at each call, with its data."""
    return [()]


class Declared(NamedTuple):
    """A function that a session knows. Each call reads this, for attributes of a task, which has `__getattr__`, take longer."""

    app: Filch
    name: str
    session: _session.Session
    handle: Any
    uses: _pickler.Uses
    data: _pack.DataFiles | None
    #: Whether its calls need nothing but their arguments.
    plain: bool
    #: The user's classes that it names, or has along for its arguments.
    classes: tuple[type, ...]
    #: Slots that the cluster had.
    slots: int
    #: The `classes` of other functions that are all among its own, by `id`.
    takes: dict[int, tuple[type, ...]]
    #: Bytes of the function with its variables.
    size: int
    #: What `Session.others_have_come` was.
    others_have_come: bool

    def holds(self) -> bool:
        """Whether the function is still as it was declared."""
        return not self.session.over and self.others_have_come is self.session.others_have_come and self.uses.same()

    def quick(self) -> tuple[Callable[..., Any], bool]:
        """Returns what makes calls with plain arguments as long as nothing changes, and whether nothing has changed until now."""
        keys, parts, wholes, rest, kept = self.uses.places()
        places = [*keys, *((vars(self.session), name) for name in ("over", "is_late", "others_have_come"))], parts, wholes, [*rest, self.data.rests] if self.data else rest, kept
        of_results = _session.numbers, (self.app, self.session, self.classes), "_own" if self.classes else "_ticket", self.takes
        quick = self.session.calling.quick(self.handle, places, of_results)
        return quick.call, not self.session.over and self.others_have_come is self.session.others_have_come and (not keys or self.uses.same())


def _lacks_argument(future: Future) -> bool:
    """Whether a call has ended because its argument was cancelled. A `CancelledError` of the function itself is a failure."""
    error = future.exception()
    return isinstance(error, CancelledError) and error.args == (_worker.ARGUMENT_CANCELLED,)


def _arrives(future: Future) -> bool:
    """Waits for the end of a call that the node knows of. Returns whether it has come."""
    return bool(futures.wait([future], 0 if _session.is_in_callback() else _session.ON_ITS_WAY).done)


def _needs(options: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """Returns what a call needs, one by one, as texts."""
    for name in _NEEDS:
        value = options.get(name)
        if value is None or name == "gpus" and value == 0:
            continue
        if isinstance(value, Mapping):
            value = [f"{key}={n}" for key, n in value.items()]
        elif isinstance(value, (str, int, float)) or hasattr(value, "__index__") and not isinstance(value, Iterable):
            value = [value]
        for one in value:
            yield name, f"{one}B" if name == "memory" and hasattr(one, "__index__") else str(one)


def _flags() -> list[str]:
    """Returns the options of this Python that change what functions do."""
    return ["-" + "O" * sys.flags.optimize] * (sys.flags.optimize > 0) + ["-X", "utf8"] * (sys.flags.utf8_mode == 1)


def _python(nodes: list[Node]) -> str:
    """The program that runs functions of this Python. Functions of another minor version cannot be unpickled, so nodes without it get none."""
    wanted = "python%d.%d" % sys.version_info[:2]
    lacking = [f"{node.name} has {', '.join(node.pythons) or 'none'}" for node in nodes if wanted not in node.pythons]
    if lacking:
        text = f"this program runs with {wanted}; {'; '.join(lacking[:8])}{'; …' if len(lacking) > 8 else ''}"
        if len(lacking) == len(nodes):
            raise errors.NodeError(f"no node can run this function: {text}. Install {wanted} on a node, start `filch up` with it on the PATH, as from this environment, or use another Python here")
        warnings.warn(f"not all nodes take part: {text}", stacklevel=2)
    return wanted


class AsyncResult(Generic[R]):
    """The result of a call, now or later. It can be awaited."""

    if not TYPE_CHECKING:

        def __getattr__(self, name):
            if name not in ("_app", "_call", "_classes"):
                raise _habits.attribute("a result", name, _habits.RESULTS)
            self._app, session, self._classes = self._origin
            self._call = session.adopt(self._ticket or self._own)
            return getattr(self, name)

    #: Whether the call has begun. One that begins again, on another node or after an error, has begun.
    _begun = False
    #: Whether `cancel` has ended it. The news of that may be on its way.
    _cancelled = False
    #: Until somebody looks at it, a call with plain arguments has only this, its app, session and classes, and a ticket.
    _origin: tuple[Filch, _session.Session, tuple[type, ...]]
    #: The ticket, if the result may be an argument as it is, and if only of a function that has its classes.
    _ticket: Any = None
    _own: Any = None
    #: The user's classes that its function names. As an argument it takes them along, for their methods use the program's variables.
    _classes: tuple[type, ...]
    _found: tuple[str, int] | None = None
    #: Whether it was found by its id, and others may have the same value.
    _shares = False
    #: Its future, if the program has taken that of such a one before the end.
    _early: _session.OwnFuture | None = None
    #: What `logs` has returned last for stdout and stderr, while the call was open.
    _printed: dict[bool, str] = {}

    def __init__(self, app: Filch, call: _session.Pending | None = None, place: tuple[str, int] | None = None, **_: Any):
        if not isinstance(app, Filch):
            raise TypeError("`app.result(id)` finds a result by its id, with `app = Filch()`")
        self._app = app
        #: The call, if its result comes to this program.
        self._call = call
        #: Job and task of a call that another program made.
        self._found = place
        self._classes = ()

    @property
    def _place(self) -> tuple[str, int]:
        """Job and task. Waits for a moment if the call is not sent yet."""
        call = self._call
        if call is None:
            assert self._found
            return self._found
        if not call.wait_sent():
            call = call.reason or call
            if not call.job and call.future.cancelled():
                raise CancelledError(f"{call.made} was cancelled before it was sent, so it has no id and no log")
            if not call.job:
                call.future.result()  # It says why the call was not sent.
        return str(call.job), call.task

    @property
    def _pending(self) -> _session.Pending:
        """The call. Its result comes to this program from now on."""
        call = self._call
        if call is not None:
            call.refuse_in_child()
        if call is None or call.lost:
            call = self._call = self._app.session.follow(*self._place)
            self._shares, self._early = True, None
        if self._shares and call.future.done():
            call = self._call = self._app.session.as_returned(call)
            self._shares = False
        return call

    @property
    def call(self) -> str:
        """The call in a line, such as `train(0.1, seed=5)`. Empty if another program made it."""
        return self._call.made if self._call else ""

    @property
    def future(self) -> Future:
        """The same as a `concurrent.futures.Future`."""
        future = self._awaited
        if self._shares and self._call and not self._early:
            future = self._early = _session.OwnFuture(self._app.session, self._call)
        self._note_seen()
        return future

    @property
    def _awaited(self) -> Future:
        """The future, for those who only wait for it: if it fails, that is still told at the end of the program."""
        _nested.refuse_to_wait()
        future = self._pending.future
        if self._early and future.done():  # The callback of another one may ask before its turn has come.
            self._early.end()
        return self._early or future

    def _ended(self, future: Future) -> Future:
        """Returns the future to read after a wait for this one, which others may share."""
        return future if self._call and self._call.lost else self._awaited

    def _is_unreadable(self) -> bool:
        """Whether its error is that of this program, which must not be taken for the value of a call that has succeeded."""
        return self._call is not None and self._call.is_unreadable

    def _note_seen(self) -> None:
        """Notes that the program looks at the result."""
        if self._call:
            self._call.note_seen()

    @property
    def id(self) -> str:
        """Names the result for any program: `app.result(id)`. Waits until the node has the call on its disk."""
        return self._id(lasts=True)

    def _id(self, lasts: bool) -> str:
        if self._place and self._call and not self._found:
            if lasts:
                self._call.unread = None  # Who gets the id may look at the result.
                _copies.wait_for_one(self._origin[1], self._call)
                _copies.keep_result(self._origin[1], self._call)
            self._origin[1].share(self._call)
        return "%s:%d" % self._place

    @property
    def status(self) -> str:
        """`PENDING`, `STARTED`, `SUCCESS`, `FAILURE` or `REVOKED`."""
        call = self._call
        if call is not None and not call.lost:
            _session.let_results_come(call.future)
            if call.job and not call.future.done() and (self._cancelled or self._state() in _OVER):
                _arrives(call.future)
            if not call.future.done():
                return "STARTED" if self._begun else "PENDING"
            if call.lost:  # While the node was asked.
                return self.status
            call.note_seen()
            if call.future.cancelled() or _lacks_argument(call.future):
                return "REVOKED"
            return "SUCCESS" if call.is_unreadable or call.future.exception() is None else "FAILURE"
        if self._cancelled:
            _arrives(self._pending.future)
        state = self._state()
        if state == "failed":
            # For the cluster, a call has failed whose argument was cancelled.
            future = self._pending.future
            if _arrives(future) and _lacks_argument(future):
                return "REVOKED"
        return _OVER.get(state) or ("STARTED" if self._begun else "PENDING")

    def _state(self) -> str:
        """Asks the node how the call stands."""
        try:
            state = self._app.session.native.state(*self._place, at_once=bool(self._found))
        except errors.NoSuchJob:
            if self._found or not self._call or self._call.lost:
                raise
            state = "waiting"  # The node was killed before it had noted the call, and gets it again.
        if self._found and state != "waiting":
            _heard[self._found] = state
            if len(_heard) > _HEARD:
                _heard.popitem(last=False)
        self._begun = self._begun or state != "waiting" or self._found in _heard
        return state

    def _is_over(self) -> bool:
        """Whether its end is known, though its value may be on its way."""
        return self._cancelled or _heard.get(self._found) in _OVER

    def _hears_of_end(self) -> bool:
        """Asks the node whether it is over, but does not wait long for one that is away."""

        def ask() -> None:
            with contextlib.suppress(errors.NodeError):
                self._state()

        asking = threading.Thread(target=ask, daemon=True)
        asking.start()
        asking.join(_ANSWER)
        return self._is_over()

    state = status

    def ready(self) -> bool:
        """Whether it is over."""
        if _nested.worker and not self._found:  # Who asks that of a new call waits for it.
            _nested.refuse_to_wait()
        return self._is_ready()

    def _is_ready(self) -> bool:
        session, call = self._app.session, self._call
        if call is None or call.lost:
            call = session.taken.get(self._place)
        if call is None or call.lost:
            if self.status in _OVER.values():
                return True
            session.follow(*self._place)  # Those who ask again and again, such as web pages, get the answer here and not from the node.
            return False
        _session.let_results_come(call.future)
        return (call.future.done() or _heard.get(self._found) in _OVER or self._cancelled and _arrives(call.future)) and (not call.lost or self._is_ready())

    def successful(self) -> bool:
        """Whether it is over and has a value."""
        return self.status == "SUCCESS"

    def failed(self) -> bool:
        """Whether it is over and has none."""
        return self.status in ("FAILURE", "REVOKED")

    def get(self, timeout: float | None = None, propagate: bool = True) -> R:
        """Waits for the value and returns it; raises the function's own exception, with its remote traceback as the cause, or returns it
        if `propagate` is false. A `NodeError` is always raised."""
        is_new = self._call is None and not self._is_over() and self._found not in self._app.session.taken
        future = self._awaited
        was_done = future.done() or timeout is not None and self._is_over() and _arrives(future)
        try:
            if not was_done:
                _session.refuse_in_callback()
            began = time.monotonic()
            if self._shares:
                future.exception(timeout)
                future = self._ended(future)
            error = None if propagate else future.exception(timeout)
            is_lost = isinstance(error, errors.NodeError) and not isinstance(error.__cause__, errors.RemoteTraceback)
            rest = timeout and max(0, timeout - (time.monotonic() - began))
            return future.result(rest) if error is None or is_lost or self._is_unreadable() else error
        except CancelledError as cancelled:
            if propagate:
                raise
            return cancelled  # type: ignore[return-value]
        except (FutureTimeout, TimeoutError) as late:
            if was_done or timeout is None or late.args or type(late) not in (FutureTimeout, TimeoutError):  # It is that of the function, or of a signal's handler.
                raise
        finally:
            if future.done():
                self._note_seen()
        if future.done() or is_new and self._hears_of_end() and _arrives(future):
            return self.get(0, propagate)
        raise TimeoutError(f"no result after {timeout} s; {self._app.session.outlook()}")

    wait = get

    @property
    def _condition(self) -> Any:
        raise TypeError("the functions of concurrent.futures take `r.future` for a result; filch.as_completed takes results")

    @property
    def result(self) -> R | BaseException | None:
        """The value or the exception; `None` while there is neither."""
        # The node may have said that it is over while the value is on its way.
        if not self._is_ready() and (self._call is not None or self.status not in _OVER.values()):
            return None
        try:
            error = self.future.exception()
            return self.future.result() if error is None or self._is_unreadable() else error
        except CancelledError as error:
            return error

    @property
    def traceback(self) -> str | None:
        """The remote traceback as text, if the function raised."""
        error = self.result if self.failed() else None
        return str(error.__cause__) if isinstance(error, BaseException) and error.__cause__ else None

    def cancel(self) -> bool:
        """Ends the call, also if it runs; `get` then raises `CancelledError`. False if it is over already."""
        if self._is_ready():
            return False
        call, session = self._call, self._app.session
        if call and (session.drop(call) or _session.is_in_callback() and not session.wait_sent(call) and session.drop(call)):
            return True
        if call and call.ahead == "lost" and not call.job:
            return False
        try:
            self._ask(session.native.cancel)
        except errors.NodeError as error:
            hint = "the node of the program that made the call can always cancel it"
            raise errors.NodeError(f"{error}; {hint}") from None
        self._cancelled = True
        with contextlib.suppress(errors.NodeError):
            return self._state() not in ("succeeded", "failed")  # Its result may have been on its way.
        return True

    def revoke(self, terminate: bool = True) -> bool:
        """The same under Celery's name. A call that runs ends in any case."""
        return self.cancel()

    def logs(self, stderr: bool = False) -> str:
        """What the function has printed so far."""
        was_over = self._call is not None and self._call.future.done() or self._is_over()
        text = self._ask(self._app.session.native.logs, stderr).decode(errors="replace")
        # Between the end of an attempt and the arrival of its result, the node has nothing.
        self._printed = {} if was_over else {**self._printed, stderr: text or self._printed.get(stderr, "")}
        return self._printed.get(stderr, text)

    def _ask(self, request: Callable[..., T], *more: Any) -> T:
        """Makes a request about its job and task."""
        place = self._place
        try:
            return request(*place, *more) if self._found or not self._call else self._call.ask(request, *more)
        except errors.NoSuchJob as error:
            if "may know it" not in str(error):
                raise
            raise errors.NodeError(*error.args) from None

    def __reduce__(self):
        luggage = _files.travelling.get()
        if luggage is None:
            raise TypeError("a result that is still to come can be an argument of a call, as in `g.delay(r)`, but nothing else")
        luggage.results.append(self)
        # Of one that was found by its id, it is not known which classes it may have.
        classes = list(_pickler.sent_classes.values()) if self._found else self._classes
        return _main.result, (len(luggage.results) - 1, *_pickler.along(classes))

    def __await__(self) -> Generator[Any, None, R]:
        import asyncio  # Takes longer to import than everything else here.

        # Not `wrap_future`, which never ends if the function raises `StopIteration`.
        def end_of(future: Future) -> Generator[Any, None, None]:
            loop, ended = asyncio.get_running_loop(), asyncio.Event()
            future.add_done_callback(wake := lambda _: loop.is_closed() or loop.call_soon_threadsafe(ended.set))
            try:
                yield from ended.wait().__await__()
            finally:
                with future._condition:
                    if not future.done():  # A page may wait with a time limit again and again.
                        future._done_callbacks.remove(wake)  # type: ignore[attr-defined]

        yield from end_of(future := self._awaited)
        self._note_seen()
        if future.cancelled():
            raise asyncio.CancelledError
        future = self._ended(future)
        if isinstance(future, _session.Call) and (left := future.left):
            yield from end_of(fetching := left.begin())
            fetching.result()
        return future.result()

    def __repr__(self) -> str:
        call = self._call
        what = call.made if call else ""
        if call and not call.job:
            return f"<result of {what or 'a call'}, which {'was not' if call.future.done() else 'is being'} sent>"
        return f"<result {self._id(lasts=False)}{' of ' * bool(what)}{what}>"
