"""The packages of this program, for the machines that run its functions."""

from __future__ import annotations

import codecs
import contextlib
import functools
import json
import os
import pathlib
import re
import shutil
import site
import subprocess
import sys
import sysconfig
import zlib
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

from . import _imports, errors
from ._install import allows, is_private, is_there, plain

#: Packages that each Python has for itself, and this one, which travels.
_TOOLS = ("pip", "setuptools", "wheel", "uv", "filch")
#: Lines for pip that name a directory of the user, whose modules travel.
_LOCAL = re.compile(r"(-e|--editable)[ =]?(file:.*|[^:]*)|\./?(\[.*\])?")
#: Lines with another relative path, unless they have a condition.
_RELATIVE = re.compile(r"(\.|\w[\w.-]*/)[^;]*|\w[\w.+-]*\.(whl|tar\.gz|zip)|[^@]*@\s*file:[^/;][^;]*")


class Packages(NamedTuple):
    """Lines for pip."""

    #: Packages with a version, of which none needs others.
    exact: tuple[str, ...] = ()
    #: Packages that may need others.
    wanted: tuple[str, ...] = ()


def packages(environment: str | os.PathLike[str] | None) -> Packages:
    """Returns what a file asks for, or for "same" what is installed here. A worker that imports the module of an app has them already, but not the file."""
    if "filch_worker" in sys.modules:
        return Packages()
    _forget(tuple(_changed(place) for place in sys.path if str(place).endswith("-packages")))
    if environment is None:
        return Packages()
    if environment == "same":
        return Packages(exact=_installed())
    path = pathlib.Path(environment)
    if not path.is_file():
        raise FileNotFoundError(f'environment={str(environment)!r}: there is no such file; it is "same" or names one, such as "requirements.txt"')
    if path.name == "uv.lock":
        text = _exported(path.parent)
    elif path.name == "pyproject.toml":
        text = "\n".join(_declared(path))
    else:
        text = _text(path)
    lines = map(_not_editable, _lines(text, path, ()))
    found = tuple(line for line in lines if line and plain(line) != "filch" and not _LOCAL.fullmatch(line))
    for line in filter(_RELATIVE.fullmatch, found):
        raise ValueError(f"{path}: `{line}` names a path that nodes lack: write the name of that package, or a path that is the same on all machines")
    return Packages(exact=found) if path.name == "uv.lock" else Packages(wanted=found)


def checked(requirements: Iterable[str]) -> tuple[str, ...]:
    """Returns the lines that somebody has given as `requirements`."""
    lines = (requirements,) if isinstance(requirements, str) else tuple(requirements)
    for line in lines:
        if re.match(r"-[rce]|--(requirement|constraint|editable)", str(line)):
            raise ValueError(f'requirements: `{line}` is no package: name a file as environment="requirements.txt", and a repository as "name @ git+…"')
    return lines


def _not_editable(line: str) -> str:
    """Returns a line with `-e` and a repository as that of a package; nothing if it is a project of the user, as `pip freeze` writes it."""
    from importlib import metadata  # Takes long to import.

    found = re.fullmatch(r"(?:-e|--editable)[ =]?(\w+\+\S+[#&]egg=([\w.-]+)\S*)", line)
    if not found:
        return line
    is_own = any(_origin(one).get("dir_info", {}).get("editable") for one in metadata.distributions(name=found[2]))
    return "" if is_own else f"{found[2]} @ {found[1]}"


def _changed(directory: str) -> int | None:
    try:
        return os.stat(directory).st_mtime_ns
    except OSError:
        return None


@functools.lru_cache(maxsize=1)
def _forget(times: tuple[int | None, ...]) -> None:
    """Forgets what is installed if the directories of packages have other times than before, as after `%pip install` in a notebook."""
    _installed.cache_clear()
    versions.cache_clear()
    _others.cache_clear()
    _private.cache_clear()


@functools.lru_cache(maxsize=1)
def first_installed() -> int:
    """Returns a checksum of what was installed at the first call of this process. Processes that a server forks after an update of packages differ in it."""
    found = [info.name for place in sys.path if str(place).endswith("-packages") for info in pathlib.Path(place).glob("*.dist-info")]
    return zlib.crc32(os.fsencode(" ".join(sorted(found))))


def _text(path: pathlib.Path) -> str:
    """Reads a file for pip. One from Windows may begin with a mark of its encoding."""
    is_wide = path.read_bytes().startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    return path.read_text("utf-16" if is_wide else "utf-8-sig", "replace")


