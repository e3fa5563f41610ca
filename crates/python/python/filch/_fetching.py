"""Gets long values that have stayed on the node, for callers that cannot wait as long as that may take."""

from __future__ import annotations

import collections
import os
import threading
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any

#: Values that are on their way from one node at a time. Each takes a thread and a connection, also while it waits for a machine that is away.
_AT_ONCE = 32


class Left:
    """A value on the node. Only its bytes come in the background: to unpickle them may need an import that the caller is in."""

    def __init__(self, node: str, fetch: Callable[[], Any]):
        self._node, self._fetch = node, fetch
        self._got: Any = None
        self._try: tuple[_Queue, Future] | None = None

    def take(self) -> Any:
        """Returns what has come, or else fetches it now."""
        if (got := self._got) is None:
            self._got = got = self._fetch()
        return got

    def forget(self) -> None:
        """Drops what has come, for it names a file that is gone."""
        self._got = None

    def begin(self) -> Future:
        """Returns a future that is done when the bytes are here, or have failed to come."""
        queue = _queues.setdefault(self._node, _Queue())
        with queue.lock:
            if self._try and self._try[0] is queue and not self._try[1].done():
                return self._try[1]
            self._try = queue, (future := Future())
            if self._got is not None:
                future.set_result(None)
                return future
            queue.waiting.append((self, future))
            if queue.threads == _AT_ONCE:
                return future
            queue.threads += 1
        try:
            threading.Thread(target=queue.work, name="filch-fetch", daemon=True).start()
        except RuntimeError:  # Python is ending, or has no thread to give.
            queue.work()
        return future


class _Queue:
    """The values that this process waits for from one node."""

    def __init__(self) -> None:
        self.lock, self.threads = threading.RLock(), 0
        self.waiting: collections.deque[tuple[Left, Future]] = collections.deque()

    def work(self) -> None:
        while True:
            with self.lock:
                if not self.waiting:
                    self.threads -= 1
                    return
                left, future = self.waiting.popleft()
            try:
                left.take()
            except BaseException as error:
                future.set_exception(error)
                if isinstance(error, KeyboardInterrupt):  # In the thread of the caller.
                    with self.lock:
                        self.threads -= 1
                    return
            else:
                future.set_result(None)


_queues: dict[str, _Queue] = {}
os.register_at_fork(after_in_child=_queues.clear)
