"""The connection to the node, one for each process and socket, and the thread that hands out results."""

from __future__ import annotations

import _thread
import atexit
import base64
import collections
import contextlib
import copy
import errno
import functools
import importlib
import itertools
import json
import os
import pickle
import pathlib
import shutil
import subprocess
import sys
import sysconfig
import tempfile
import threading
import time
import traceback
import weakref
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import CancelledError, Future, wait
from concurrent.futures._base import LOGGER
from typing import Any

from . import _copies, _failures, _fetching, _files, _graph, _install, _nested, _output, _surroundings, _waits, _worker, errors

if not _nested.worker:
    # Not at the first call: a process that another thread forks meanwhile would wait for the lock of this import for ever.
    with contextlib.suppress(ImportError):
        importlib.import_module("._filch", __package__)

#: Arguments longer than this go through a file.
_LONG = 1 << 16
#: Seconds between two looks at whether anybody still waits.
_PACE = 0.5
#: Calls that are asked at a time whether their node installs packages, and how often each is asked before that happens only every so many times.
_ASKED, _TIMES = 16, 4
#: After so many news at once the next ones gather for some seconds: each time that threads of a program take turns costs both.
_MANY = 64
_GATHER = 0.01
#: Seconds after which a thread that waits to hear of a call reads ahead in the news.
_GLANCE = 0.05
#: Seconds that a short call takes when there are many. The last ones should not wait for more.
_EACH = 2e-5
#: Seconds that calls which are on their way to the node may take, when they are to be cancelled.
_FAREWELL = 5
#: Seconds for which the end of the program waits for calls without a word.
_SILENCE = 1
#: Seconds that a result may take from the node to this program.
ON_ITS_WAY = 10
#: Error for a result that ended with a private node.
_GONE = "the result is gone: the node of this program has ended"
#: Name of the thread that hands out results.
_LISTENER = "filch-results"
#: Name of the thread that ends the sessions of a child process after its other threads.
_CLOSER = "filch-end"
#: Numbers of calls.
numbers = itertools.count()
#: Notified when something was heard of calls. One for all: a hundred thousand would take much memory.
_news = threading.Condition()


class Pending:
    """A call that has no result yet."""

    future: Future
    #: Names it in the news. No call that this program makes has this one.
    number = sys.maxsize
    job: str | None = None
    task = 0
    #: Its job, once that was seen on the node's disk.
    on_disk: str | None = None
    #: Whether the node was told that somebody has its id.
    is_wanted = False
    #: Whether it goes on when the program is interrupted.
    detached = False
    #: The name of the function, as long as nobody has looked at the result.
    unread: str | None = None
    #: Whether the connection was lost before the result came. The call may be well.
    lost = False
    #: Whether the process from which this one was forked has made it, on a private node.
    is_of_parent = False
    #: The call in a line, such as `train(0.1, seed=5)`, if it is known.
    made = ""
    #: Calls that are not sent yet and need this one's result.
    then: Any = ()
    #: Calls whose results this one needs, as long as it has none itself: their values must stay.
    uses: Sequence[Pending] = ()
    #: Whether several may get it by its id, so that `packed` stays whatever its length; and whether nobody has got its value yet.
    is_shared = is_unseen = False
    #: Whether only this program has the result, not the node.
    is_here = False
    #: Its bytes then.
    size = 0
    #: Whether another call has this one's result as an argument.
    needed = False
    #: The result as it came, if the program could change it: short ones themselves, of those in memory the path.
    packed: bytes | str | None = None
    #: Whether the cluster says that it has failed. Other errors are this program's, which could not get or read the result.
    has_failed = False
    #: Makes its exception anew then.
    failure: Callable[[], BaseException] | None = None
    #: Whether it has succeeded, but this program cannot unpickle the result. Other calls can have it all the same.
    is_unreadable = False
    #: The call whose end this one shares, without having been sent.
    reason: Pending | None = None
    #: Where workers find the result, once somebody has asked.
    kept: Any = None
    #: Where it waits for them. It can be sent before they are there.
    session: Session | None = None
    #: Whether it is to be sent without waiting for the results that it needs.
    hurried = False
    #: Whether another call follows at once. They become one job then, and begin in their order.
    has_more = False
    #: What a callback has read ahead of it: the native part gives it `back` unsent, or it is `lost`.
    ahead = ""

    def __init__(self, future: Future):
        self.future = future

    def note_seen(self) -> None:
        """Notes that the program looks at the result: a failure need not be told at its end, nor kept for that."""
        if self.unread:
            self.unread = None
            if _unread:
                with contextlib.suppress(ValueError, IndexError):
                    _unread.remove(self)

    def take_back(self) -> bool:
        """Returns true to the first who acts on the news that it has come `back`: it may have been read ahead."""
        return vars(self).setdefault("taker", mine := object()) is mine

    def end_unreadable(self, error: BaseException) -> None:
        """Ends it with the error that unpickling its result has raised."""
        self.is_unreadable = True
        with contextlib.suppress(Exception):
            _worker.add_note(error, f"filch: {self.made or 'the call'} has succeeded, but this program cannot unpickle its result")
        self.future.set_exception(error)

    def refuse_in_child(self) -> None:
        """Raises an error if only the process from which this one was forked can get the result."""
        if self.is_of_parent:
            raise errors.NodeError("this process was forked before the result came, and the node serves only its parent: pass `r.get()`, or start one with `filch up`")

    def wait_sent(self, timeout: float | None = None) -> bool:
        """Waits until the node has the call, and returns whether it does. A call that could not be sent has an end, but no job."""
        if self.lost and not self.job:
            raise errors.NodeError("this process was forked before the call was sent: read `r.id` before the fork, or pass `r.get()`")
        if not self.job and not self.future.done() and timeout is None:
            refuse_in_callback()
        if self.session and not self.job:
            self.session.hurry([self])
        until = time.monotonic() + (float("inf") if timeout is None else timeout)
        while not (self.ahead and is_in_callback()):
            with _news:
                if _news.wait_for(lambda: self.job or self.future.done(), min(until - time.monotonic(), _GLANCE)) or time.monotonic() >= until:
                    break
            for one in list(_sessions.values()):
                one.read_ahead()
        return self.job is not None

    def ask(self, request: Callable[..., Any], *more: Any) -> Any:
        """Makes a request about its job and task. A node that was killed before it had noted the call does not know it until it is sent again."""
        for tries_left in reversed(range(10 * _FAREWELL)):
            call = self if self.job else self.reason or self
            is_last = not tries_left or call.lost or call.future.done() or is_in_callback()
            try:
                return request(str(call.job), call.task, *more)
            except errors.NoSuchJob:
                if is_last:
                    raise
            time.sleep(0.1)