def _lines(text: str, path: pathlib.Path, outer: tuple[pathlib.Path, ...]) -> Iterator[str]:
    """Yields the lines of a file for pip, and those of the files that it includes, which nodes lack. `outer` are those that include it."""
    for line in re.sub(r"(?m)(^|\s)#.*", "", text).replace("\\\n", " ").splitlines():
        line = " ".join(line.split())
        named = "://" not in line and re.fullmatch(r"(-r|--requirement|-c|--constraint)[ =]?(.+)", line)
        if not named:
            yield from filter(None, [line])
        elif named[1] in ("-c", "--constraint"):
            raise ValueError(f"{path}: `{line}` names a file that nodes lack: write the versions beside the packages, as `pip-compile` does")
        elif (inner := (path.parent / named[2]).resolve()) not in outer:
            yield from _lines(_text(inner), inner, (*outer, inner))


@functools.lru_cache(maxsize=1)
def _installed() -> tuple[str, ...]:
    """Returns the packages of this environment with their versions. Those of the system belong to it, and local ones are modules of the user."""
    from importlib import metadata  # Takes long to import.

    found = {}
    for one in metadata.distributions():
        name, origin = one.metadata["Name"], _origin(one)
        if not name or name.lower() in _TOOLS or not is_foreign(one):
            continue
        source = origin.get("vcs_info")
        if source:
            found.setdefault(name.lower(), f"{name} @ {source['vcs']}+{origin['url']}@{source['commit_id']}" + (f"#subdirectory={below}" if (below := origin.get("subdirectory")) else ""))
        else:
            found.setdefault(name.lower(), f"{name}=={one.version}")
    return tuple(found[name] for name in sorted(found))


@functools.lru_cache(maxsize=256)
def versions(requirements: tuple[str, ...]) -> list[str]:
    """Returns the versions that this program has of some packages and of those that they need. Commits are comments for pip: another one makes
    nodes install anew."""
    names = set().union(*map(_imports.needs, requirements))
    return [f"# {line}" if " @ " in line else line for line in _installed() if plain(line) in names] if names else []


def order(packages: Packages, requirements: Iterable[str]) -> dict[str, Any]:
    """Returns what tells a worker of some packages, and of the versions of this program that fit them. What a package needs that the program lacks
    is not known, so all others count then, too."""
    lines = tuple(sorted({*packages.wanted, *requirements}))
    named, others = ([pin for pin in pins if all(allows(line, pin) for line in lines)] for pins in (versions(lines), _others(lines)))
    private = {name: one for name, one in _private().items() if all(allows(line, f"{name}=={one[0]}") or is_there(line) for line in lines)} if lines else {}
    return {"packages": packages.exact, "wanted": packages.wanted, "requirements": lines, "versions": named, "others": others, "private": private, "filch": _version() if lines else None}


@functools.lru_cache(maxsize=1)
def _private() -> dict[str, tuple[str, int]]:
    """Returns the packages that are from a wheel file or a repository, each with its version and a checksum of where it is from. An index may have
    others of those names."""
    from importlib import metadata  # Takes long to import.

    found = {plain(one.metadata["Name"] or ""): one for one in reversed([*metadata.distributions()])}
    found = {name: one for name, one in sorted(found.items()) if name not in _TOOLS and is_private(name) and is_foreign(one)}
    return {name: (one.version, zlib.crc32((one.read_text("direct_url.json") or "").encode())) for name, one in found.items()}


def private_for(lines: tuple[str, ...]) -> set[str]:
    """Returns the private packages whose wheels other machines may need for some requirements: all, if it is not known what one of these needs."""
    return set() if all(map(is_there, lines)) else {name for private in _private() for name in _imports.needs(private)}


@functools.cache
def _version() -> str:
    from importlib import metadata  # Takes long to import.

    return next((one.version for one in metadata.distributions(name="filch")), "0")


@functools.lru_cache(maxsize=256)
def _others(requirements: tuple[str, ...]) -> list[str]:
    return [] if all(map(is_there, requirements)) else [line for line in _installed() if " @ " not in line and line not in versions(requirements)]


def _origin(package: Any) -> dict[str, Any]:
    return json.loads(package.read_text("direct_url.json") or "{}")


