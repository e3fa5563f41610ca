"""Makes wheels of the packages that are installed for this program. A job keeps them on this machine, and other nodes fetch those that they lack."""

from __future__ import annotations

import csv
import hashlib
import io
import os
import re
import sys
import tempfile
import warnings
import zipfile
from typing import TYPE_CHECKING

from . import _environment, _imports, errors
from ._install import COMMIT, PACKED, is_there, plain

if TYPE_CHECKING:
    from importlib.metadata import Distribution

    from ._app import Node
    from ._session import Session

#: Most wheels of a program. The description of a job has no room for many more.
MAX_WHEELS = 800
#: Platforms of wheels that work on other machines. What was compiled here may need libraries that only this one has.
_PORTABLE = ("any", "manylinux", "musllinux")
#: The beginning that installers give to scripts; the first form is for long paths.
_INTERPRETER = re.compile(rb"#!(/bin/sh\n'''exec' .*python.*\n' '''|/.*python.*)\n")
#: What installers add to the description of a package.
_ADDED = ("RECORD", "INSTALLER", "REQUESTED", "direct_url.json", PACKED)


def job(session: Session, nodes: list[Node], packages: _environment.Packages, requirements: tuple[str, ...]) -> str | None:
    """Returns the job that keeps wheels of what is asked for, as far as it is installed here. `None` if there are none, or no other `nodes`."""
    if not session.others_have_come and all(node.name == session.native.name for node in nodes):
        session.owes_wheels |= session.private is None and bool(any(packages) or requirements)
        return None
    key = packages, requirements, *_environment.versions((*packages.wanted, *requirements))
    if key not in session.wheels:
        names = set(map(plain, packages.exact)).union(*map(_imports.needs, (*packages.wanted, *requirements)))
        names |= _environment.private_for((*packages.wanted, *requirements))
        names -= {plain(line) for line in (*packages.exact, *packages.wanted, *requirements) if COMMIT.fullmatch(line) and not is_there(line)}
        try:
            session.wheels[key] = _keep(session, _installed(names)) if names else None
        except (OSError, errors.NodeError) as error:
            session.wheels[key] = None
            warnings.warn(f"the packages of this program cannot be passed on, so each node asks an index for them: {error}", stacklevel=6)
    return session.wheels[key]


def _installed(names: set[str]) -> dict[str, Distribution]:
    """Returns those of some packages that can travel, by the names of their wheels."""
    from importlib import metadata  # Takes long to import.

    found = {}
    for name in sorted(names - {"", "filch"}):
        one = next(iter(metadata.distributions(name=name)), None)
        if one is None or not _environment.is_foreign(one) or (one.read_text("INSTALLER") or "").strip() == "conda":
            continue
        tags = re.findall(r"^Tag: (\S+)-(\S+)-(\S+)", one.read_text("WHEEL") or "", re.MULTILINE)
        if tags and one.read_text("RECORD") and all(platform.startswith(_PORTABLE) for _, _, platform in tags):
            tag = "-".join(".".join(sorted(set(part))) for part in zip(*tags))
            found[f"{name}-{one.version.replace('-', '_')}-{tag}.whl"] = one
    return dict(list(found.items())[:MAX_WHEELS])


def _keep(session: Session, wheels: dict[str, Distribution]) -> str | None:
    """Returns the job with these wheels: that of an earlier run, or else a new one."""
    if not wheels:
        return None
    origins = [text for one in wheels.values() if (text := one.read_text("direct_url.json"))]  # Commits may have the same version.
    digest = hashlib.blake2b(repr([session.native.name, *wheels, *origins]).encode(), digest_size=8).hexdigest()
    name = f"wheels of Python packages ({digest})"
    for id, other, _ in session.native.jobs(False):
        if other == name:
            return id
    print(f"filch: packs {len(wheels)} of this program's packages for the other machines, once", file=sys.stderr, flush=True)
    incoming = session.native.incoming()
    with tempfile.TemporaryDirectory(prefix="wheels-", dir=incoming if os.access(incoming, os.W_OK) else None) as place:
        files = [(file, os.path.join(place, file)) for file in wheels]
        return session.native.keep(name, [(file, path) for file, path in files if _write(wheels[file], path)])


def _script(path: str) -> bytes | None:
    """Returns a script of Python with the first line that installers replace; `None` for another program."""
    with open(path, "rb") as file:
        head = file.read(4096)
        found = _INTERPRETER.match(head)
        return found and b"#!python\n" + head[found.end() :] + file.read()


def _write(package: Distribution, path: str) -> bool:
    """Writes the wheel of an installed package. Returns false if some of its files are gone."""
    files = [row[0] for row in csv.reader((package.read_text("RECORD") or "").splitlines()) if row]
    info = next((file.partition("/")[0] for file in files if re.fullmatch(r"[^/]+\.dist-info/METADATA", file)), "")
    made_there = {f"{info}/{name}" for name in _ADDED} | {f"../../../bin/{entry.name}" for entry in package.entry_points}
    with zipfile.ZipFile(path, "w", strict_timestamps=False) as wheel:
        for file in sorted(set(files) - made_there):
            # What is outside of the directory of packages, such as `bin/tool`, is below `data` in a wheel.
            place = re.sub(r"^(\.\./)+", info.removesuffix("dist-info") + "data/data/", file)
            try:
                source = str(package.locate_file(file))
                if file.startswith("../../../bin/") and (script := _script(source)):
                    entry = zipfile.ZipInfo(place.replace("data/data/bin/", "data/scripts/", 1))
                    entry.external_attr = 0o100755 << 16
                    wheel.writestr(entry, script)
                elif "__pycache__/" not in file:
                    wheel.write(source, place)
            except FileNotFoundError:
                return False
        wheel.writestr(zipfile.ZipInfo(f"{info}/{PACKED}"), "")
        record = io.StringIO()
        csv.writer(record).writerows((place, "", "") for place in [*wheel.namelist(), f"{info}/RECORD"])
        wheel.writestr(zipfile.ZipInfo(f"{info}/RECORD"), record.getvalue())
    return bool(info)