class Interruptible(Future):
    """A future whose waits are those of `waiting`."""

    def _invoke_callbacks(self) -> None:
        """Whatever one raises, such as `asyncio.CancelledError`, the thread that hands out results goes on."""
        if not is_in_callback():
            return super()._invoke_callbacks()  # type: ignore[misc]
        for callback in self._done_callbacks:  # type: ignore[attr-defined]
            try:
                callback(self)
            except BaseException:
                LOGGER.exception("exception calling callback for %r", self)

    def exception(self, timeout: float | None = None) -> BaseException | None:
        if self.done():
            return super().exception()
        if timeout is None or timeout > 0:
            refuse_in_callback()
        with waiting():
            return super().exception(timeout)

    def result(self, timeout: float | None = None) -> Any:
        if self._state != "FINISHED":
            self.exception(timeout)  # A `KeyboardInterrupt` that the function has raised is no Ctrl-C.
        value = super().result()
        # The standard library overlooks an exception that is false, such as an empty list of errors.
        if value is None and self._exception is not None:
            raise self._exception
        return value


class Call(Pending, Interruptible):
    """A call and its future in one. It runs from the beginning, and gets what lets threads wait for it when the first one does: most calls have
    ended before, and then each costs one object in place of eight."""

    _state = "RUNNING"
    _result = None
    _exception = None
    #: Whether it has what lets threads wait for it.
    _shared = False
    #: Reads a long result, as long as only other calls have wanted it.
    _read: Callable[[], Any] | None = None
    #: Set if that has to ask the node, which may be away.
    left: _fetching.Left | None = None
    __init__ = object.__init__  # type: ignore[assignment]

    @property
    def future(self) -> Future:  # type: ignore[override]
        return self

    def __getattr__(self, name: str) -> Any:
        if name not in ("_condition", "_waiters", "_done_callbacks"):
            raise AttributeError(f"a future has no attribute {name!r}")
        with _sharing:
            if not self._shared:
                self._waiters, self._done_callbacks, self._condition = [], [], threading.Condition()
                self._shared = True
        return self.__dict__[name]

    def settle(self, value: Any) -> None:
        """Sets the result."""
        with _sharing:
            if not self._shared:
                self._result = value
                self._state = "FINISHED"
                return
        self.set_result(value)

    def done(self) -> bool:
        return self._state != "RUNNING"

    def result(self, timeout: float | None = None) -> Any:
        began = time.monotonic() if timeout else 0
        if self._state != "FINISHED" or self._exception is not None:
            if not self.done():
                refuse_in_callback()
            super().result(timeout)
        if timeout is not None and (left := self.left):
            fetching, rest = left.begin(), began + timeout - time.monotonic()
            with waiting():
                if not wait([fetching], min(max(rest, ON_ITS_WAY), threading.TIMEOUT_MAX / 2)).done:
                    raise TimeoutError("no result in time: the call has ended, but its long value has not come from the node yet")
            fetching.result()
        read = self._read
        if read:
            with waiting():
                value = read()
            with _sharing:
                if self._read:  # Of two threads, the first one counts.
                    self._result, self._read, self.left = value, None, None
        return self._result


class OwnFuture(Call):
    """Ends with a call that several wait for, and then has what `Session.as_returned` gives."""

    def __init__(self, session: Session, call: Pending):
        self.source = session, call
        # A page may take a new one at each request, and drop it.
        waiting = vars(call).setdefault("own_futures", first := weakref.WeakKeyDictionary())
        waiting[self] = None
        if waiting is first:
            call.future.add_done_callback(lambda _: [one.end() for ref in waiting.keyrefs() if (one := ref())])
        if call.future.done():
            self.end()

    def add_done_callback(self, fn: Callable[[Future], object]) -> None:
        """With a callback it stays until the call ends, also if the program drops it."""
        if source := vars(self).get("source"):
            kept = [self]  # A future keeps its callbacks, and that of the call must not keep all values that were read.
            source[1].future.add_done_callback(lambda _: kept.pop().end())
        super().add_done_callback(fn)

    def end(self) -> None:
        """Takes the end of the call, once."""
        if source := vars(self).pop("source", None):
            self.reason = own = Session.as_returned(*source)
            if own.future.cancelled():
                _cancel(self)
            elif (error := own.future.exception()) is not None:
                self.set_exception(error)
            else:
                self._read, self.left = own.future.result, getattr(own, "left", None)
                self.settle(None)


def is_in_callback() -> bool:
    """Whether this is the thread that hands out results: none would come while it waits."""
    return threading.current_thread().name == _LISTENER


def refuse_in_callback() -> None:
    """Raises an error in that thread."""
    if is_in_callback():
        raise RuntimeError("a callback cannot wait for a call, because no results arrive while it runs: give that call a callback, too")


#: Held while it is decided whether threads can wait for a call. Nothing else is locked meanwhile.
_sharing = threading.RLock()


def _green() -> str:
    """Returns the name of the library that has put greenlets in the place of threads, if one has."""
    name = (getattr(_thread.get_ident, "__module__", None) or "").partition(".")[0]
    return name if name in ("gevent", "eventlet") else ""


#: Locks that were made before gevent came would stop all greenlets.
_WAS_GREEN = _green()


def let_results_come(future: Future) -> None:
    """Lets other greenlets run if the future is not done. The one that hands out results would never run beside `while not r.ready(): pass`."""
    if _WAS_GREEN and not future.done() and not is_in_callback():
        with contextlib.suppress(AssertionError):  # In a signal handler, gevent cannot switch.
            time.sleep(1e-6)


