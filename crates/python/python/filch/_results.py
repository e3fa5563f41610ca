"""Results that a call gets as arguments, on its worker. The node of this machine has them, or gets them from others."""

import base64
import http.client
import importlib
import json
import operator
import os
import socket
import sys

worker = sys.modules["filch_worker"]
#: What the call that runs has asked for, and the answers.
latest: tuple = (None, [])
#: Results that were read before a call has asked for them, by their job: the first task, and those from there on.
ahead: dict = {}
#: Most of them for one job, and most jobs: those of a large graph take turns.
AHEAD, JOBS = 256, 64


class Failed(Exception):
    """A result that is an error. The call that needs it ends in the same way."""

    def __init__(self, packed: bytes, why: str):
        super().__init__(why)
        self.packed = packed
        #: Whether nodes that are away may have the result, or this one has no connection to spare. The call gives its slot back then.
        self.may_come = False
        #: The request that the node has refused.
        self.path = ""


class Node(http.client.HTTPConnection):
    """A connection to the node."""

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX)
        worker.connect(self.sock, os.environ["FILCH_SOCKET"])

    def ask(self, path: str) -> http.client.HTTPResponse:
        """Returns an answer to read."""
        try:
            self.request("GET", path)
            answer = self.getresponse()
            problem = answer.status != 200 and {"detail": answer.reason, **json.load(answer)}
        except (ConnectionError, http.client.BadStatusLine) as error:  # It drops connections for which it has no room.
            problem = {"code": "refused", "detail": str(error)}
        if problem:
            refusal = unavailable(problem)
            refusal.path = path
            raise refusal
        return answer


class ErrorsModule:
    """Becomes the module `filch.errors` in the program. A worker may not have it."""

    def __reduce__(self):
        return importlib.import_module, ("filch.errors",)


class ErrorByName:
    """Becomes an exception of that module."""

    def __init__(self, kind: str, why: str):
        self.make = operator.methodcaller(kind, why)

    def __reduce__(self):
        return self.make, (ErrorsModule(),)


def failed(error, why: str, node: str = "") -> Failed:
    """Returns what ends the call with this error."""
    return Failed(worker.pickle.dumps((worker.pickle.dumps(error), (why, "", node))), why)


def gone(why: str) -> Failed:
    """Returns the error for a result that cannot be had."""
    return failed(ErrorByName("NodeError", why), why)


def unavailable(problem: dict) -> Failed:
    """Returns the error for a problem that the node has named."""
    if problem.get("code") == "no_such_task":
        why = "no such task: %s" % problem.get("detail")
        return failed(ErrorByName("NoSuchJob", why), why)
    may_come = bool(problem.get("away")) or problem.get("code") in ("unreachable", "refused", "draining")
    error = gone("the result of an earlier call %s: %s" % ("cannot be had" if may_come else "is gone", problem.get("detail")))
    error.may_come = may_come
    return error


def get(number: int):
    """Returns the value of a result that the arguments name."""
    global latest
    if latest[0] is not worker.asked:
        latest = worker.asked, [one for asked in worker.asked for one in results(asked)]
    job, result = latest[1][number]
    packed = data(job, result.get("value", {"text": ""}))
    if result["state"] != "succeeded":
        from concurrent.futures import CancelledError

        why = ending(result)
        kind = "TaskTimeout" if result.get("cause") == "timed_out" else "TaskFailed"
        error = CancelledError(why) if is_cancelled(result) else ErrorByName(kind, why)
        if isinstance(packed, str):
            with open(packed, "rb") as file:
                packed = file.read()
        raise Failed(packed, why) if packed else failed(error, why, result.get("node", {}).get("name", ""))
    if isinstance(packed, str):
        return worker.read(packed)
    if packed[:8] == worker.NOTED:
        packed = worker.without_notes(packed)
    if (path := worker.shared(packed)) and not os.path.exists(path):
        raise gone("the result of an earlier call is gone: the program has dropped it, and its private node keeps no long results")
    return worker.unpack(packed)


def is_cancelled(result: dict) -> bool:
    return "cancelled" in (result["state"], result.get("cause"))


def ending(result: dict) -> str:
    """Says why a call has no result."""
    if is_cancelled(result):
        return worker.ARGUMENT_CANCELLED
    cause = result.get("cause", "it crashed")
    cause = " ".join("%s %s" % part for part in cause.items()).removeprefix("function ") if isinstance(cause, dict) else cause.replace("_", " ")
    return cause if cause.startswith("a call whose") else "a call whose result this one needs has failed: " + cause.removesuffix(worker.MISSING)


def results(asked) -> list:
    """Returns a result that came along, or those of some tasks of a job."""
    if isinstance(asked, dict):
        return [(asked.pop("job", ""), {"state": "succeeded", "value": asked})]
    job, lo, hi = asked
    if hi > lo + 1:
        return read(job, lo, hi - lo, True)
    return [from_ahead(job, lo) or read(job, lo, 1, True)[0]]


def from_ahead(job: str, task: int):
    """Returns a result that was read with earlier ones. If calls ask for those of a job in their order, more and more are read at a time."""
    first, found = ahead.pop(job, (None, ()))
    if first is None:
        first = task
    elif not first <= task < first + len(found):
        follows = 0 <= task - first - len(found) <= AHEAD
        try:
            first, found = task, read(job, task, min(AHEAD, 8 + 4 * len(found) * follows), False)
        except Exception:  # The request for this one alone says why, or is one that an older node knows.
            first, found = task, ()
    ahead[job] = first, found
    if len(ahead) > JOBS:
        del ahead[next(iter(ahead))]
    return found[task - first] if found and found[task - first][1]["state"] == "succeeded" else None


def read(job: str, lo: int, count: int, waits: bool) -> list:
    """Returns some results of a job. Unless it `waits`, only those before the first one that is not there."""
    if waits:
        which = "follow=true&" + ("task=%d" if count == 1 else "ordered=true&from=o%d") % lo
    else:
        which = "task=%d&count=%d" % (lo, count)
    node = Node("node")
    try:
        found: list = []
        for line in node.ask("/v1/jobs/%s/results?stage=visible&%s" % (job, which)):
            (kind, said), = json.loads(line).items()
            if not waits and (kind != "result" or said["task"] != lo + len(found)):
                return found
            if kind == "result":
                found += [(job, said)] * min(said.get("count", 1), count - len(found))
            if len(found) == count:
                return found
            if kind == "problem":
                raise unavailable(said)
        raise gone("the result of an earlier call is gone")
    finally:
        node.close()


def data(job: str, said: dict):
    """Returns the bytes of a value, or the path of a file that has them."""
    (kind, value), = said.items()
    if kind == "file":
        return value
    if kind == "text":
        return value.encode()
    if kind == "base64":
        return base64.b64decode(value)
    node = Node("node")
    try:
        place = "/v1/blobs/%s%%s?job=%s" % (value["id"], job)
        path = value["len"] >= worker.LONG and json.load(node.ask(place % "/file"))["path"]
        return path if path and os.access(path, os.R_OK) else node.ask(place % "").read()
    finally:
        node.close()
