"""Tells a program why its calls wait: no machine can run one, other jobs have the slots, or a callback does not return."""

from __future__ import annotations

import json
import sys
import time
import traceback
from collections.abc import Iterator
from types import FrameType
from typing import TYPE_CHECKING

from . import _output, _worker, errors

if TYPE_CHECKING:
    from ._session import Session

#: Seconds between two looks: at first, and at most while the same calls wait.
_PAUSE = 2.5, 20
#: The oldest calls that are watched; the jobs that are asked about at each look, and those that are named.
_WATCHED, _JOBS = 16, 3
#: What tasks wait for in `filch explain` that comes by itself.
_PASSING = {"slot", "step", "job", "delay", "room", "limit", "steward"}


def watch(session: Session) -> None:
    """Shows each reason once for calls that were open at two looks in a row, and looks for nodes that will need wheels. Ends with the session."""
    before: set[str] = set()
    told: set[str] = set()
    pause, count, blocked = _PAUSE[0], 0, None
    while not session.over:
        time.sleep(pause)
        last_blocked, blocked = blocked, _blocked_callback(session)
        if blocked and blocked is last_blocked:
            name = blocked.f_code.co_name
            _worker.tell(f"the callback {name}() has run for seconds, and no results arrive until it returns: if it waits for a call, give that call a callback instead")
        try:
            if session.owes_wheels and not session.others_have_come:
                session.others_have_come = any(name != session.native.name for name, *_ in session.native.nodes())
            jobs = {call.job for call in session.open(_WATCHED)[:_WATCHED] if call.job}
            if session.private and session.nested:  # The program waits for the calls of its tasks, too.
                jobs.update(job for job, _, _ in session.native.jobs(True))
            old, before = jobs & before, jobs
            last, count = count, session.calling.counts()[0]
            for about, text in _reasons(session, old, count == last) if old else ():
                if about not in told:
                    told.add(about)
                    _output.show(f"filch: {text}\n", sys.stderr)
        except (errors.NodeError, OSError) as error:
            # Calls hear themselves of a node that is gone, but of one that is silent only after minutes.
            if "has not answered" in str(error) and "silent" not in told and session.open(1):
                told.add("silent")
                _output.show(f"filch: calls of this program wait: {error}\n", sys.stderr)
            continue
        pause, told = (min(2 * pause, _PAUSE[1]), told) if old else (_PAUSE[0], set())


def _blocked_callback(session: Session) -> FrameType | None:
    """Returns the frame of a callback that holds up open calls."""
    frame = sys._current_frames().get(session.listener.ident)
    if not frame or not session.open(1):
        return None
    stack = [one for one, _ in traceback.walk_stack(frame)]
    called = (one for one, caller in zip(stack, stack[1:]) if caller.f_code.co_name == "_invoke_callbacks")
    return next((one for one in called if not str(one.f_globals.get("__name__")).startswith(("filch.", "concurrent."))), None)


def _reasons(session: Session, own: set[str], is_still: bool) -> Iterator[tuple[str, str]]:
    """Yields why some of these jobs do not run, each with what it is about. `is_still`: the program has as many open calls as before."""
    active = {job: (name, running) for job, name, running in reversed(session.native.jobs(True))}
    # A shorter id would mean all calls of that program.
    busy = {job: f"{name} ({job[:16]})" for job, (name, running) in active.items() if running}
    is_shut_out = is_still and busy and not session.private and not any(call.job in busy for call in session.open())
    asked = [job for job in active if job in own and not active[job][1]][:_JOBS]
    for job in asked:
        for wait in json.loads(session.ask("explain", job, "--json") or "{}").get("waits", ()):
            ((kind, details),) = wait["for"].items() if isinstance(wait["for"], dict) else ((wait["for"], {}),)
            if kind not in _PASSING:
                name = active[job][0] if job in active else f"job {job[:8]}"
                if why := session.ask("explain", job).rstrip():  # It may have begun just now.
                    yield job, f"{name} does not begin: {why}"
            elif kind == "job" and details["job"] not in asked and len(asked) < 4 * _JOBS:
                asked.append(details["job"])
            elif kind in ("slot", "room") and is_shut_out:
                names = ", ".join([*busy.values()][:_JOBS] + ["…"] * (len(busy) > _JOBS))
                yield "slots", f"calls of this program wait; the slots are busy with {names}. `filch cancel JOB` ends a job"
