"""A bar for terminals and notebooks."""

from __future__ import annotations

import queue
import sys
import time
from collections.abc import Iterable, Iterator
from concurrent import futures
from typing import Any, TextIO

from . import _session


def as_completed(results: Iterable[Any], timeout: float | None = None) -> Iterator[Any]:
    """Yields the given results or futures as they end. Raises `TimeoutError` if some take longer than `timeout` seconds.

    >>> for done in as_completed([resize.delay(photo) for photo in photos]):
    ...     done.get()
    """
    # Not that of `concurrent.futures`: it takes the locks of all futures at once, and Ctrl-C then leaves some of them locked.
    end = None if timeout is None else time.monotonic() + timeout
    ended: queue.SimpleQueue[Any] = queue.SimpleQueue()
    # Results that were found by one id have one future.
    owners: dict[Any, list[Any]] = {}
    results = dict.fromkeys(results)
    try:
        with _session.waiting():
            for item in results:
                owners.setdefault(getattr(item, "future", item), []).append(item)
            if _session.is_in_callback() and not all(future.done() for future in owners):
                _session.refuse_in_callback()
            count = len(owners)
            for future in owners:
                ended.put(future) if future.done() else future.add_done_callback(ended.put)
            while owners:
                try:
                    future = ended.get(timeout=None if end is None else max(0, end - time.monotonic()))
                except queue.Empty:
                    raise futures.TimeoutError(f"{len(owners)} (of {count}) futures unfinished") from None
                yield from owners.pop(future)
    finally:
        for future in owners:  # A page may wait with a time limit again and again.
            _session.forget_callback(future, ended.put)


def progress(results: Iterable[Any], *, file: TextIO | None = None, timeout: float | None = None) -> Iterator[Any]:
    """Yields the given results or futures as they end, and shows on stderr how many have.

    >>> for done in progress([resize.delay(photo) for photo in photos]):
    ...     done.get()
    """
    results = list(results)
    bar = _Bar(len(results), file or sys.stderr)
    try:
        for item in as_completed(results, timeout):
            future = getattr(item, "future", item)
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
        return text + (f", {left:.0f} s left   " if self.done < self.total else f" in {took:.1f} s      ")

    def end(self) -> None:
        self.out.write(("\r" if self.live else "") + self.line().rstrip() + "\n")
        self.out.flush()