class Session:
    """Sends calls and completes their futures."""

    def __init__(self, socket: str | None, may_start: bool):
        if _green() == "eventlet":
            raise errors.NodeError("filch does not work with the threads of eventlet: use gevent or real threads, as with `gunicorn -k gthread`")
        if _green() and not _WAS_GREEN:
            raise errors.NodeError("gevent has to patch before filch is imported: begin the program with `monkey.patch_all()`, or start gunicorn without `--preload`")
        if _nested.worker:
            _filch, socket = _nested.client()
        else:
            from . import _filch

        self.private: subprocess.Popen | None = None
        #: Directory for long values, if the node is a private one: workers are on this machine, so the node need not keep them.
        self.memory: str | None = None
        #: Whether its node has ended for good, or it belongs to the process from which this one was forked.
        self.over = False
        #: Whether news are being handled, and so callbacks may run; and whether those have made calls at the end of the program.
        self.is_hearing = self.has_called = False
        #: The rest of the news that are handed out now, the batches that were read ahead, and the lock of who reads.
        self.unheard: Iterator[tuple] = iter([])
        self.ahead: collections.deque[list[tuple]] = collections.deque()
        self.reading = threading.Lock()
        #: Whether tasks may have called tasks.
        self.nested = False
        is_apart = socket is None and _is_in_task()
        if is_apart and not may_start:
            raise errors.NodeError("this program runs in a task, and so without the cluster's results: name its node, as in `Filch(socket=…)`")
        try:
            self.native: Any = None if is_apart else _filch.Session(socket)
        except ConnectionRefusedError:
            if not may_start:
                raise errors.NodeError("no node runs here, and only a node knows results by their id: ask again when `filch up` has started one") from None
            self.native = None
        except errors.NodeError as error:
            if socket is not None or not may_start:
                raise
            _output.show(f"filch: this program has a node of its own, without the cluster's machines, data and jobs: {error}\n", sys.stderr)
            self.native = None
        if self.native is None:
            self.private, socket = _private_node()
            memory = pathlib.Path(socket).with_name("memory")
            self.memory = str(memory.resolve()) if memory.is_dir() else None
            self.native = _filch.Session(socket, private=True)
        processes = sys.modules.get("multiprocessing.util")
        is_child = bool(processes and sys.modules["multiprocessing"].parent_process() and not _nested.worker)
        #: Whether this is a process that `with multiprocessing.Pool()` kills, and has never waited for a result. Each call is sent at once then, and goes on.
        self.is_of_pool = is_child and self.private is None and _is_in_pool()
        #: Whether it is too late for the end of the program to wait for its calls. Each call does so then.
        self.is_late = _exiting or bool(processes and is_child and processes.is_exiting())
        if self.private is None and not _nested.worker and not self.is_of_pool:
            self.native.attend()
        if processes and is_child:  # It ends without what is registered with `atexit`.
            processes.Finalize(None, _end_after_threads, exitpriority=10)
        #: Has all calls that are sent, and those with plain arguments that are still to be.
        self.calling = _filch.Calling(self.native)
        #: Decides whether a call of an `Executor` begins or is cancelled. What the node says of a call is out of date when it arrives.
        self.gate = _gate(_filch)
        #: The calls without a result that have a future.
        self.calls: dict[int, Pending] = {}
        self.graph = _graph.Graph()
        #: Tells of packages that nodes install, and what it has said.
        self.teller: threading.Thread | None = None
        self.told: dict[str, None] = {}
        #: Jobs that keep wheels, by the packages that were asked for.
        self.wheels: dict[Any, str | None] = {}
        #: Whether wheels were not packed because no other node was there, and whether one has come since.
        self.owes_wheels = self.others_have_come = False
        #: Files with long arguments of calls, by their number.
        self.lent: dict[int, str] = {}
        #: Those of calls that ended with the last news. Their workers may still want to use them again.
        self.returned: list[str] = []
        #: Calls whose result comes here and could not come a second time, or need not, by job and task.
        self.taken: weakref.WeakValueDictionary[tuple[str, int], Pending] = weakref.WeakValueDictionary()
        #: Those of them that stay because somebody has their id.
        self.held: dict[tuple[str, int], Pending] = {}
        #: The job that was last seen on the node's disk.
        self.on_disk: str | None = None
        #: The job of which the node was last told that somebody has an id.
        self.wanted: str | None = None
        #: Jobs that were seen with all their copies at the end of the program.
        self.copied: set[str] = set()
        self.listener = _output.Lasting(self._collect, _LISTENER)
        self.listener.start()
        if not _nested.worker:
            _output.Lasting(lambda: _waits.watch(self), "filch-waits").start()

    def call(
        self, function: Any, data: list[Any], luggage: _files.Luggage | None, future: Future, detached: bool = False, made: str = "",
        has_more: bool = False, is_gated: bool = False,
    ) -> tuple[Pending, Any]:
        """Makes a call with packed arguments, whose end completes `future`. `made` says it in a line. Returns it with its ticket, if it is sent."""
        # Those of other programs have a place already, and the cluster waits for them. This may raise, so it comes before the call counts.
        found = [self._source(result) for result in luggage.results] if luggage else None
        pending = future if isinstance(future, Call) else Pending(future)
        pending.made, pending.has_more = made, has_more
        if detached:
            pending.detached = True
        number = pending.number = next(numbers)
        long = None
        if len(data) > 1 or len(data[0]) > _LONG:
            short = self.memory and _worker.share(data, self.memory, f"call-{number}")
            if short:
                data = [short]
                self.lent[number] = f"{self.memory}/call-{number}"
            else:
                long = self._file(data)
        if luggage and luggage.results:
            luggage.hold()
        self.calls[number] = pending
        first = _worker.gated(self.gate, number) if is_gated else b""
        given, ticket = (number, made, first if long else first + data[0], long, luggage), None
        if found:
            try:
                self._hold(function, given, pending, found)
            except BaseException:  # After Ctrl-C, nobody would send it or end it.
                self.graph.drop(pending)
                self.calls.pop(number, None)
                raise
        else:
            ticket = self._send(function, given, pending, [])
        if self.over:
            self.lose_node()
        return pending, ticket

    def _source(self, result: Any) -> Any:
        """Returns the call of an `AsyncResult` if its value comes to this program, or only this one has it. Else job and task."""
        if result._call and not result._call.lost:
            home = result._app.session if result._found else result._origin[1]
            if home is self or result._call.future.done():
                return result._call
            # Its end is told to the other session only.
            if os.path.realpath(home.native.socket()) != os.path.realpath(self.native.socket()):
                raise ValueError(f"{result!r} is still to come from another node than that of this call: pass `r.get()`, or give both the same `socket`")
            return result._place
        if result._call:
            result._call.refuse_in_child()
        taken = self.taken.get(result._place) or self.held.get(result._place)
        return taken if taken is not None and (taken.is_here or isinstance(taken, Call)) else result._place

    def adopt(self, ticket: Any) -> Call:
        """Returns the future of a call, which gets one now if it has none."""
        with _sharing:
            call = ticket.future()
            if call is not None:
                return call
            call = Call()
            call.number, name, call.made, call.needed = ticket.about()
            call.unread, call.session = name, self
            self.calls[call.number] = call
            missed = self.calling.watch(ticket, call)
            self._hear(missed[:1])
        self._hear(missed[1:])  # To unpickle can take long.
        return call

    def open(self, most: int = sys.maxsize) -> list[Pending]:
        """Returns the calls without a result: those that have a future, and `most` of the others."""
        for ticket in self.calling.open(most):
            self.adopt(ticket)
        return list(self.calls.values())

    def tell_of_packages(self) -> None:
        """From now on, shows the lines of nodes that install packages while calls wait for that."""
        if self.teller is None:
            self.teller = _output.Lasting(self._tell_of_packages, "filch-packages")
            self.teller.start()

    def _tell_of_packages(self) -> None:
        asked: dict[int, int] = {}
        for turn in itertools.takewhile(lambda _: not self.over, itertools.count()):
            time.sleep(_PACE)
            calls = {call.number: call for call in self.open(_ASKED)}
            asked = {number: times for number, times in asked.items() if number in calls}
            # A worker may take long to start, so a log that is empty says nothing.
            due = [call for call in calls.values() if call.job and (asked.get(call.number, 0) < _TIMES or turn % _TIMES == 0)]
            for call in due[:_ASKED]:
                try:
                    line = self.native.logs(str(call.job), call.task, True, first=True).decode(errors="replace").partition("\n")[0]
                except errors.NodeError:  # The call has not begun.
                    continue
                asked[call.number] = asked.get(call.number, 0) + 1
                if _install.INSTALLS in line and line not in self.told:  # It is the first thing that the log has.
                    self.told[line] = None
                    _output.show(f"{line}\n", sys.stderr)

    def _send(self, function: Any, given: tuple, pending: Pending, after: list[str]) -> Any:
        """Gives a call to the node. The cluster begins it when the jobs `after` have ended. Returns its ticket."""
        number, made, data, long, luggage = given
        try:
            if luggage:
                luggage.check()
            ticket = self.calling.call(function, (number, made, data, long, luggage.files if luggage else [], pending.has_more), after, pending)
            if luggage:
                self._check_read(luggage, number)
            if pending.needed:
                self.calling.need(number)
            return ticket
        except BaseException:
            self.calls.pop(number, None)
            self._take_back(number)
            raise
        finally:
            if luggage:
                luggage.release()
            if long:
                # The node took it away, if it could.
                pathlib.Path(long).unlink(missing_ok=True)

    def _check_read(self, luggage: _files.Luggage, number: int) -> None:
        """Raises `OSError` if a file of a call has changed while the node read it, and takes the call back if that is still possible."""
        try:
            luggage.check()
        except OSError:
            self.calling.recall(number)
            raise

    def _hold(self, function: Any, given: tuple, pending: Pending, found: Sequence[Any]) -> None:
        """Sends a call when the results that its arguments name are there."""
        uses = [call for call in found if isinstance(call, Pending)]
        places = {place for place in found if isinstance(place, tuple)}
        is_wide = len({job for job, _ in places}) + len(uses) > _graph.MOST_JOBS
        others = [job for job, task in places if not is_wide or self.native.state(job, task) != "succeeded"]
        number, made, data, long, luggage = given

        def send(after: list[str]) -> None:
            pending.session = None
            reason = _graph.failed(uses)
            if reason:
                self._end_with(number, pending, reason)
                return
            for call in uses:
                call.note_seen()  # Who reads the result of this call hears of it.
            try:
                if pending.detached and after:
                    # A node that is killed loses what is not on its disk. That is sent again, but becomes another job.
                    for call in uses:
                        _copies.wait_for_one(self, call)
                    after = [str(call.job) for call in uses if not call.future.done()]
                sources = [self._place(call) if isinstance(call, Pending) else call for call in found]
                self._send(function, (number, made, _worker.asking(sources) + data, long, luggage), pending, sorted({*after, *others}))
            except Exception as error:
                self.calls.pop(number, None)
                if not pending.future.done():
                    pending.future.set_exception(error)
                self._ended_unsent(pending)

        for call in uses:
            call.needed = True
            self.calling.need(call.number)
        pending.uses = uses
        pending.session = self
        if luggage and luggage.has_large() and all(call.future.done() for call in uses):
            return send([])  # Before the program changes its files.
        self.graph.hold(_graph.Held(pending, uses, send))
        if places or pending.hurried or pending.detached or _nested.worker:
            pending.hurried = False
            self.hurry([pending])

    def hurry(self, calls: Iterable[Pending]) -> None:
        """Sends calls without waiting for the results that they need, and those on the way to them."""
        while calls := [call for call in calls if not call.job and not call.hurried]:
            for call in calls:
                call.hurried = True
            self.graph.hurry(calls)
            back = self.calling.hurry([call.number for call in calls])
            calls = [*map(self.adopt, back), *(used for call in calls for used in call.uses)]

    def _place(self, call: Pending) -> Any:
        """Returns where workers find a result: job and task, or for what the node does not have a file in memory. Short ones go along."""
        if call.kept is None and call.future.done():
            packed = call.packed
            if packed is None and not call.is_unreadable and type(call.future.result()) in _worker.PLAIN:
                packed = pickle.dumps(call.future.result(), 5)
            if call.is_here:
                # The file itself is written to again, and a worker may keep what it has read.
                path = f"{self.memory}/result-{next(numbers)}"
                shutil.copyfile(packed, path) if isinstance(packed, str) else _worker.write([packed], path)
                call.kept = {"file": _files.remove_with(call, path)}
            elif isinstance(packed, bytes) and len(packed) <= _LONG:
                call.kept = {"base64": base64.b64encode(packed).decode()}
            else:
                call.kept = str(call.job), call.task
        return call.kept or (str(call.job), call.task)

    def _end_with(self, number: int, pending: Pending, reason: Pending) -> None:
        """Ends a call that was not sent, in the way in which one that it needs has ended."""
        self.calls.pop(number, None)
        self._take_back(number)
        for call in pending.uses:  # This call tells of one error. Others are still unread.
            call.future.add_done_callback(lambda _, call=call: (call.reason or call) is (reason.reason or reason) and call.note_seen())
        if reason.has_failed or reason.future.cancelled():
            pending.reason, pending.has_failed = reason.reason or reason, reason.has_failed
        if reason.future.cancelled():
            _cancel(pending.future)
        else:
            why = "was not sent, because the node was away when the result that it needs was due: make this call again"
            pending.future.set_exception(errors.NodeError(f"{pending.made} {why}") if reason.lost else reason.future.exception())
        self._ended_unsent(pending)

    def _ended_unsent(self, pending: Pending) -> None:
        """Tells all who wait for a call that has ended without the node."""
        if pending.unread and not pending.future.cancelled():
            _unread.append(pending)
        self._ended(pending)
        with _news:
            _news.notify_all()

    def _ended(self, pending: Pending) -> None:
        """Tells the calls that need this one."""
        pending.uses = ()
        self.graph.tell(pending)
        if not pending.job:
            self._hear(self.calling.end(pending.number))

    def _take_back(self, number: int) -> None:
        """Removes the long arguments of a call that has ended, after the next news."""
        path = self.lent.pop(number, None)
        if path:
            self.returned.append(path)

    def _free(self) -> None:
        """Removes what was kept for the next long values."""
        try:
            names = os.listdir(self.memory)
        except OSError:  # The node has ended.
            return
        for name in names:
            if name.startswith("spare-"):
                _worker.remove(f"{self.memory}/{name}")

    def _file(self, data: list[Any]) -> str:
        """Writes packed arguments into a file that the node can take. By its name, it outlasts a restart of the node."""
        incoming = self.native.incoming()
        if os.access(incoming, os.W_OK):
            try:
                return _file_in(incoming, data)
            except OSError as error:  # For a file from elsewhere the node makes room.
                if error.errno not in (errno.ENOSPC, errno.EDQUOT):
                    raise
        return _file_in(None, data)

    def see_off(self, is_interrupted: bool = False) -> None:
        """Waits until the end of this program would lose no call. After Ctrl-C, only detached ones count."""
        if self.private is not None:
            self._run_all(with_later_calls=not is_interrupted)
        elif not is_interrupted or any(call.detached and not call.is_shared for call in self.open()):
            self._send_all()

    def _send_all(self) -> None:
        """Waits until the cluster has all calls. Those that need results are sent before these are there."""
        self.hurry([*map(self.adopt, self.calling.hurry(None)), *list(self.graph.held)])
        while self.calling.counts()[1]:
            time.sleep(_GATHER / 5)
        for pending in list(self.calls.values()):
            if not pending.job:
                pending.wait_sent()
        self.native.leave()
        _copies.wait_for_all(self)

    def _run_all(self, with_later_calls: bool) -> None:
        """Waits for the open calls; `with_later_calls` also for those that they and their callbacks make. Not for all: a daemon thread may go on calling for ever."""
        self.has_called = True
        while True:
            while with_later_calls and self.is_hearing:
                time.sleep(_GATHER / 5)
            if not self.has_called:
                break
            self.has_called = False
            left = [pending.future for pending in self.open()]
            tell_of_wait(left)
            wait(left)
            self.has_called &= with_later_calls
        while with_later_calls and self.nested and self.busy():
            time.sleep(_PACE / 5)

    def outlook(self) -> str:
        """Says whether calls without a result go on."""
        if self.is_away():
            path = self.native.socket()
            return f"the node does not run any more: nothing listens on {path}. `filch up` starts it again, and then the call goes on"
        return "the call goes on"

    def is_away(self) -> bool:
        """Whether nothing listens on the socket of the node."""
        import socket  # Takes long to import.

        try:
            with socket.socket(socket.AF_UNIX) as probe:
                probe.settimeout(1)
                _worker.connect(probe, str(self.native.socket()))
        except (FileNotFoundError, ConnectionRefusedError):
            return True
        except OSError:
            pass  # The node is busy.
        return False

    def busy(self) -> bool:
        """Whether the node still has something to do."""
        try:
            return bool(self.native.jobs(True))
        except errors.NodeError as error:
            _worker.tell(f"calls that tasks have made may be lost: {error}")
            return False

    def ask(self, *words: str) -> str:
        """Returns what a command of `filch` prints for the node of this session."""
        return subprocess.run([program(), *words, "--socket", self.native.socket()], capture_output=True, text=True).stdout

    def follow(self, job: str, task: int) -> Pending:
        """Waits for a task by its id. All who do so get the same call."""
        taken = self.taken.get((job, task)) or self.held.get((job, task))
        # The node may have dropped the file of a long result since.
        if taken is not None and not taken.lost and (not isinstance(taken.packed, str) or os.path.exists(taken.packed)):
            return taken
        pending = Pending(Interruptible())
        pending.future.set_running_or_notify_cancel()
        pending.job, pending.task = job, task
        pending.detached = pending.is_shared = pending.is_unseen = True
        number = next(numbers)
        self.calls[number] = self.taken[job, task] = pending
        try:
            self.native.follow(job, task, number)
        except BaseException:
            del self.calls[number]
            raise
        return pending

    def share(self, call: Pending) -> None:
        """Lets those who ask for a call of this program by its id wait for the call itself: a long result of a private node comes only once."""
        if self.memory and call.job:
            call.is_shared = True
            if not call.future.done():
                self.taken.setdefault((call.job, call.task), call)

    def as_returned(self, call: Pending) -> Pending:
        """Returns a call that has ended with a value or an exception that nobody else has: who gets a result by its id and changes it, changes
        nobody else's. To raise an exception changes it, for it keeps the frames."""
        if call.lost or call.future.cancelled() or call.future.exception() is None and vars(call).pop("is_unseen", False):
            return call
        packed, failure = call.packed, (call.reason or call).failure
        if not packed and not failure and (not isinstance(call.kept, dict) or "base64" in call.kept):  # Nothing can change it.
            return call
        copy = Call()
        copy.job, copy.task, copy.made, copy.is_here = call.job, call.task, call.made, call.is_here
        copy.packed, copy.kept, copy.reason = packed, call.kept, call  # Its files last as long as it does.
        if failure:
            copy.has_failed = call.has_failed
            copy.set_exception(failure())
        elif packed:
            copy._read = lambda: _read_again(packed) if isinstance(packed, str) else _worker.unpack(packed)
            try:
                copy.settle(copy._read() if call.is_unreadable else None)
            except (Exception, SystemExit) as error:
                copy.end_unreadable(error)
        else:
            self._leave(copy, call.kept)
        return copy

    def without_value(self, call: Pending) -> Pending:
        """Returns a call that has only the file of a long result, for its objects may take ten times the memory; else the call itself."""
        file = call.packed or isinstance(call.kept, dict) and call.kept.get("file")
        if not isinstance(file, str):
            return call
        copy, own = Call(), f"{self.memory}/result-{next(numbers)}"
        try:
            os.link(file, own)
        except OSError:  # The node has ended.
            return call
        copy.job, copy.task, copy.made, copy.size, copy.is_here = call.job, call.task, call.made, call.size, True
        copy.packed = _files.remove_with(copy, own)
        copy.settle(None)
        return copy

    def cancel_all(self) -> None:
        """Cancels every call that has no result, unless it is detached. Detached calls have jobs of their own."""
        own = [pending for pending in self.open() if not pending.detached and not self.drop(pending)]
        until = time.monotonic() + _FAREWELL
        jobs = {pending.job: pending for pending in own if pending.wait_sent(max(0, until - time.monotonic()))}
        if not own or self.private or self._is_back(until):
            return self._cancel_jobs(jobs)
        _worker.tell("the node is away, so the calls may go on when it is back: `filch ls` shows them, and `filch cancel` ends them")
        for pending in own:
            self._end(pending.number, "cancelled", None, "", "")
        _in_background(self._cancel_jobs, jobs)

    def _is_back(self, until: float) -> bool:
        """Whether the node listens by this time, and before another Ctrl-C."""
        with contextlib.suppress(KeyboardInterrupt):
            while self.is_away() and time.monotonic() < until:
                time.sleep(_PACE / 5)
        return not self.is_away()

    def _cancel_jobs(self, jobs: dict[Any, Pending]) -> None:
        for pending in jobs.values():
            with contextlib.suppress(errors.NodeError):
                pending.ask(lambda job, _: self.native.cancel(job))

    def drop(self, pending: Pending) -> bool:
        """Cancels a call that was not sent yet. Returns whether it was one."""
        is_unsent = pending.ahead == "back" and threading.current_thread() is self.listener and pending.take_back()
        if not is_unsent and not self.graph.drop(pending) and not self.calling.recall(pending.number):
            return False
        self._end(pending.number, "cancelled", None, "", "")
        with _news:
            _news.notify_all()
        return True

    def wait_sent(self, pending: Pending) -> bool:
        """Waits some seconds until the node has a call that is to be cancelled, and returns whether it does. No result waits for a node that is away."""
        is_in_vain = not pending.job and threading.current_thread() is self.listener and (not self.is_hearing or self.is_away())
        return pending.wait_sent(0 if is_in_vain else _FAREWELL)

    def read_ahead(self) -> None:
        """Learns what has become of calls on their way, while a callback holds up the news: it may wait for that itself, or for a lock of a thread that does."""
        if self.is_hearing and threading.current_thread() is self.listener:
            self._read_ahead()
        elif self.is_hearing:  # Where no handler of a signal comes in between.
            _in_background(self._read_ahead, patience=_GLANCE)

    def _read_ahead(self) -> None:
        if not self.reading.acquire(blocking=False):
            return
        try:
            self.ahead.extend(filter(None, [self.calling.news(_GATHER)]))
            for line in itertools.chain(copy.copy(self.unheard), *self.ahead):
                number, what, _, job, task = line
                pending = self.calls.get(number)
                if pending and not pending.job and what == "sent":
                    pending.task, pending.job = task, job
                elif pending and what in ("back", "lost") and threading.current_thread() is self.listener:
                    pending.ahead = "" if "taker" in vars(pending) and what == "back" else what
                elif pending and what == "back" and pending.hurried:  # Else it would not be sent before the callback has ended.
                    self._hear([line])
        finally:
            self.reading.release()

    def withdraw(self, number: int, begun: bool = False) -> bool:
        """Cancels a call that no worker has begun, or with `begun` one that runs, too. Returns whether it was one."""
        pending = self.calls.get(number)
        if pending is None or self.drop(pending):
            return pending is not None
        loop = getattr(sys.modules.get("asyncio"), "_get_running_loop", bool)()
        if loop and self.private is None and self.is_away():  # It cancels at a time limit, and must not wait.
            _in_background(self.withdraw, number, begun)
            return False
        if not self.wait_sent(pending):
            return pending.future.cancelled() or pending.ahead == "back" and self.drop(pending)
        try:
            if not begun and (pending.ask(self.native.state) != "waiting" or not _worker.claim(self.gate, [number], _worker.CANCELLED)):
                return False
            pending.ask(self.native.cancel)
        except errors.NodeError:
            return False
        self._end(number, "cancelled", None, "", "")
        with contextlib.suppress(CancelledError):
            pending.future.exception()  # Another thread may be ending it right now.
        return pending.future.cancelled()

    def cancel_waiting(self, futures: set[Future]) -> None:
        """Cancels those of these calls that no worker has begun. If the node is away or silent, that happens when it is back."""
        if self.private is not None:
            return self._cancel_waiting(futures)
        # What is called when a result comes must not wait for other news.
        _in_background(self._cancel_waiting, futures, patience=0 if self.is_away() or threading.current_thread() is self.listener else _FAREWELL)

    def _cancel_waiting(self, futures: set[Future]) -> None:
        own = {(one.job, one.task): one.number for one in list(self.calls.values()) if one.future in futures and self.wait_sent(one)}
        waiting = {}
        for job in {job for job, _ in own}:
            with contextlib.suppress(errors.NodeError):
                waiting.update((own[job, task], (job, task)) for task in self.native.waiting(job) if (job, task) in own)
        runs: list[list] = []
        for job, task in map(waiting.__getitem__, _worker.claim(self.gate, list(waiting), _worker.CANCELLED)):
            if runs and runs[-1][0] == job and runs[-1][1] + runs[-1][2] == task:
                runs[-1][2] += 1
            else:
                runs.append([job, task, 1])
        for run in runs:
            with contextlib.suppress(errors.NodeError):
                self.native.cancel_tasks(*run)

    def _end(self, number: int, what: str, value: bytes | None, text: str, stderr: str) -> None:
        """Completes the future of a call that has ended."""
        pending = self.calls.pop(number, None)
        if value == _worker.WITHDRAWN:
            what = "cancelled"
        if value and value[:8] == _worker.NOTED:
            value = _worker.without_notes(value)
        path = _worker.shared(value) if what == "value" and value else None
        if pending and path and pending.job:
            self.taken[pending.job, pending.task] = pending
            pending.is_here = True
            with contextlib.suppress(OSError):
                pending.size = os.path.getsize(path)
        if pending and what == "cancelled":
            _cancel(pending.future)
        elif isinstance(pending, Call) and (what == "left" or pending.needed and path):
            self._leave(pending, {"file": _files.remove_with(pending, path)} if path else json.loads(text))
        elif pending:
            if what == "file":
                pending.kept = str(pending.job), pending.task
            _complete(pending, what, value, text, stderr)
        if pending and path:
            _copies.hold_result(self, pending)
        if pending and (pending.then or pending.uses or not pending.job):
            self._ended(pending)
        if self.lent:
            self._take_back(number)
        if pending and self.memory and what not in ("value", "left"):
            # It may have written a result before it was stopped.
            _worker.remove(f"{self.memory}/{pending.job}-{pending.task}")

    def _leave(self, call: Call, kept: dict[str, Any]) -> None:
        """Completes a call whose long result other calls need. It stays in its file, or on the node, until this program asks for it."""

        def fetch() -> Any:
            if self.private and self.over and self not in _forked:
                raise errors.NodeError(_GONE)
            return (session(str(self.native.socket())) if self in _forked else self).calling.fetch(kept["job"], *kept["blob"].values())

        def read() -> Any:
            if left is None:
                try:
                    return _worker.read(kept["file"])
                except FileNotFoundError:
                    raise errors.NodeError(_GONE) from None
            ((_, what, value, path, _),) = left.take()
            if what == "file" and not os.path.exists(path):
                left.forget()
                ((_, what, value, path, _),) = left.take()
            return _worker.read(path) if what == "file" else _worker.unpack(value)

        left = None if "file" in kept else _fetching.Left(str(self.native.socket()), fetch)
        call.kept, call._read, call.left = kept, read, left
        call.settle(None)

    def refuse_in_child(self) -> None:
        """Raises an error if this is the session of the process from which this one was forked."""
        if self.over and self in _forked:
            raise errors.NodeError("this process was forked while it had calls left to make, as in a `map`: take the results before the fork, or call afterwards")

    def lose_node(self) -> None:
        """Ends all calls, for the private node has ended. The next call gets another session, with another node."""
        self.refuse_in_child()
        if self.private is None:  # The directory of its socket is the user's.
            return
        self.over = True
        status = self.private.returncode
        how = "was killed, perhaps because the machine ran out of memory" if status == -9 else f"has ended ({status})"
        advice = "The next call starts another one. Calls survive the end of a node that you start yourself, with `filch up`"
        self.open()
        while self.calls:
            _, pending = self.calls.popitem()
            if not pending.future.done():
                pending.future.set_exception(errors.NodeError(f"the node of this program {how}. {advice}"))
        for left in (self.memory, self.native.socket().parent):
            if left:
                shutil.rmtree(left, ignore_errors=True)

    def _hear(self, news: Iterable[tuple[int, str, Any, str, Any]]) -> None:
        """Takes news of calls."""
        calls = self.calls
        for number, what, value, text, more in news:
            if what == "sent":
                pending = calls.get(number)
                if pending is not None:
                    pending.job, pending.task = text, more
            elif what == "adopt":
                self.adopt(value)
            elif what == "passed":
                if number in calls:
                    calls[number].note_seen()
            elif what == "back":
                pending, (function, data, uses, hurried) = self.adopt(value), more
                pending.ahead = ""
                if number in calls and pending.take_back():
                    pending.hurried |= hurried
                    self._hold(function, (number, pending.made, data, None, None), pending, [*map(self.adopt, uses)])
            elif what == "printed":
                try:
                    _output.show_bytes(value, sys.stdout)
                except Exception as error:  # Such as a full disk. The function would have raised it.
                    if (pending := calls.pop(number, None)) is not None:
                        pending.future.set_exception(error)
                        self._ended(pending)
                for line in list(self.told):
                    more = more.removeprefix(f"{line}\n".encode())
                with contextlib.suppress(Exception):
                    _output.show_bytes(more.partition(_worker.RAISED.encode())[0], sys.stderr)  # The program gets the exception itself.
            elif what == "value" and value[:8] not in _worker.MARKS and type(calls.get(number)) is Call and not self.lent:
                # The same as below, in fewer steps.
                pending = calls.pop(number)
                try:
                    result = pickle.loads(value)
                    if type(result) not in _worker.PLAIN and (len(value) <= _LONG or pending.is_shared):
                        pending.packed = value
                    pending.settle(result)
                except (Exception, SystemExit) as error:
                    pending.packed = value if len(value) <= _LONG or pending.is_shared else None
                    pending.end_unreadable(error)
                if pending.then or pending.uses:
                    self._ended(pending)
            else:
                self._end(number, what, value, text, more)

    def _hear_all(self, news: Iterator[tuple[int, str, Any, str, Any]]) -> None:
        """Takes news of calls, also those after one at which code of the program has raised an exception: else no call would ever end."""
        while True:
            try:
                return self._hear(news)
            except BaseException:
                _output.show(traceback.format_exc(), sys.stderr)

    def _next_news(self) -> list[tuple]:
        """Waits a moment for news. A greenlet that did so in the native part would stop all others."""
        if self.ahead:
            return self.ahead.popleft()
        return sys.modules["gevent"].get_hub().threadpool.apply(self.calling.news, (_PACE,)) if _WAS_GREEN else self.calling.news(_PACE)

    def _collect(self) -> None:
        while True:
            with self.reading:
                news = self._next_news()
                self.unheard = iter(news)
            if self in _forked:  # Greenlets may survive a fork.
                return
            before, self.returned = self.returned, []
            self.is_hearing = True
            number = next(numbers) if _exiting else None
            self._hear_all(self.unheard)
            self.has_called |= number is not None and next(numbers) > number + 1
            self.is_hearing = False
            # Who waits for the last value goes on when this thread does nothing more.
            over = self.private is not None and not (news and news[-1][1] == "value") and self.private.poll() is not None
            if over:
                self.lose_node()
            if news or over:
                with _news:
                    _news.notify_all()
            if over:
                return
            for file in before:
                _worker.remove(file)
            if not news and self.memory:
                self._free()
            if len(news) > _MANY:
                time.sleep(min(_GATHER, len(self.calls) * _EACH))


