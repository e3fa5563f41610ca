"""Calls whose arguments are results of other calls.

Such a call is sent as soon as these results are there. If the program ends before, or wants to know the id of the call, it is sent at once, and the
cluster waits for them.

Nothing here is locked: a thread that waits for a lock waits for its turn in Python, too, and that takes longer than a call. Instead each step is one
that Python does as a whole, such as `list.pop`.
"""

from __future__ import annotations

import queue
import threading
from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING, Any

from . import _output

if TYPE_CHECKING:
    from ._session import Pending

#: Seconds between two looks at whether the node has the calls that others need.
_PACE = 0.01
#: The most jobs that a job can wait for in the cluster.
MOST_JOBS = 1024


class Held:
    """A call that is not sent yet."""

    __slots__ = "missing", "pending", "send", "uses"

    def __init__(self, pending: Pending, uses: Sequence[Pending], send: Callable[[list[str]], None]):
        self.pending, self.uses, self.send = pending, uses, send
        #: One entry for each result that is still to come.
        self.missing = [None] * len(uses)

    def jobs(self) -> list[str]:
        """Returns the jobs that are sent, and whose results are still to come."""
        return sorted({call.job for call in self.uses if call.job and not call.future.done()})


class Graph:
    """The calls of a session that are not sent yet."""

    def __init__(self) -> None:
        self.held: dict[Pending, Held] = {}
        #: Calls whose results are there, and lists of calls that are wanted at once.
        self._ready: queue.SimpleQueue[Held | list[Pending]] = queue.SimpleQueue()
        self._thread: threading.Thread | None = None

    def hold(self, held: Held) -> None:
        """Keeps a call until the results that it needs are there."""
        if self._thread is None:
            # It may have to wait until the node takes more, and the one for results must not.
            self._thread = _output.Lasting(self._run, "filch-graph")
            self._thread.start()
        self.held[held.pending] = held
        for call in held.uses:
            vars(call).setdefault("then", []).append(held)
            if call.future.done():
                self.tell(call)

    def tell(self, call: Pending) -> None:
        """Tells the calls that need the result of this one that it has ended."""
        while call.then:
            try:
                held = call.then.pop()
            except IndexError:
                return
            held.missing.pop()
            if not held.missing:
                self._ready.put(held)

    def hurry(self, calls: Iterable[Pending]) -> None:
        """Sends calls without waiting for the results that they need, and those on the way to them."""
        if wanted := [call for call in calls if call in self.held]:  # Before the first `hold`, nobody would take them.
            self._ready.put(wanted)

    def drop(self, call: Pending) -> bool:
        """Forgets a call. Returns whether it was not sent yet."""
        return self.held.pop(call, None) is not None

    def _run(self) -> None:
        soon: dict[Pending, Held] = {}
        while True:
            try:
                self._take(self._ready.get(timeout=_PACE if soon else None), soon)
            except queue.Empty:
                self._look(soon)

    def _look(self, soon: dict[Pending, Held]) -> None:
        for held in list(soon.values()):
            if not all(call.job or call.future.done() for call in held.uses):
                continue
            if held.pending in self.held and len(held.jobs()) > MOST_JOBS:
                _output.tell(f"a call needs the results of more than {MOST_JOBS} jobs, so it stays in this program until enough of them have ended")
            else:
                del soon[held.pending]
                self._send(held)

    def _take(self, wanted: Held | list[Pending], soon: dict[Pending, Held]) -> None:
        if isinstance(wanted, Held):
            self._send(wanted)
            return
        while wanted:
            held = self.held.get(wanted.pop())
            if held and held.pending not in soon:
                soon[held.pending] = held
                wanted += held.uses

    def _send(self, held: Held) -> None:
        if self.drop(held.pending):
            held.send(held.jobs())


def failed(uses: Iterable[Pending]) -> Any:
    """Returns the first of these calls that has ended without a result."""
    ended = (call for call in uses if call.future.done() and not call.is_unreadable)
    return next((call for call in ended if call.future.cancelled() or call.future.exception() is not None), None)
