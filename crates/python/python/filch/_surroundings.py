"""What a program and its functions have around them: the variables of the environment, the time zone, the mode of new files."""

from __future__ import annotations

import contextlib
import functools
import hashlib
import itertools
import linecache
import os
import pathlib
import re
import sys
import zlib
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


def _first() -> dict[str, str]:
    """Returns the environment with which this process has begun, or if that is not known, the present one."""
    with contextlib.suppress(OSError):
        found = dict(line.partition("=")[::2] for line in os.fsdecode(pathlib.Path("/proc/self/environ").read_bytes()).split("\0"))
        if "PATH" in found:
            return found
    return dict(os.environ)


_FIRST = _first()


def at_start(name: str) -> str:
    """Returns a variable of the environment with which this program has started, or an empty text."""
    return _FIRST.get(name, "")


def hash_seed() -> str:
    """Returns the seed for hashes of texts that this program has started with; 0 without one."""
    seed = at_start("PYTHONHASHSEED")
    return seed if seed.isdecimal() and int(seed) < 1 << 32 else "0"


def script() -> str:
    """Returns the text of this program, or of the cells that its notebook has run."""
    main = vars(sys.modules["__main__"])
    return "\n".join(main["_ih"]) if {"_ih", "get_ipython"} <= main.keys() else "".join(linecache.getlines(main.get("__file__") or ""))


def for_shells(*texts: str) -> list[str]:
    """Returns the names behind a `$` in some texts, as in `"echo $BUCKET"`. Their other words may name secrets that no function needs."""
    return re.findall(r"\$\{?(\w+)", "\n".join(texts))


def _set_by_script() -> set[str]:
    """Returns the variables of the environment that the script names and has set. Libraries may read them at their import."""
    changed = {name for name, value in os.environ.items() if _FIRST.get(name) != value}
    return changed and changed.intersection(re.findall(r"\w+", script()))


def variables(names: Iterable[str]) -> dict[str, str]:
    """Returns those of these variables of the environment that may travel."""
    return {name: os.environ[name] for name in names if name not in _LOCAL and not name.startswith("FILCH_")}


def environment(named: Collection[str] | None) -> tuple[dict[str, str], bytes]:
    """Returns the variables that the functions of this program have on workers: all, or on nodes that serve others, too, those that its code
    names. Also the file of its time zone, for machines that do not know the name."""
    own = _set_by_script()
    found = variables(name for name in os.environ if named is None or name in named or name in own or _GENERAL.fullmatch(name))
    if os.environ.get("PATH") not in (None, _FIRST.get("PATH")):
        found["PATH"] = os.environ["PATH"]
    if named is None:
        return {"PATH": path(), **found}, b""
    zone = os.environ.get("TZ", _HERE).removeprefix(":")
    try:
        rules = pathlib.Path(_ZONES, zone).read_bytes()
    except OSError:
        rules = b""
    if os.path.isabs(zone):
        found["TZ"] = _zone_name(zone) or f"file {zlib.crc32(rules)}" if rules else "UTC"
    return found, rules


def _zone_name(file: str) -> str:
    """Returns the name of the zone to which a link leads, unless another file is mounted there, as by `docker run -v /etc/localtime:/etc/localtime`."""
    file = os.path.realpath(file)
    with contextlib.suppress(OSError):
        if os.fsencode(f" {file} ") in pathlib.Path("/proc/self/mountinfo").read_bytes():
            return ""
    return file.partition("/zoneinfo/")[2]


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
    return name.encode(errors="replace").decode() if name and not name.startswith("-") else "Python"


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
