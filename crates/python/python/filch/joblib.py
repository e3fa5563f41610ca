"""A joblib backend, so that scikit-learn's `n_jobs` means the machines of the cluster.

>>> import filch
>>> from joblib import parallel_config
>>> with parallel_config(backend="filch", requirements=["scikit-learn"]):
...     GridSearchCV(model, grid, n_jobs=-1).fit(x, y)
"""

from __future__ import annotations

import contextlib
import contextvars
import functools
import math
import sys
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

from joblib.parallel import AutoBatchingMixin, ParallelBackendBase

from . import _main, _options, _worker
from ._app import OPTIONS, Filch, task_in
from ._executor import Executor


class FilchBackend(AutoBatchingMixin, ParallelBackendBase):
    """Runs joblib's batches on every machine. Options are those of `Filch.task`, and `app` or `environment`."""

    supports_retrieve_callback = True
    default_n_jobs = -1
    #: A generator that was left may be closed when modules are gone, and threads have stopped with their locks.
    _is_too_late = staticmethod(sys.is_finalizing)

    def __init__(self, nesting_level: int | None = None, inner_max_num_threads: int | None = None, **options: Any):
        super().__init__(nesting_level=nesting_level, inner_max_num_threads=inner_max_num_threads)
        self._app = options.pop("app", None) or Filch(environment=options.pop("environment", None))
        self._options = options
        self._first: dict[str, Any] = {}
        self._pool: Executor | None = None
        #: Runs joblib's callbacks. They read the program's iterator, which may wait for other results.
        self._callbacks = ThreadPoolExecutor(1)
        #: Batches that may run at once.
        self._count = 1
        #: The same, unless that is all slots.
        self._most: int | None = None
        #: Time that the calls of the latest batch took in their worker, if that is known.
        self._seconds: float | None = None
        #: Least time that it took to send a batch.
        self._shortest = math.inf
        #: Has the settings of `decimal` and NumPy that the caller of `Parallel` has. Later batches are sent by another thread.
        self._context = contextvars.Context()

    def configure(self, n_jobs: int = 1, parallel: Any = None, **options: Any) -> int:
        """Takes the initializer that `Parallel` has got. All calls of `Parallel` share a pool, so they have no other options."""
        if wrong := [name for name in ("app", "environment", "max_workers", *OPTIONS) if name in options]:
            raise TypeError(f'`{wrong[0]}` is an option of parallel_config(backend="filch", …), not of Parallel')
        first = {name: options[name] for name in ("initializer", "initargs") if name in options}
        if self._pool is not None and (first or self._first):
            _worker.tell('calls of Parallel that overlap share one initializer: give each backend="filch" if they need their own')
        self._first = first
        self._count = super().configure(n_jobs, parallel, **options)
        self._most = None if n_jobs == -1 else self._count
        return self._count

    def compute_batch_size(self) -> int:
        """Retries and time limits are those of a batch, so with them each call is one."""
        return 1 if any(map(self._options.get, ("retries", "timeout", "memory"))) else super().compute_batch_size()

    def start_call(self) -> None:
        """A call of `Parallel` begins."""
        self._context = contextvars.copy_context()

    def effective_n_jobs(self, n_jobs: int | None) -> int:
        """All slots of the cluster for -1. At least 2, for with 1 joblib runs all in this program."""
        if n_jobs is None:  # scikit-learn asks so for what it does by default.
            return 1
        if n_jobs == 0:
            raise ValueError("n_jobs == 0 in Parallel has no meaning")
        slots = sum(node.slots for node in self._app.nodes())
        return max(2, slots + 1 + n_jobs) if n_jobs < 0 else n_jobs

    def submit(self, func: Any, callback: Callable[[Future], None] | None = None) -> Future:
        """Sends a batch."""
        if self._pool is None:
            self._pool = Executor(app=self._app, **{"max_workers": self._most, **self._options, **self._first})
            self._callbacks = ThreadPoolExecutor(1, "filch-joblib")
            self._pool._is_of_joblib = True
        if any((task := task_in(one)) and any(task.options.values()) for one, _, _ in func.items[:1]):
            _worker.tell("the options of a task do not count under joblib: give them to parallel_config()")
        func.items = [(_main.each_alone, (func.items,), {})]
        began = time.perf_counter()
        context = self._context.copy()
        context.run(_options.expected.set, False)
        try:
            future = context.run(self._pool.submit, func)
        except Exception as error:  # Later batches are sent in callbacks, whose errors nobody sees.
            future = Future()
            future.set_exception(error)
        self._shortest = min(self._shortest, time.perf_counter() - began)
        if callback is not None:
            future.add_done_callback(functools.partial(_hand_over, self._callbacks, callback))
        return future

    apply_async = submit  # joblib before 1.5

    def retrieve_result_callback(self, out: Future) -> Any:
        """The results of a batch."""
        results, _, _, self._seconds = out.result()[0]
        return results

    def batch_completed(self, batch_size: int, duration: float) -> None:
        """Leaves out what it costs to send any batch, as for large global variables: smaller ones would only make that worse."""
        fixed = self._shortest * 4 * self._count  # Each waits for the others, of which joblib sends two for a slot; and times vary.
        super().batch_completed(batch_size, max(self._seconds or duration, duration - fixed))

    def terminate(self) -> None:
        """The call is over."""
        if self._is_too_late():
            return
        if self._pool is not None:
            self._pool.shutdown(wait=False)  # What is left belongs to a call around this one.
            self._pool = None
        self._callbacks.shutdown(wait=False)
        self._shortest = math.inf
        self.reset_batch_stats()

    def abort_everything(self, ensure_ready: bool = True) -> None:
        """A batch has failed: the others are not wanted any more."""
        if self._is_too_late():
            return
        pool, self._pool = self._pool, None
        if pool is not None:
            pool.kill_workers()
        # A callback that came later would end the next call of the same `Parallel`, without results and without an error.
        with contextlib.suppress(RuntimeError):  # This is their thread.
            self._callbacks.shutdown()


def _hand_over(thread: ThreadPoolExecutor, callback: Callable[[Future], None], future: Future) -> None:
    """Runs a callback in that thread, or here if it has ended."""
    try:
        thread.submit(callback, future)
    except RuntimeError:
        callback(future)
