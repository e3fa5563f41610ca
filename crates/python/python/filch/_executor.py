"""A `concurrent.futures.Executor` whose workers are all machines of the cluster."""

from __future__ import annotations

import collections
import functools
import inspect
import itertools
import operator
import os
import signal
import sys
import threading
import time
import types
import weakref
from collections.abc import Callable, Iterable, Iterator
from concurrent import futures
from typing import Any, TypeVar

from . import _failures, _main, _nested, _pack, _pickler, _session, _worker, errors
from ._app import Declared, Filch, Task, overridden, task_in
from ._inside import Inside

T = TypeVar("T")

#: Calls of `map` that travel together: at most so many, and not more than take about so many seconds. Towards the end they become fewer, so that
#: all slots end at the same time, but take at least `_LEAST` seconds.
_CHUNK = 4096
_TOGETHER, _LEAST = 0.4, 0.01
#: With fewer calls each travels alone, so that every machine gets some.
_FEW = 64
#: Calls that travel alone to find out how long one takes, and seconds until more of them follow if there are slots for them.
_FIRST = 8
_MORE = 0.05
#: Seconds that `map` waits for that, as workers may load something first: always, for each call that it would have to send alone, and at most.
_UNKNOWN, _ALONE, _PATIENCE = 0.5, 0.002, 5
#: Functions that are sent once. Others, such as methods, travel with each call.
_FUNCTIONS = (types.FunctionType, functools._lru_cache_wrapper)


#: How often the last open executor was shut down. Those that are made after that have new workers.
_round = 0
#: Whether the program ends. Only callbacks may submit then: a daemon thread would go on for ever.
_is_ending = False
#: Functions that an executor remembers.
_TASKS = 256
#: `here` is true in a thread that runs callbacks of a future. It cannot wait for their end.
_callbacks = threading.local()


def _is_interrupt(kind: type[BaseException]) -> bool:
    """Whether an exception is that of Ctrl-C. From Python 3.11 on, `asyncio.run` cancels its task for that."""
    runner = getattr(getattr(signal.getsignal(signal.SIGINT), "func", None), "__self__", None)
    return issubclass(kind, KeyboardInterrupt) or kind.__name__ == "CancelledError" and bool(getattr(runner, "_interrupt_count", 0))


class Future(_session.Interruptible):
    """The future of an executor's call."""

    #: `Session.withdraw` for the call, once it is sent.
    withdraw: Callable[..., bool] | None = None

    def __init__(self, ended: Callable[[Future], None]):
        super().__init__()
        #: Called after all callbacks.
        self._ended = ended

    def _invoke_callbacks(self) -> None:
        before, _callbacks.here = getattr(_callbacks, "here", False), True
        try:
            super()._invoke_callbacks()  # type: ignore[misc]
        finally:
            _callbacks.here = before
            self._ended(self)
            self._ended, self._done_callbacks = lambda _: None, []  # They would keep an executor open that the program has dropped.

    def cancel(self) -> bool:
        """Cancels the call if no worker has begun it. Returns whether it is cancelled."""
        return super().cancel() or not self.done() and self.withdraw is not None and self.withdraw()