def _gate(native: Any) -> bytes:
    """Makes a gate for `_worker.claim`. It lasts as long as this process."""
    name = f"filch-{os.urandom(8).hex()}"
    try:
        return f"/proc/{os.getpid()}/fd/{native.memfd_create(name)} {name}".encode()
    except OSError:  # A sandbox may forbid it.
        return b""


def _read_again(path: str) -> Any:
    """Reads a long result from its file, which the node may have removed since it was first read."""
    try:
        return _worker.read(path)
    except FileNotFoundError as error:
        if error.filename != path:
            raise
        raise errors.NodeError("the node has removed this result since it was found; `app.result(id)` looks for it anew") from None


def _cancel(future: Future) -> None:
    """Cancels a future that counts as running."""
    future._state = "PENDING"  # There is no other way.
    future.cancel()
    future.set_running_or_notify_cancel()


def _complete(pending: Pending, what: str, value: bytes | None, text: str, stderr: str) -> None:
    future = pending.future
    try:
        path = _worker.shared(value) if what == "value" and value else None
        if path:
            # Nobody else may find the file, for it is written to again once this value is not used any more.
            own = path + "-read"
            os.link(path, own)  # With two names, it stays as it is.
            result: Any = object()
            try:
                result = _worker.read(own, last=True)
            finally:
                # What the program can change may still become an argument.
                if type(result) not in _worker.PLAIN and (isinstance(pending, Call) or pending.detached):
                    pending.packed = _files.remove_with(pending, path)
                else:
                    _worker.remove(path)
            future.set_result(result)
        elif what == "value":
            pending.packed = value if len(value or b"") <= _LONG or pending.is_shared else None
            future.set_result(_worker.unpack(value or b""))
        elif what == "file":
            pending.packed = text if pending.is_shared else None
            future.set_result(_worker.read(text))
        else:
            # For a call of this program that was deleted, to ask again would change nothing.
            pending.lost = pending.job is not None and (what == "lost" or what == "deleted" and not pending.made)
            pending.has_failed = what not in ("lost", "deleted")
            make = functools.partial(_failures.failure, what, value, text, stderr, pending.made)
            failure, pending.failure = make(), make
            if pending.unread:  # Before anybody can look.
                _unread.append(pending)
            future.set_exception(failure)
    except (Exception, SystemExit) as error:  # A result that cannot be unpickled here.
        if isinstance(error, FileNotFoundError) and _worker.shared(value or b""):
            hint = "the program has dropped it, and with a private node only the latest long results stay for their ids. A node that you start with `filch up` keeps all"
            error, pending.lost = errors.NodeError(f"the result is gone: {hint}"), True  # The call has succeeded.
        if not future.done():
            pending.end_unreadable(error) if what in ("value", "file") and not pending.lost else future.set_exception(error)


