"""Tells of options that a program has set in libraries, and that its workers lack.

They are not sent: a style of seaborn also registers colours, and a font needs its file. Only the line that has set them does all of that.
"""

from __future__ import annotations

import contextlib
import functools
import operator
import sys
from collections.abc import Iterator
from contextvars import ContextVar
from typing import Any

#: False under joblib. Its own workers lack them, too, and scikit-learn sends its options with each call there.
expected = ContextVar("expected", default=True)

#: The name of each option of a library, its value, and its default.
Options = Iterator[tuple[str, Any, Any]]


def _of_pandas(pandas: Any) -> Options:
    """Leaves out how much of a table is shown. `get_option` would warn of those that are deprecated."""
    config = sys.modules["pandas._config.config"]
    for name, option in config._registered_options.items():
        if not name.startswith(("display.max_", "display.min_", "display.width", "display.expand_")):
            yield name, functools.reduce(operator.getitem, name.split("."), config._global_config), option.defval


def _of_sklearn(sklearn: Any) -> Options:
    for name, value in sklearn.get_config().items():
        yield name, value, sklearn._config._global_config[name]


def _of_matplotlib(matplotlib: Any) -> Options:
    """Leaves out where figures are shown, but not a backend that decides the format of their files. The usual way to read `rcParams` would choose a backend."""
    for name, value in dict.items(matplotlib.rcParams):
        if name == "backend" and str(value).lower() in ("svg", "pdf", "ps", "pgf"):
            yield name, value, None  # pyplot makes it the default, too.
        elif not name.startswith(("backend", "interactive")):
            yield name, value, dict.get(matplotlib.rcParamsDefault, name)


_LIBRARIES = {"pandas": _of_pandas, "sklearn": _of_sklearn, "matplotlib": _of_matplotlib}


def changed() -> dict[str, list[str]]:
    """Returns the options that do not have their defaults in this process, by their library."""
    found: dict[str, list[str]] = {}
    for library, read in _LIBRARIES.items():
        with contextlib.suppress(Exception):  # It is not imported, or this version keeps them elsewhere.
            for name, value, default in read(sys.modules[library]):
                if value is not default and repr(value) != repr(default):
                    found.setdefault(library, []).append(name)
    return found


def notes(library: str, wanted: list[str]) -> list[str]:
    """Returns a note if this worker has the default of options that the program has `changed`."""
    lacking = sorted({*wanted}.difference(changed().get(library, ())))
    named = ", ".join(lacking[:3]) + f" and {len(lacking) - 3} more" * (len(lacking) > 3)
    return [f"workers lack the options of {library} that this program has ({named}): if a function needs them, set them in it, or in an initializer"] * bool(lacking)
