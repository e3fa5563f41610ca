"""Prints in the program what its calls have printed, and the notes that come with their results."""

from __future__ import annotations

import contextlib
import sys
import threading
from collections.abc import Callable
from typing import Any, TextIO

from . import _worker


class Lasting(threading.Thread):
    """A daemon that serves the whole program. In a notebook it prints under the cell that runs.

    ipykernel 6 wraps `Thread.run` to tie all output of a thread to the cell that has started it, so this one has its own.
    """

    def __init__(self, work: Callable[[], object], name: str) -> None:
        super().__init__(name=name, daemon=True)
        self._work = work

    def run(self) -> None:
        self._work()


def _write(text: str, to: TextIO | None) -> None:
    """Prints a text, with escapes for the characters that `to` does not have."""
    if text and to:
        try:
            to.write(text)
        except UnicodeEncodeError:
            encoding = getattr(to, "encoding", "ascii")
            to.write(text.encode(encoding, "backslashreplace").decode(encoding))
        if hasattr(to, "flush"):  # `print` needs none.
            to.flush()


def show(text: str, to: TextIO | None) -> None:
    """Prints a text if that is possible."""
    with contextlib.suppress(Exception):
        _write(text, to)


def show_bytes(data: bytes, to: Any) -> None:
    """Prints what a function has written; what is no text as it is, if the stream takes bytes."""
    text = data.decode(errors="replace")
    with contextlib.suppress(ValueError):  # The program has closed it.
        if text.encode() == data or not hasattr(to, "buffer"):
            _write(text, to)
        else:
            to.flush()
            to.buffer.write(data)
            to.flush()


#: What calls had to say, up to the sign that begins the details. Each is printed once.
_notes: set[str] = set()
_MAX_NOTES = 100


def tell(text: str) -> None:
    """Prints a note once. It says why a result may be wrong, so it is no warning, which many programs turn off."""
    what = text.partition("'")[0] or text.partition(" ")[0]
    if what not in _notes and len(_notes) < _MAX_NOTES:
        _notes.add(what)
        show(f"filch: {text}\n" + "filch: further notes are left out\n" * (len(_notes) == _MAX_NOTES), sys.stderr)


_worker.tell = tell