#: Failed calls at whose results nobody has looked, the latest ones.
_unread: collections.deque[Pending] = collections.deque(maxlen=100)


def tell_unread(remark: str = "and nobody has looked at the result") -> None:
    """Prints the errors of calls whose results nobody wanted, at the end of the program. Else nothing would tell of them."""
    errors: collections.Counter[tuple[str, str, bool]] = collections.Counter()
    for pending in () if is_interrupted() else list(_unread):
        if pending.unread:
            error = pending.future.exception()
            text = str(error.__cause__).strip() if error is not None and error.__cause__ else f"{type(error).__name__}: {error}"
            errors[pending.unread, text, pending.lost] += 1
            pending.unread = None
    shown = errors.most_common(5)
    for (name, text, lost), count in shown:
        what = f"{count} calls of {name}() have failed" if count > 1 else f"{name}() has failed"
        if lost:
            what = f"the end of {name}() was not heard{f' in {count} calls' * (count > 1)}; it may be well, as `filch ls` shows"
        print(f"filch: {what}, {remark}:\n{text}", file=sys.stderr)
    if more := errors.total() - sum(count for _, count in shown):
        print(f"filch: the errors of {more} more are left out", file=sys.stderr)
    if shown and len(_unread) == _unread.maxlen:
        print(f"filch: only the last {_unread.maxlen} failures are counted; there may have been more", file=sys.stderr)


