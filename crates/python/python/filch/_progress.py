"""A bar for terminals and notebooks."""

from __future__ import annotations

import contextlib
import queue
import sys
import threading
import time
import weakref
from collections.abc import Iterable, Iterator
from concurrent import futures
from typing import Any, TextIO

from . import _session


def as_completed(results: Iterable[Any], timeout: float | None = None) -> Iterator[Any]:
    """Yields the given results or futures as they end. Raises `TimeoutError` if some take longer than `timeout` seconds.

    >>> for done in as_completed([resize.delay(photo) for photo in photos]):
    ...     done.get()
    """
    # Results that were found by one id have one future.
    owners: dict[Any, list[Any]] = {}
    watched: weakref.WeakSet[Any]  # What has been yielded may go, with its value.
    results, waiter, watched = dict.fromkeys(results), _Waiter(), weakref.WeakSet()
    try:
        with _session.waiting():
            for item in results:
                owners.setdefault(_future(item), []).append(item)
            del results
            end = None if timeout is None else time.monotonic() + min(timeout, threading.TIMEOUT_MAX / 2)
            count = len(owners)
            for future in owners:
                with future._condition._lock:
                    if future._state in ("PENDING", "RUNNING"):
                        watched.add(future)
                        future._waiters.append(waiter)
                    else:
                        waiter.add_result(future)
            if any(isinstance(future, _session.Interruptible) for future in watched):
                _session.refuse_in_callback()
            while owners:
                try:
                    future = waiter.ended.get(timeout=None if end is None else max(0, end - time.monotonic()))
                except queue.Empty:
                    raise futures.TimeoutError(f"{len(owners)} (of {count}) futures unfinished") from None
                yield from owners.pop(future)
    finally:
        for future in list(watched):
            with future._condition._lock, contextlib.suppress(ValueError):
                future._waiters.remove(waiter)


def _future(item: Any) -> Any:
    """Returns the future of a result, which does not count as a look at it; a future as it is."""
    return getattr(item, "_awaited", item)


class _Waiter:
    """Hears of futures that end, as a waiter of `concurrent.futures` does. Its `as_completed` takes their locks in Python, all at once, and Ctrl-C
    then leaves some of them locked."""

    def __init__(self) -> None:
        self.ended: queue.SimpleQueue[Any] = queue.SimpleQueue()
        self.add_result = self.add_exception = self.add_cancelled = self.ended.put


def progress(results: Iterable[Any], *, file: TextIO | None = None, timeout: float | None = None) -> Iterator[Any]:
    """Yields the given results or futures as they end, and shows on stderr how many have.

    >>> for done in progress([resize.delay(photo) for photo in photos]):
    ...     done.get()
    """
    results = list(results)
    bar = _Bar(len(results), file or sys.stderr)
    try:
        for item in as_completed(results, timeout):
            future = _future(item)
            bar.step(failed=not future.cancelled() and future.exception() is not None)
            yield item
    finally:
        bar.end()


class _Bar:
    """Rewrites its line on a terminal and in a notebook; elsewhere writes one line at the end."""

    def __init__(self, total: int, out: TextIO):
        self.total, self.out = total, out
        self.done = self.failed = 0
        self.began = time.monotonic()
        self.shown = 0.0
        self.live = out.isatty() or type(out).__module__.startswith("ipykernel")

    def step(self, failed: bool) -> None:
        self.done += 1
        self.failed += failed
        now = time.monotonic()
        if self.live and (now - self.shown > 0.1 or self.done == self.total):
            self.shown = now
            self.out.write("\r" + self.line())
            self.out.flush()

    def line(self) -> str:
        width = 30
        full = width * self.done // max(1, self.total)
        took = time.monotonic() - self.began
        left = took / max(1, self.done) * (self.total - self.done)
        text = f"[{'#' * full}{'.' * (width - full)}] {self.done}/{self.total}"
        text += f", {self.failed} failed" if self.failed else ""
        return text + (f", {left:.0f} s left   " * bool(self.done) if self.done < self.total else f" in {took:.1f} s      ")

    def end(self) -> None:
        self.out.write(("\r" if self.live else "") + self.line().rstrip() + "\n")
        self.out.flush()
