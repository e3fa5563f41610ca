"""What a program and its functions have around them: the variables of the environment, the time zone, the mode of new files."""

from __future__ import annotations

import contextlib
import functools
import hashlib
import itertools
import os
import pathlib
import re
import sys
from collections.abc import Collection, Iterable

#: Variables that each machine has for itself.
_LOCAL = ("TMPDIR", "PWD", "OLDPWD", "PATH")
#: Variables on which results depend without being named in the code. `HOME` counts where that directory exists.
_GENERAL = re.compile("HOME|TZ|LANG|LANGUAGE|LC_[A-Z]+")
#: Names of files that are known of a directory.
_NEAR = 1000
#: Where the system keeps its time zones, and the file of its own.
_ZONES, _HERE = "/usr/share/zoneinfo/", "/etc/localtime"
#: Fields of `/proc/PID/stat`, counted from the one after the name.
_PARENT, _FLAGS, _BEGAN, _STACK = 1, 6, 19, 25
#: Flag of a process that was forked and has not started another program.
_FORKED = 0x40


def _first_path() -> str | None:
    """Returns the value of `PATH` with which this process has begun, or if that is not known, the present one."""
    with contextlib.suppress(OSError):
        for line in pathlib.Path("/proc/self/environ").read_bytes().split(b"\0"):
            if line.startswith(b"PATH="):
                return os.fsdecode(line.removeprefix(b"PATH="))
    return os.environ.get("PATH")


_FIRST_PATH = _first_path()


def variables(names: Iterable[str]) -> dict[str, str]:
    """Returns those of these variables of the environment that may travel."""
    return {name: os.environ[name] for name in names if name not in _LOCAL and not name.startswith("FILCH_")}


def environment(named: Collection[str] | None) -> tuple[dict[str, str], str]:
    """Returns the variables that the functions of this program have on workers: all, or on nodes that serve others, too, those that its code
    names. Also the rule of its time zone, for machines that do not know the name."""
    found = variables(name for name in os.environ if named is None or name in named or _GENERAL.fullmatch(name))
    if os.environ.get("PATH", _FIRST_PATH) != _FIRST_PATH:
        found["PATH"] = os.environ["PATH"]
    if named is None:
        return {"PATH": path(), **found}, ""
    zone = os.environ.get("TZ")
    place = _HERE if zone is None else _ZONES + zone.removeprefix(":")
    try:
        rule = pathlib.Path(place).read_bytes().split(b"\n")[-2].decode("ascii")
    except (OSError, IndexError, ValueError):
        rule = ""
    if zone is None:
        found["TZ"] = os.path.realpath(place).partition("/zoneinfo/")[2] or rule or "UTC"
    return found, rule


def near(up: str = "") -> list[tuple[str, list[str]]]:
    """Returns the directory in which this program runs and the one where it is written, or with `..` those above, and what they have besides modules."""
    found = []
    for place in "", os.path.dirname(getattr(sys.modules["__main__"], "__file__", None) or ""):
        with contextlib.suppress(OSError), os.scandir(place := os.path.abspath(os.path.join(place, up))) as entries:
            found.append((place, sorted(entry.name for entry in itertools.islice(entries, _NEAR) if not entry.name.endswith((".py", "__pycache__")))))
    return found or [("/", [])]


def program() -> str:
    """Returns the name of this program for people."""
    name = os.path.basename(sys.argv[0]) if sys.argv else ""
    if "ipykernel" in sys.modules:
        return "a notebook"
    return name if name and not name.startswith("-") else "Python"


#: In the command lines of processes that multiprocessing or joblib has started.
_STARTED = b"from multiprocessing.", b"loky.backend.popen_loky"


@functools.lru_cache(maxsize=1)
def run() -> str:
    """Names this run of the program. Processes that were forked or that multiprocessing has started belong to the run of their parent, also if that
    has not imported filch: with workers of their own, the processes of a web server would replace each other's at each call."""
    place = pathlib.Path("/proc", str(os.getpid()))
    try:
        while True:
            fields = (place / "stat").read_bytes().rpartition(b")")[2].split()
            parent = place.with_name(fields[_PARENT].decode())
            is_part = int(fields[_FLAGS]) & _FORKED or any(map((place / "cmdline").read_bytes().__contains__, _STARTED))
            # The parent of an orphan is another program.
            if not is_part or not os.path.exists(parent / "exe") or not os.path.samefile(parent / "exe", place / "exe"):
                # After `exec` only the place of the stack is another one.
                return hashlib.blake2b(b" ".join([bytes(place), fields[_BEGAN], fields[_STACK]]), digest_size=8).hexdigest()
            place = parent
    except OSError:
        return os.urandom(8).hex()


def path() -> str:
    """Returns the value of `PATH` with which a program finds this Python first."""
    return os.pathsep.join([str(pathlib.Path(sys.executable).parent), os.environ.get("PATH", os.defpath)])


def umask() -> int:
    """Returns the bits that new files do not get."""
    try:
        with open("/proc/self/status", "rb") as file:
            return next(int(line.split()[1], 8) for line in file if line.startswith(b"Umask"))
    except (OSError, StopIteration):
        return 0o022
