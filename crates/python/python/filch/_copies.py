"""Waits until calls are on disks. A node answers for a call before that, and the program sends it again if the node has lost it; so nobody else may
count on it until then."""

from __future__ import annotations

import contextlib
import itertools
import time
from collections.abc import Iterator
from typing import TYPE_CHECKING

from . import _worker, errors

if TYPE_CHECKING:
    from ._session import Pending, Session

#: Seconds after which the program hears what its end waits for, and after which nothing waits any longer.
_LONG, _MOST = 3, 60
#: Seconds for which a task waits for other nodes. They count to its time limit, and a node that sleeps is missed only later.
_IN_TASK = 1
#: Bytes of long results that a program with a private node keeps for their ids.
_HELD = 256 << 20


def _looks(most: float = _MOST) -> Iterator[float]:
    """Yields the seconds since the first time, more and more seldom, until `most`."""
    began = time.monotonic()
    while (took := time.monotonic() - began) < most:
        yield took
        time.sleep(min(0.1, 0.0001 + took / 4))


def _has(session: Session, job: str, most: int) -> bool:
    """Whether a job has the copies that it can have, up to `most`."""
    try:
        return session.native.has_copies(job, most)
    except errors.NodeError:  # Its calls end, or get another job.
        return False


def wait_for_one(session: Session, call: Pending) -> None:
    """Waits until the node has a call on its disk, so that its id holds after a restart. One that has ended was there before it began."""
    for _ in _looks() if session.private is None else ():
        job = str(call.job)
        if call.future.done() or call.lost:  # The latter after a fork: the session is that of the parent.
            return
        if job in (call.on_disk, session.on_disk) or _has(session, job, 1):
            call.on_disk = session.on_disk = job
            return


def keep_result(session: Session, call: Pending) -> None:
    """Tells the node that somebody has the id of a call. Its result comes to this program, and would else count as fetched."""
    if session.over or call.lost or call.is_wanted:  # After a fork, the session is over.
        return
    call.is_wanted = True
    hold_result(session, call)
    if session.private is None and call.job != session.wanted:
        with contextlib.suppress(errors.NodeError):  # An older node does not know the request.
            session.native.want(str(call.job))
            session.wanted = call.job


def hold_result(session: Session, call: Pending) -> None:
    """Keeps a result that only this program has, if somebody has its id. The oldest ones go beyond `_HELD`, but never the latest."""
    if call.is_wanted and call.size and call.future.done():
        session.held[str(call.job), call.task] = latest = session.without_value(call)
        held = session.held.copy()
        excess = sum(one.size for one in held.values()) - _HELD
        for place, old in held.items():
            if excess > 0 and old is not latest:
                excess -= old.size
                session.held.pop(place, None)


def wait_in_task(session: Session, calls: list[Pending]) -> None:
    """Waits until the calls that a task has made are on the disk of its node, and for a moment until they are on another one."""
    for call in calls:
        wait_for_one(session, call)
    left = {str(call.job): call for call in calls}
    for _ in _looks(_IN_TASK):
        left = {job: call for job, call in left.items() if not call.future.done() and not _has(session, job, 2)}
        if not left:
            return


def wait_for_all(session: Session) -> None:
    """Waits until the calls without a result have their copies, as `filch submit` does, so that this machine may be turned off."""
    kept = session.copied
    for took in _looks():
        left = set(session.calling.jobs()) - kept
        kept.update(itertools.takewhile(lambda job: _has(session, job, 255), left))
        if left <= kept:
            return
        if session.is_away():
            return _worker.tell("the node has gone away, and may have lost the last calls: `filch up` starts it again, `filch ls` shows what it has")
        if took > _LONG:
            _worker.tell("the arguments of calls are still being stored and copied; this program waits for that, up to a minute")
    _worker.tell("some calls do not have all their copies yet: leave this node running, `filch ls` shows when they do")
