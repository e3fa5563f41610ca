"""Names that users of Celery, Dask and the standard library try first, and what to write here."""

from __future__ import annotations

_AGAIN = "`retries=3` calls the function again after any exception"
_NOW = "a call begins as soon as a slot is free"

_FOUND = "`app = Filch()` finds the node of this machine, and through it all others"
_PLAIN = "every machine takes every call, unless `on=` names some"

#: Options of tasks, executors and apps.
OPTIONS = {
    "acks_late": "when a machine fails, its calls run elsewhere",
    "autoretry_for": _AGAIN,
    "backend": _FOUND,
    "bind": f"{_AGAIN}, so there is no `self.retry`",
    "broker": _FOUND,
    "countdown": _NOW,
    "default_retry_delay": _AGAIN,
    "eta": _NOW,
    "expires": "cancel the result when it is not wanted any more",
    "ignore_result": "results that nobody reads do no harm",
    "link": "`r.future.add_done_callback(f)` calls `f` here when there is a result",
    "link_error": "`r.future.add_done_callback(f)` calls `f` here when there is a result",
    "max_retries": _AGAIN,
    "max_tasks_per_child": "a worker whose memory grows by 1 GiB is replaced",
    "mp_context": "workers are programs of their own",
    "pure": "each call runs, also with the same arguments",
    "queue": f"{_PLAIN}; those with a higher `priority` go first",
    "rate_limit": "`Executor(max_workers=2)` limits how many calls run at once",
    "retry_kwargs": _AGAIN,
    "retry_backoff": _AGAIN,
    "soft_time_limit": "the option is `timeout`",
    "time_limit": "the option is `timeout`",
    "workers": _PLAIN,
}

#: Methods of tasks.
METHODS = {
    "apply": "`f(1, 2)` calls the function here",
    "chunks": "`Executor().map(f, values, chunksize=10)` does this",
    "map": "`Executor().map(f, values)` does this",
    "options": "`f.apply_async((1, 2), cpus=4)` calls it with options",
    "remote": "`f.delay(1, 2)` calls it",
    "retry": f"raise an exception, for {_AGAIN}",
    "s": "`f.delay(1, 2)` calls it now, and `functools.partial(f, 1)` keeps arguments for later",
    "starmap": "`Executor().map(f, *zip(*pairs))` does this",
}
METHODS["si"] = METHODS["signature"] = METHODS["subtask"] = METHODS["s"]

#: Methods of results.
RESULTS = {
    "done": "`r.ready()`, or `r.future.done()`",
    "exception": "`r.get(propagate=False)` returns it",
    "forget": "results go by themselves",
    "info": "`r.result`",
}

#: Methods of apps.
APPS = {
    "AsyncResult": "`app.result(id)`",
    "apply_async": "`f.apply_async((1, 2), priority=5)`, with `@app.task` above `f`",
    "autodiscover_tasks": "import the modules of your tasks",
    "close": "the connection ends with the program",
    "conf": "options are arguments: `@app.task(timeout=60)`",
    "control": "`app.result(id).cancel()` ends a call; `app.nodes()` lists the machines",
    "delay": "`f.delay(1, 2)`, with `@app.task` above `f`",
    "gather": "`[r.get() for r in results]`",
    "map": "`Executor().map(f, values)`",
    "scatter": "`File(path)` as an argument, or a global variable, is sent once to each machine",
    "send_task": "import the function, and call `f.delay(1)`",
    "submit": "`Executor().submit(f, 1)`, or `app.task(f).delay(1)`",
}

#: What people import.
IMPORTS = {
    "Celery": "`app = Filch()`",
    "Client": "`app = Filch()`, and `Executor()` has `submit` and `map`",
    "Pool": "`Executor()` has `submit` and `map`",
    "LocalCluster": "`app = Filch()`; without a node it starts one that ends with the program",
    "chain": "`g.delay(f.delay(x))`: a result that is still to come is an argument, too",
    "chord": "`g.delay([f.delay(x) for x in values])`",
    "delayed": "`app.task(f).delay(1)`",
    "get_task_logger": "`logging.getLogger(__name__)`",
    "group": "`[f.delay(x) for x in values]`",
    "signature": "`functools.partial(f, 1)`",
    "shared_task": "`@app.task`, with `app = Filch()`",
    "wait": "`concurrent.futures.wait([r.future for r in results])`",
}


def attribute(what: str, name: str, known: dict[str, str]) -> AttributeError:
    """The error for an unknown attribute. What people import elsewhere, such as `chain`, they try here, too."""
    hint = known.get(name) or IMPORTS.get(name)
    return AttributeError(f"{what} has no {name!r}" + (f": {hint}" if hint else ""))


class _Missing:
    """An attribute of a task that only says what to write."""

    def __init__(self, name: str):
        self.name = name

    def __get__(self, *_: object) -> None:
        raise attribute("a task", self.name, METHODS)


class OfTasks:
    """Gives tasks these hints. A `__getattr__` would make each `delay` a tenth slower."""

    def __dir__(self) -> list[str]:
        return [name for name in super().__dir__() if hasattr(self, name)]


for _name in METHODS | IMPORTS:
    setattr(OfTasks, _name, _Missing(_name))


def option(name: str, known: list[str]) -> TypeError:
    """The error for an unknown option."""
    hint = f": {OPTIONS[name]}" if name in OPTIONS else ""
    return TypeError(f"there is no option {name!r}{hint}. Options are {', '.join(known)}")