def program() -> str:
    """The path of the `filch` program that came with this package."""
    beside = pathlib.Path(sysconfig.get_path("scripts"), "filch")
    found = str(beside) if beside.exists() else shutil.which("filch")
    if not found:
        raise errors.NodeError("no node runs here, and the program `filch` is not on the PATH to start one")
    return found


def _is_in_pool() -> bool:
    """Whether `multiprocessing.Pool` has started this process."""
    target = getattr(sys.modules["multiprocessing"].current_process(), "_target", None)
    return getattr(target, "__module__", None) == "multiprocessing.pool"


def _is_in_task() -> bool:
    """Whether a task has started this program, and no variable names a node. It holds a slot then, which its calls might need."""
    get = os.environ.get
    is_named = get("FILCH_DATA_DIR") or get("FILCH_SOCKET") and not get("FILCH_ANSWERS")  # Workers get the socket from their node.
    return bool(get("FILCH_SLOT") and not is_named)


def _private_node() -> tuple[subprocess.Popen, str]:
    """Starts a node that ends with this process: its standard input is a pipe that closes then."""
    options = []
    if _is_in_task():
        options = ["--config", os.devnull]  # The file is that of the node which runs the task.
        _output.show("filch: this program runs in a task, so it has a node of its own, without the cluster's machines, data and jobs; `Filch(socket=…)` names another\n", sys.stderr)
    line, env = [program(), "up", "--ephemeral", *options], dict(os.environ, PATH=_surroundings.path())
    if not os.access(env.get("TMPDIR", "/tmp"), os.W_OK):  # `tempfile` does without it, too.
        env.pop("TMPDIR", None)
    node = subprocess.Popen(line, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, env=env, start_new_session=True, text=True)
    socket = node.stdout.readline().strip() if node.stdout else ""
    if not socket:
        node.communicate()
        # Its log went nowhere, for nobody would read it. Without an input, one that does start ends at once.
        again = subprocess.run(line, stdin=subprocess.DEVNULL, capture_output=True, env=env, text=True, errors="replace")
        why = again.stderr.rpartition("error: ")[2].strip() if again.returncode else ""
        raise errors.NodeError(f"no node runs here, and a private one did not start: {why or f'it ended with {node.returncode}'}")
    return node, socket