@functools.lru_cache(maxsize=256)
def is_installed_project(name: str) -> bool:
    """Whether a top module is the copy that `pip install .` has made of a directory."""
    file = pathlib.Path(getattr(sys.modules.get(name), "__file__", None) or "")
    if name == "filch" or "site-packages" not in file.parts and "dist-packages" not in file.parts:
        return False
    home = file.parents[file.name == "__init__.py"]
    for origin in home.glob("*.dist-info/direct_url.json"):
        with contextlib.suppress(OSError, ValueError):
            # Packages of conda name the directory in which they were built.
            if "dir_info" in json.loads(origin.read_bytes()) and origin.with_name("INSTALLER").read_bytes().strip() in (b"pip", b"uv"):
                if f"\n{file.relative_to(home)}," in "\n" + origin.with_name("RECORD").read_text("utf-8"):
                    return True
    return False


def metadata_of(sources: list[pathlib.Path]) -> Iterator[tuple[str, pathlib.Path]]:
    """Yields what `importlib.metadata` reads of the projects with these files that were installed with `-e`, with the names below `sys.path`."""
    from urllib.parse import unquote

    for origin in [origin for place in sys.path if type(place) is str for origin in pathlib.Path(place).glob("*.dist-info/direct_url.json")]:
        with contextlib.suppress(OSError, ValueError, KeyError):
            about = json.loads(origin.read_bytes())
            project = pathlib.Path(unquote(about["url"].removeprefix("file://"))).resolve()
            if about["dir_info"]["editable"] and any(source.resolve().is_relative_to(project) for source in sources):
                yield from ((f"{origin.parent.name}/{file.name}", file) for file in origin.parent.iterdir() if file.is_file())


def is_foreign(package: Any) -> bool:
    """Whether an installed package is neither a part of the system nor from a directory of the user."""
    origin, installer = _origin(package), (package.read_text("INSTALLER") or "").strip()
    is_wheel = origin.get("url", "").endswith(".whl") and "-linux_" not in origin["url"].rpartition("/")[2] and installer != "conda"  # Else it cannot travel.
    is_local = "vcs_info" not in origin and origin.get("url", "").startswith("file:") and not is_wheel
    return not is_local and installer not in ("", "debian", "rpm")


def _exported(project: pathlib.Path) -> str:
    """Returns the packages of a project of uv."""
    if not shutil.which("uv"):
        raise errors.FilchError("only `uv` can read uv.lock: `uv export > requirements.txt` makes a file for others")
    line = ["uv", "export", "--frozen", "--no-hashes", "--no-emit-project", "--no-emit-package", "filch", "--quiet", "--project", project]
    done = subprocess.run(line, capture_output=True, text=True)
    if done.returncode:
        raise errors.FilchError(f"uv cannot read uv.lock: {done.stderr.strip()}")
    return done.stdout


def _declared(path: pathlib.Path) -> list[str]:
    """Returns the dependencies of a project."""
    try:
        import tomllib
    except ImportError:
        raise errors.FilchError("Python 3.10 cannot read pyproject.toml: name a requirements.txt") from None
    whole = tomllib.loads(path.read_text())
    project = whole.get("project", {})
    if "dependencies" not in project and ("dependencies" in project.get("dynamic", ()) or "poetry" in whole.get("tool", {})):
        raise ValueError(f'{path} has no `dependencies` in `[project]`: name a requirements.txt, or say environment="same"')
    return project.get("dependencies", [])


@functools.lru_cache(maxsize=1)
def here() -> dict[str, Any]:
    """Returns by what workers on this machine find the packages that are installed for this program."""
    try:
        boot = pathlib.Path("/proc/sys/kernel/random/boot_id").read_text()
    except OSError:
        boot = ""
    paths = {sysconfig.get_path("purelib"), sysconfig.get_path("platlib"), *[site.getusersitepackages()] * bool(site.ENABLE_USER_SITE)}
    # Further ones, as after `module load`, stay on their side of the standard library.
    order, standard = [os.path.abspath(str(path)) for path in sys.path], sysconfig.get_path("stdlib")
    first = order[: order.index(standard)] if standard in order else []
    further = [path for path in order if path not in paths and os.path.basename(path) == "site-packages"]
    sides = {"first": [*filter(first.__contains__, further)], "places": sorted(paths, key=[*order, *sorted(paths)].index), "last": further}
    # So do directories of the user, for modules that only a function imports. What is beside the program travels.
    main = getattr(sys.modules["__main__"], "__file__", None)
    home = main and os.path.dirname(os.path.realpath(main))
    own = [path for path in order if os.path.realpath(path) != home and _imports.is_own(os.path.join(path, "module"))]
    sides.update(before=[*filter(first.__contains__, own)], last=[*further, *own])
    return {"boot": boot, **{side: [[path, os.stat(path).st_ino] for path in some if os.path.isdir(path)] for side, some in sides.items()}}
