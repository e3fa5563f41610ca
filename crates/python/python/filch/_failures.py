"""Makes the exception of a call that has no result, with the place where it failed and what to do."""

from __future__ import annotations

import contextlib
import itertools
import os
import pickle
import re
import signal
import sys

from . import _imports, _install, errors

#: With this line `faulthandler` begins.
_STACK = "Stack (most recent call first):\n"
#: The last line in the log of a task that has exceeded its limit of memory.
_LIMIT = re.compile(r".*filch: the task took (.*) \(--mem\)")


def failure(what: str, value: bytes | None, text: str, stderr: str, call: str) -> BaseException:
    """The exception for a call that has no result."""
    if what == "raised":
        error, texts = pickle.loads(value or b"")
        return raised(error, *texts, text=text, call=call)
    if what in ("late", "crashed"):
        return _noted(_stopped(what, text, stderr), call and f"the call was {call}")
    return (errors.NoSuchJob if text.startswith(("no such job", "no such task")) else errors.NodeError)(text)


def _stopped(what: str, text: str, stderr: str) -> BaseException:
    """The exception for a call whose worker has ended, with the place where the function was then."""
    said, _, stack = stderr.partition(_STACK)
    lines = [line for line in said.splitlines() if line and line not in (f"filch: {text}", _install.CANNOT) and not line.startswith("Fatal Python")]
    last = "\n".join(lines[-5:])
    if what == "late":
        error: BaseException = errors.TaskTimeout(text)
    elif lines and (took := _LIMIT.fullmatch(lines[-1])):
        error = errors.TaskFailed(f"its worker was ended, for it took {took[1]} (the option `memory`, for which also counts what earlier calls have left there)")
    else:
        why = "no node could install the packages" if _install.CANNOT in said else _crash(text)
        error = errors.TaskFailed(f"{why}: {last}" if last else why)
    if _install.INSTALLS in said and not stack and (what == "late" or "(--mem)" in said):
        _noted(error, "its worker had packages to install, which counts for the limit: make one call without it on that machine")
    frames = list(itertools.takewhile(lambda line: line.startswith("  ") and "filch_worker.py" not in line, stack.splitlines()))
    return _noted(error, "\n".join(frames and ["it was here, most recent call first:", *frames]))


def raised(packed: bytes | None, trace: str, there: str, node: str, *, text: str = "", call: str = "") -> BaseException:
    """Returns what a function has raised, with its remote traceback as the cause, and what to do about it. `text` stands for an exception that
    could not be pickled, and `call` for the text of one that the worker could not read."""
    trace, call = trace.rstrip(), there or call
    try:
        error = pickle.loads(packed) if packed else errors.TaskFailed(text or trace.splitlines()[-1])
    except (Exception, SystemExit) as why:  # Only workers may have its package.
        error = _noted(errors.TaskFailed(text or trace.splitlines()[-1]), f"this program cannot unpickle that exception: {why!r}")
    if isinstance(error, ModuleNotFoundError) and error.name:
        hint = _imports.advice(error.name)
        trace += f"\nfilch: {hint}"
        if sys.version_info < (3, 11):
            error.msg = f"{error}; {hint}"
        _noted(error, hint)
    elif isinstance(error, ImportError) and not error.name:  # Libraries raise these for what they need only at times.
        trace += "\nfilch: if a package is missing on that machine, name it in `requirements`"
    BaseException.__setattr__(error, "__cause__", errors.RemoteTraceback(trace + _hint(error, trace), call, node))  # It may be frozen.
    return _noted(error, f"{call or 'the call'} ran on {node}")


def _noted(error: BaseException, note: str) -> BaseException:
    """Adds a line to an exception, below its message. Python 3.10 has no place for it, and some exceptions cannot be changed."""
    if note and hasattr(error, "add_note"):
        with contextlib.suppress(Exception):
            error.add_note(note)
    return error


def _crash(cause: str) -> str:
    """Describes why a worker ended."""
    kind, _, number = cause.partition(" ")
    if cause == "signal 9":
        return "its worker was killed (signal 9), perhaps because the machine ran out of memory"
    if kind == "signal" and number.isdigit():
        is_handled = callable(handler := signal.getsignal(int(number))) and handler is not signal.default_int_handler
        hint = "; handlers of signals do not travel: call signal.signal() in the function" * is_handled
        return f"its worker crashed ({cause}: {signal.strsignal(int(number))}){hint}"
    if kind == "exit" and number.isdigit():
        return f"the function ended its worker, with exit code {number}"
    return cause


def _hint(error: BaseException, trace: str) -> str:
    """Says what to do about a variable that only this program's environment has."""
    name = error.args[0] if isinstance(error, KeyError) and error.args else None
    if not isinstance(name, str) or name not in os.environ or not re.search(r'(<frozen os>|/os\.py)", line \d+, in __getitem__', trace) or f"env={{{name!r}" in trace:
        return ""
    return f"\nfilch: the node does not have the environment of this program: add env={{{name!r}: os.environ[{name!r}]}} to the task"