_sessions: dict[str | None, Session] = {}
_lock = threading.Lock()


def session(socket: str | None, may_start: bool = True) -> Session:
    """The session of this process; another one after a fork. `may_start`: whether it starts a private node if none runs."""
    found = _sessions.get(socket)
    if found is None or found.over:
        with _lock:
            found = _sessions.get(socket)
            if found is None or found.over:
                found = _sessions[socket] = Session(socket, may_start)
    return found


def exiting() -> bool:
    """Whether the interpreter ends: nothing new may begin."""
    return _exiting


def _in_background(work: Callable[..., None], *args: Any, patience: float = 0) -> None:
    """Does something for which the program waits only so many seconds, and not at its end."""
    thread = threading.Thread(target=work, args=args, daemon=True)
    try:
        thread.start()
    except RuntimeError:  # No thread starts at the end of a program.
        return work(*args) if patience else None
    thread.join(patience)


def is_interrupted() -> bool:
    """Whether Ctrl-C ended the program. Notebooks and shells remember one, too, but have gone on."""
    if getattr(sys, "last_type", None) is not KeyboardInterrupt:
        return False
    if not hasattr(sys, "ps1"):
        return True
    trace = getattr(sys, "last_traceback", None)
    if trace is None or sys.flags.interactive:
        return False
    first = trace.tb_frame.f_code  # A script may have had a prompt, too.
    return first.co_name == "_run_module_as_main" or first.co_name == "<module>" and not first.co_filename.startswith("<")