class Executor(futures.Executor):
    """Runs functions on every machine, as `concurrent.futures.ProcessPoolExecutor` does on one.

    >>> with Executor() as pool:
    ...     print(sum(pool.map(abs, range(-3, 3))))
    9
    """

    #: Whether it serves joblib. Later executors keep its workers then, and the end of the program does not wait for it.
    _is_of_joblib = False

    def __init__(
        self, max_workers: int | None = None, *, app: Filch | None = None, environment: str | os.PathLike[str] | None = None,
        initializer: Callable[..., Any] | None = None, initargs: tuple = (), **options: Any,
    ):
        """`max_workers` calls run at the same time, at most; by default as many as the cluster has slots. Each worker calls
        `initializer(*initargs)` before its first call, for example to load a model.

        `environment` is that of `Filch`. `options` are those of `Filch.task`: retries, timeout, priority, requirements, env.
        """
        if max_workers is not None and max_workers <= 0:
            raise ValueError("max_workers must be greater than 0")
        self._max_workers = max_workers
        if app and environment:
            raise TypeError("`app` has an environment of its own: `Filch(environment=…)`")
        self._app = app or Filch(environment=environment)
        self._initializer = (initializer, initargs) if initializer else None
        #: Keeps its variables those of the program, also if the first call is made in a later run of the script.
        self._space = _pickler.space_with(getattr(initializer, "__globals__", {}))
        if self._space is None and inspect.isfunction(initializer) and initializer.__module__ == "__main__" and _main.STATE not in initializer.__globals__:
            _worker.tell("the initializer is of a script that has ended, so functions do not see the variables that it sets: import the file, or use `%run -i`")
        #: Files that make its workers others than those of earlier executors. That of an initializer is made at the first call.
        self._files: list[tuple[str, bytes]] = [("round", b"%d" % _round)] if _round and not initializer else []
        #: Those of the initializer, which it may share with other functions.
        self._cells: list[_pickler._Cell] = []
        #: Tasks of the functions that it has called, as long as they are among the latest ones, have come back, or have open calls.
        self._tasks: weakref.WeakValueDictionary[tuple[Callable[..., Any], bool], Task] = weakref.WeakValueDictionary()
        self._latest: list[Task] = []
        #: Functions that have had a task. The second one stays: they take turns with others, and would be packed for each call.
        self._seen: weakref.WeakSet[Callable[..., Any]] = weakref.WeakSet()
        self._come_back: collections.deque[Task] = collections.deque(maxlen=_TASKS)
        self._apply = Task(self._app, _main.apply, **{"name": "call", **options})
        self._options = {**options, **self._apply.chosen}
        self._apply.files, self._apply.prints = self._files, True
        #: Futures whose callbacks have not run, with their tasks.
        self._open: dict[Future, Task] = {}
        self._queue: collections.deque[tuple[futures.Future, Callable[[], Any]]] = collections.deque()
        #: Futures that count against the limit.
        self._running: set[futures.Future] = set()
        #: Threads that send calls of the queue now.
        self._pumping: set[int] = set()
        #: How many calls may be sent at a time; `None` before the first one.
        self._limit: float | None = None
        #: Not the condition itself: Ctrl-C can come between its `__enter__` and the block, and leave it locked.
        self._lock = threading.RLock()
        self._fewer_open = threading.Condition(self._lock)
        self._closed = False
        _executors[id(self)] = self

    def submit(self, fn: Callable[..., T], /, *args: Any, **kwargs: Any) -> futures.Future[T]:
        """Calls `fn(*args, **kwargs)` somewhere in the cluster."""
        task, own = self._task_of(fn)
        known, made = task.known(), _worker.called(_name(fn), args, kwargs)
        args = (fn, *args) if own else args
        return self._send(task, known, made, lambda: _pack.arguments(args, kwargs, _name(fn), own, known.uses.draws))

    def map(
        self, fn: Callable[..., T], *iterables: Iterable[Any], timeout: float | None = None,
        chunksize: int | None = None, buffersize: int | None = None,
    ) -> Iterator[T]:
        """Like the built-in `map`, in order. Short calls travel together; `chunksize` says how many, if not filch.

        All arguments are read at once, unless `buffersize` limits how many calls are ahead of their results.
        """
        for name, size in (("chunksize", chunksize), ("buffersize", buffersize)):
            if size is not None and size < 1:
                raise ValueError(f"{name} must be >= 1.")
        if chunksize is None and type(self).submit is not Executor.submit:  # That of a subclass sees each call, as in the standard library.
            return super().map(fn, *iterables, timeout=timeout, **({"buffersize": buffersize} if buffersize else {}))
        until = None if timeout is None else time.monotonic() + timeout
        task, own = self._task_of(fn)
        known = task.known()
        calls = zip(itertools.repeat(fn), *iterables) if own and iterables else zip(*iterables)
        options = self._options_of(fn)
        # Retries and time limits are those of what travels together.
        alone = any(map(options.get, ("retries", "timeout", "memory")))
        how = _worker.RAISES * alone | _worker.COPIES * (chunksize is None)

        def send(chunk: list[tuple], has_more: bool = False) -> futures.Future:
            made = _worker.called(_name(fn), chunk[0][own:]) + (f" or one of the next {len(chunk) - 1}" if len(chunk) > 1 else "")
            way = how | _worker.RAISES * (len(chunk) == 1)  # No other result is lost then, and the node knows of the failure.
            return self._send(task, known, made, lambda: _pack.chunk(chunk, way, _name(fn), own, known.uses.draws), has_more)

        if buffersize is not None:
            chunks = _chunked(calls, chunksize or 1)
            ahead = max(1, buffersize // (chunksize or 1))
            sent = collections.deque(send(chunk) for chunk in itertools.islice(chunks, ahead))
            return _results(sent, until, lambda: sent.extend(map(send, itertools.islice(chunks, 1))), self._drop)
        sent = collections.deque()
        if chunksize or alone:
            sent.extend(map(send, _chunked(calls, chunksize or 1)))
        else:
            count = min(filter(None, map(_length, iterables)), default=0)
            patience = min(_UNKNOWN + count * _ALONE, _PATIENCE, _PATIENCE if timeout is None else timeout)
            _send_measured(sent, send, calls, min(known.slots, self._limit or 1), time.monotonic() + patience)
        return _results(sent, until, lambda: None, self._drop)

    def _close(self) -> None:
        """Takes nothing more. If no other one is open, the next executor has new workers."""
        global _round
        was_open, self._closed = not self._closed, True
        if was_open and not self._is_of_joblib and all(one._closed or one._initializer for one in _alive()):
            _round += 1

    def __del__(self) -> None:
        try:
            self._close()
        except Exception:  # Its `__init__` may have failed, or the program ends.
            pass

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """Takes nothing more. Waits for what runs unless `wait` is false; `cancel_futures` drops what has not started."""
        with self._lock:
            self._close()
            if cancel_futures:
                self._cancel_queue()
            pending = list(self._open)
        if cancel_futures:
            self._drop(pending)
        elif wait and _session.is_in_callback() and sys.exc_info()[0] is not GeneratorExit and not all(future.done() for future in pending):
            _worker.tell("a callback cannot wait for the calls of an Executor, so it has gone on before their end: give them callbacks, too")
        if wait:
            self._wait()

    def kill_workers(self) -> None:
        """Takes nothing more, and cancels all calls, also those that run."""
        self.shutdown(wait=False, cancel_futures=True)
        with self._lock:
            left = list(self._open)
        for future in left:
            if future.withdraw and not future.done():
                future.withdraw(begun=True)

    terminate_workers = kill_workers

    def _cancel_queue(self) -> None:
        """Cancels the calls that `max_workers` holds back."""
        with self._lock:
            while self._queue:
                future, _ = self._queue.popleft()
                if future.cancel():
                    future.set_running_or_notify_cancel()

    def _wait(self) -> None:
        """Waits until all calls have ended, and what is called then. The thread that hands out results cannot, as when it collects garbage."""
        if not getattr(_callbacks, "here", False) and not _session.is_in_callback():
            with _session.waiting(), self._lock:
                self._fewer_open.wait_for(lambda: not self._open)

    def _wait_for_present(self) -> None:
        """Waits until the calls that are open now have ended, at the end of the program."""
        with _session.waiting():
            with self._lock:
                present = list(self._open)
            _session.tell_of_wait(present)
            with self._lock:
                for future in present:
                    while future in self._open:
                        self._fewer_open.wait()

    def _has_unsent(self) -> bool:
        with self._lock:
            return bool(self._pumping) or not all(future.cancelled() for future, _ in self._queue)

    def _forget(self, future: Future) -> None:
        with self._lock:
            self._open.pop(future, None)
            self._fewer_open.notify_all()

    def _find_limit(self) -> float:
        """Returns how many calls may be sent at a time. All, if the node has no more slots than `max_workers`, and is private, so that no others join it:
        to send one after the other takes some milliseconds for each."""
        if self._max_workers is None or self._app.session.private and self._max_workers >= sum(node.slots for node in self._app.nodes()):
            return float("inf")
        return self._max_workers

    def _drop(self, calls: Iterable[futures.Future]) -> None:
        """Cancels those of the calls that have not started. Those that a limit has let through to a private node count as started: it has slots for them."""
        sent = {future for future in calls if not futures.Future.cancel(future) and not future.done()}
        if sent and not _session.exiting() and (self._limit == float("inf") or not self._app.session.private):
            self._app.session.cancel_waiting(sent)

    def __reduce__(self):
        raise TypeError("functions on workers cannot use a pool, for they would wait for its slots; they can call functions directly")

    def __exit__(self, kind, error, trace):
        if kind is not None and _is_interrupt(kind) and not self._app.detached:
            self.shutdown(wait=False, cancel_futures=True)
            _session.interrupt()
        return super().__exit__(kind, error, trace)

    def _options_of(self, fn: Callable[..., Any]) -> dict[str, Any]:
        """Returns the options of this executor, and in their place those that a task has itself."""
        task = task_in(fn)
        if task is None:
            return self._options
        return {**overridden(self._options, task.chosen), "requirements": (*self._apply.options["requirements"], *task.options["requirements"])}

    def _task_of(self, fn: Callable[..., Any]) -> tuple[Task, bool]:
        """Returns the task that calls a function, and whether `fn` must travel with its arguments: what is made anew for each call, such as
        methods."""
        _nested.refuse_to_wait()
        self._limit = self._limit or self._find_limit()
        if self._initializer and not self._files:
            first, args = self._initializer
            cells = _pickler.name_cells(Inside((first, *filter(inspect.isfunction, args))))
            # Unlike those of all other executors, so that their workers are others. So of several threads, only one counts.
            files = [("initializer", _pack.initializer(first, args))]
            with self._lock:
                if not self._files:
                    self._cells, self._apply.files, self._files = cells, files, files
        if isinstance(fn, (Task, *_FUNCTIONS)) or inspect.isbuiltin(fn) and inspect.ismodule(fn.__self__) or _pickler.offered(fn):
            return self._task_for(fn, fn.run if isinstance(fn, Task) else fn), False
        inner = task_in(fn)
        return self._apply if inner is None else self._task_for(inner, _main.apply), True

    def _task_for(self, fn: Callable[..., Any], run: Callable[..., Any]) -> Task:
        """Returns the task of this executor that calls `run` with the name and the options of `fn`."""
        key = fn, run is _main.apply
        task = self._tasks.get(key)
        if task is None:
            if isinstance(fn, Task) and fn.app is not self._app and (fn.app.socket or fn.app.environment):
                _worker.tell(f"{fn.name}() runs with the node and the packages of its executor, not those of its app: use Executor(app=…)")
            task = self._tasks[key] = Task(self._app, run, **{"name": _name(fn), **self._options_of(fn)})
            task.files, task.prints = self._files, True
            self._latest = [*_without_outdated(self._latest[1 - _TASKS :], task.name), task]
            if fn in self._seen:
                self._come_back.append(task)
            elif type(fn).__weakrefoffset__:
                self._seen.add(fn)
        return task

    def _send(self, task: Task, known: Declared, made: str, pack: Callable[[], list[Any]], has_more: bool = False) -> futures.Future:
        known.session.refuse_in_child()
        future = Future(self._forget)
        known, data, luggage = task._packed(known, pack)
        if self._limit != float("inf"):
            luggage.hold()

        def send() -> None:
            is_followed = has_more and self._limit == float("inf")
            call, _ = known.session.call(known.handle, data, luggage, future, self._app.detached, made, is_followed, is_gated=True)
            future.withdraw = functools.partial(known.session.withdraw, call.number)

        future.add_done_callback(functools.partial(self._ended, known.session))
        try:
            with self._lock:
                if self._closed or _session.exiting() or _is_ending and not getattr(_callbacks, "here", False):
                    raise RuntimeError("cannot schedule new futures after shutdown")
                self._open[future] = task
                self._queue.append((future, send))
            self._pump()
        except BaseException:  # Nobody gets the future. If it has not left the queue, nothing else might end it.
            futures.Future.cancel(future)
            raise
        return future

    def _pump(self) -> None:
        """Sends what may run now. The handler of a signal may raise an exception between any two steps: that ends the call at hand."""
        thread, future = threading.get_ident(), None
        try:
            while True:
                with self._lock:
                    if not self._queue or self._limit is None or len(self._running) >= self._limit:
                        return
                    future, send = self._queue[0]
                    del self._queue[0]
                    self._pumping.add(thread)
                    if not future.set_running_or_notify_cancel():
                        continue
                    self._running.add(future)
                try:
                    send()
                except Exception as error:
                    future.set_exception(error)
                future = None
        except BaseException as error:  # Ctrl-C, or `sys.exit` in the handler of a signal: it is meant for the program.
            self._pumping.discard(thread)
            if future is not None and not future.done():
                future.set_exception(error)
            raise
        finally:
            self._pumping.discard(thread)

    def _ended(self, session: _session.Session, future: futures.Future) -> None:
        """Makes room for the next call. If the node has stayed away for too long, those that wait fail, too, and not one in each minute."""
        if future not in self._running and future.cancelled():  # It has never left the queue.
            return
        error = None if future.cancelled() else future.exception()
        is_away = isinstance(error, errors.NodeError) and self._queue and session.is_away()
        with self._lock:
            self._running.discard(future)
            waiting = [self._queue.popleft()[0] for _ in range(len(self._queue))] if is_away else ()
        for one in waiting:
            if one.set_running_or_notify_cancel():
                one.set_exception(error)
        if threading.get_ident() not in self._pumping:  # Else calls that fail at once would nest.
            self._pump()


def _before_handlers() -> None:
    """Waits for what the program has submitted. Not for more: a handler of `atexit` may be what stops those who go on."""
    for one in _alive():
        if not one._app.detached:
            one._wait_for_present()


def _at_exit() -> None:
    """Waits until the executors have done everything, as the standard library does, unless Ctrl-C ended the program. Detached calls need only be sent."""
    global _is_ending
    _is_ending = True
    for one in _alive():
        if one._is_of_joblib:  # Each result would send the next batch of a generator that nobody reads.
            one.kill_workers()
            continue
        if not one._app.detached:
            if not _session.is_interrupted():
                one._wait()
            continue
        if one._queue:
            _worker.tell(f"{len(one._queue)} detached calls wait in this program for their turn, because of max_workers; it ends when they are sent, and Ctrl-C drops them")
        while one._has_unsent():
            time.sleep(0.01)


def _interrupt() -> None:
    """Cancels what the executors have not sent, unless it is detached."""
    for one in _alive():
        if not one._app.detached:
            one._cancel_queue()


def _after_fork() -> None:
    """Leaves the open calls to the parent: nothing here would end them."""
    for one in _alive():
        one._open, one._queue, one._pumping, one._running, one._lock = {}, collections.deque(), set(), set(), threading.RLock()
        one._fewer_open = threading.Condition(one._lock)
        if one._initializer:  # It was packed to set the variables of the parent.
            one._files = []
            one._tasks.clear()


def _alive() -> list[Executor]:
    """Returns all executors, although other threads may make some meanwhile."""
    return [one for ref in _executors.valuerefs() if (one := ref()) is not None]


_executors: weakref.WeakValueDictionary[int, Executor] = weakref.WeakValueDictionary()
_session.before_interrupt.append(_interrupt)
_session.before_handlers.append(_before_handlers)
_session.before_exit.append(_at_exit)
os.register_at_fork(after_in_child=_after_fork)


def _without_outdated(tasks: list[Task], name: str) -> list[Task]:
    """Leaves out the earlier functions of a name as far as they are large, as workers do: a loop may make one for each file, with its data."""
    same = [task for task in tasks if task.name == name][-2::-1]
    sizes = itertools.accumulate(task._known.size if task._known else 0 for task in same)
    outdated = {task for task, size in zip(same, sizes) if size > _worker.OUTDATED}
    return [task for task in tasks if task not in outdated]


def _name(fn: Callable[..., Any]) -> str:
    return getattr(fn, "__qualname__", None) or type(fn).__name__


def _length(arguments: Iterable[Any]) -> int:
    """Returns how many arguments there are, or 0 if that is not known."""
    try:
        return operator.length_hint(arguments)
    except Exception:
        return 0


def _chunked(calls: Iterator[tuple], size: int) -> Iterator[list[tuple]]:
    while chunk := list(itertools.islice(calls, size)):
        yield chunk


def _send_measured(sent: collections.deque, send: Callable[..., futures.Future], calls: Iterator[tuple], slots: float, until: float) -> None:
    """Sends some calls alone, until one of them has told how long it takes, and the others together. From `until` on it does not wait for that."""

    def send_all(chunks: list[list[tuple]]) -> list[futures.Future]:
        # Large chunks take so long to pack that the first ones should begin meanwhile.
        sent.extend(new := [send(chunk, chunk is not chunks[-1] and len(chunk) < _FEW) for chunk in chunks])
        return new

    first = list(itertools.islice(calls, _FEW))
    if len(first) < _FEW:
        send_all([[call] for call in first])
        return
    calls = itertools.chain(first, calls)
    seconds: list[float] = []
    ended: set[futures.Future] = set()
    running: set[futures.Future] = set()
    while not seconds:
        if not ended and (len(running) < max(_FEW, 2 * slots) or time.monotonic() >= until):
            alone = send_all([[call] for call in itertools.islice(calls, max(_FIRST, len(sent)))])
            if not alone:
                return
            running.update(alone)
        with _session.waiting():
            ended, running = futures.wait(running, _MORE if time.monotonic() < until else 0, futures.FIRST_COMPLETED)
        # Those that have imported modules took longer than others will.
        seconds = [took for future in ended if not future.cancelled() and not future.exception() and (took := future.result()[3]) is not None]
    send_all([*_shrinking(list(calls), max(min(seconds), 1e-6), slots)])


def _shrinking(calls: list[tuple], each: float, slots: float) -> Iterator[list[tuple]]:
    """Cuts calls that take `each` seconds into chunks. Every slot gets some: later calls may take much longer."""
    most, at = min(_CHUNK, -(-len(calls) // max(12, 2 * slots)), _TOGETHER / each), 0
    while at < len(calls):
        size = max(1, int(min(most, max(_LEAST / each, (len(calls) - at) / (1.5 * slots)))))
        yield calls[at : at + size]
        at += size


def _results(
    sent: collections.deque, until: float | None, more: Callable[[], None], drop: Callable[[Iterable[futures.Future]], None]
) -> Iterator[Any]:
    """Yields the results of chunks in order. What is still to come is cancelled when nobody wants it any more."""
    try:
        while sent:
            left = None if until is None else until - time.monotonic()
            future = sent[0]
            values, error, trace, _ = future.result(left)
            del future
            sent.popleft()
            more()
            values.reverse()
            while values:
                yield values.pop()
            if trace is not None:
                raise _failures.raised(error, *trace)
    finally:
        drop(sent)