#: Functions that cancel the calls which no session has yet.
before_interrupt: list[Callable[[], None]] = []


def interrupt() -> None:
    """Cancels all calls of this program that are not detached."""
    for cancel in before_interrupt:  # Else they would be sent in place of the others.
        cancel()
    for one in list(_sessions.values()):
        one.cancel_all()


@contextlib.contextmanager
def waiting() -> Iterator[None]:
    """Surrounds a wait for calls. Ctrl-C cancels them there, for the program may catch it."""
    for one in list(_sessions.values()):
        if one.is_of_pool:  # Nobody else will want its results.
            one.is_of_pool = False
            one.native.attend()
    try:
        if _is_broken_off and threading.current_thread() is not threading.main_thread():
            interrupt()
        yield
    except KeyboardInterrupt:
        interrupt()
        raise


def tell_of_wait(calls: Sequence[Future]) -> None:
    """Says at a terminal why the program does not end. It may have caught Ctrl-C, as click does, and nothing else shows that."""
    if calls and os.isatty(2) and wait(calls, _SILENCE).not_done:
        _output.tell("this program waits for its calls before it ends; Ctrl-C cancels them")


def _before_threads_end() -> None:
    """Cancels what the program called if Ctrl-C ended it, and what its threads wait for from now on: Python waits for them before `_at_exit`.
    Else executors do their work now, before any handler of `atexit`, as those of the standard library."""
    global _is_broken_off
    if is_interrupted():
        _is_broken_off = True
        interrupt()
    else:
        for step in before_handlers:
            step()


def _at_exit() -> None:
    """Cancels what the program called if Ctrl-C ended it. Else waits for the calls that a private node still runs, as the standard
    library's executors do, then ends it."""
    global _exiting
    _exiting = True
    interrupted = is_interrupted()
    if interrupted:
        interrupt()
    for one in list(_sessions.values()):
        one.see_off(interrupted)
        one.is_late = True
        if one.private is None or one.private.stdin is None:
            continue
        one.over = True
        one.private.stdin.close()
        try:
            one.private.wait(5)
        except subprocess.TimeoutExpired:
            one.private.kill()
        if one.memory:  # The node removes it, unless it was killed.
            shutil.rmtree(one.memory, ignore_errors=True)


_exiting = _is_broken_off = False
#: What is called when the program ends: before the handlers of `atexit`, and before the sessions end.
before_handlers: list[Callable[[], None]] = []
before_exit: list[Callable[[], None]] = []


@atexit.register
def _end() -> None:
    """Does all that is left at the end of the program, also if Ctrl-C ends one of the waits."""
    with contextlib.ExitStack() as steps:
        for step in tell_unread, _at_exit, *before_exit:  # The last one comes first.
            steps.callback(step)


def _end_after_threads() -> None:
    """Calls `_end` in a process of `multiprocessing`, which waits for its threads only after this."""

    def others() -> list[threading.Thread]:
        return [one for one in threading.enumerate() if one.is_alive() and not one.daemon and one is not threading.main_thread() and one.name != _CLOSER]

    def end() -> None:
        while threads := others():
            threads[0].join()
        _end()

    if not others():
        return _end()
    for step in before_handlers:  # The queues of the process are closed next, and callbacks may use them.
        step()
    threading.Thread(target=end, name=_CLOSER).start()


with contextlib.suppress(RuntimeError):  # The main thread has ended already.
    importlib.import_module("concurrent.futures.thread")  # It waits for its threads in the same way, and has to do so later.
    threading._register_atexit(_before_threads_end)  # type: ignore[attr-defined]


def _after_fork() -> None:
    global _lock, _news, _sharing
    _lock, _news, _sharing = threading.Lock(), threading.Condition(), threading.RLock()
    # Threads do not survive a fork, so neither do sessions. They are kept, for their drop would wait for those threads.
    _forked.extend(_sessions.values())
    for one in _sessions.values():
        one.over = True
        for pending in one.calls.values():
            pending.lost, pending.session = True, None  # Who asks for its result asks the node again.
            pending.is_of_parent = one.private is not None
    _sessions.clear()
    _unread.clear()


def _before_fork() -> None:
    """Gives all calls a future: the child cannot ask the native part."""
    for one in list(_sessions.values()):
        one.open()


_forked: list[Any] = []
os.register_at_fork(before=_before_fork, after_in_child=_after_fork)


def _file_in(directory: str | None, data: list[Any]) -> str:
    """Writes packed arguments into a new file, without a `directory` into a temporary one. Returns its path."""
    file, path = tempfile.mkstemp(prefix=f"call-{os.getpid()}-", dir=directory)
    try:
        _worker.write(data, file)
    except BaseException as error:
        os.unlink(path)
        if isinstance(error, OSError):
            error.filename = os.path.dirname(path)
        raise
    return path
