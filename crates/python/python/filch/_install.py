"""Installs the packages that a worker's node lacks. It travels beside the worker."""

import contextlib
import fcntl
import hashlib
import json
import os
import re
import shutil
import sys
import time
from typing import NamedTuple

#: A worker says this if its node lacks packages, and the program that waits shows it.
INSTALLS = "installs packages, which may take a while:"
#: It says this if that fails.
CANNOT = "filch: cannot install packages on this node; pip says why above"
#: Exit code for what is missing on a node: other nodes get the call, and it fails only if none can run it.
LACKS = 127
#: Environments of packages that a node keeps, unless more are in use.
ENVIRONMENTS = 16
#: Seconds after which an installation that has not ended counts as given up.
UNFINISHED = 24 * 3600
#: Seconds after which an index is asked again while the machine of the program is away.
AGAIN = 60
#: File in an environment whose versions are not all those of the program.
GAVE_WAY = ".filch-other-versions"
#: File in the description of a wheel that the program has packed.
PACKED = "filch-packed"
#: Line that marks an empty wheel.
STAND_IN = "Generator: filch"
#: Longest text for packages, in characters.
LINE = 80
#: An option behind a package.
HASH = re.compile(r" --hash[ =]\S+")
#: A version that installers surely accept. Old ones of Debian are not.
VERSION = re.compile(r"\d+(\.\d+)*((a|b|rc)\d+)?(\.post\d+)?(\.dev\d+)?(\+[a-z\d]+(\.[a-z\d]+)*)?")
#: A package from a repository, with its name and commit.
COMMIT = re.compile(r"([\w.-]+) @ \w+\+\S+@([0-9a-f]{40,})(?:#\S*)?")
#: Variables of a node that tell pip and uv where packages are, and how to get there.
SOURCES = re.compile(r"(?i:\w+_proxy)|(PIP|UV|SSL_CERT|XDG_CONFIG)_\w+|\w+_CA_BUNDLE|HOME|NETRC|SSH_AUTH_SOCK")
#: Settings of pip, and variables of uv, that choose an index.
INDEX = re.compile(r"index|find.links", re.IGNORECASE)
#: The Python whose pip installs.
installer = sys.executable


class Away(Exception):
    """Packages cannot be installed without the wheels of the program, and its machine is away. Has the request that has failed."""


class Order(NamedTuple):
    """Packages that are installed together."""

    #: Lines for pip.
    lines: list
    #: Whether they need no others.
    whole: bool
    #: The versions that the program has, and the lines that suffice with these.
    versions: list
    needed: list
    #: The versions of its other packages. They give way first.
    others: list
    #: Versions of those that functions are to find where they are, by their plain names.
    own: dict
    #: Version and origin of those that the program has from no index, by their plain names.
    private: dict


def provide(setup: dict, node_python: str, is_here: bool) -> None:
    """Makes the packages that the program asks for importable, or ends the worker. `is_here`: it has those of the program."""
    from importlib.metadata import distributions
    from importlib.util import find_spec

    global installer
    if not find_spec("pip"):  # uv makes environments without it.
        installer = node_python
    options = [line for line in setup["packages"] if line.startswith("-")]
    lacking = [line for line in setup["packages"] if not is_there(line)]
    if lacking:
        add(environment(Order(options + lacking, True, [], options + lacking, [], {}, {}), setup["wheels"]))
    lines = setup["requirements"]
    if not all(map(is_there, lines)):
        # What is left out must keep its version if another line needs it.
        pinned, exact = set(map(plain, setup["versions"])), set(map(plain, setup["packages"]))
        needed = [line for line in lines if not (is_here and plain(line) in pinned and is_there(line))]
        own = {plain(one.metadata["Name"] or ""): one.version for one in reversed([*distributions()])}
        own = {name: own[name] for name in sorted(own) if is_here or name in exact}
        own.setdefault("filch", setup["filch"] or "0")  # It has come with the modules.
        # Those of conda, of a directory or of a repository keep their versions, too.
        others = [f"{name}=={version}" for name, version in own.items() if name not in pinned and VERSION.fullmatch(version or "")]
        others = [pin for pin in others if all(allows(line, pin) for line in lines)] + [pin for pin in setup["others"] if plain(pin) not in own]
        add(environment(Order(lines, False, setup["versions"], needed, others, own, setup["private"]), setup["wheels"]))
    for name in [name for name in sys.modules if name.partition(".")[0] in ("packaging", "pip")]:
        del sys.modules[name]  # Functions may have got another version.


def allows(requirement: str, pin: str) -> bool:
    """Whether a line for pip allows a version, such as `six==1.16.0`."""
    requirement = HASH.sub("", requirement)
    if plain(requirement) != plain(pin) or requirement == pin or re.fullmatch(r"[\w.-]+", requirement):
        return True
    # The usual forms need no `packaging`, which this Python may lack.
    least, has = re.fullmatch(r"[\w.-]+ ?>= ?(\d+(?:\.\d+)*)", requirement), re.fullmatch(r".*==(\d+(?:\.\d+)*)", pin)
    if least and has and [*map(int, has[1].split("."))] >= [*map(int, least[1].split("."))]:
        return True
    try:
        wanted = parsed(requirement)
        return not wanted.url and wanted.specifier.contains(pin.partition("==")[2], prereleases=True)
    except Exception:
        return False


def parsed(requirement: str):
    """Returns the parts of a line for pip."""
    try:
        from pip._vendor.packaging.requirements import Requirement
    except ImportError:
        from packaging.requirements import Requirement  # type: ignore[assignment]

    return Requirement(requirement)


def add(place: str) -> None:
    """Gives installed packages to functions, and to the programs that these start."""
    worker = sys.modules["filch_worker"]
    # Others may be before the standard library, as after `module load`.
    first = (at for at, other in enumerate(sys.path) if other.endswith("-packages") or os.path.dirname(other) == os.path.dirname(place))
    worker.add_packages([place], next(first, None))
    worker.installed += ("PYTHONPATH", place), ("PATH", os.path.join(place, "bin"))


def plain(requirement: str) -> str:
    """Returns the name of the package that a line for pip begins with, in the form in which equal ones are the same."""
    return re.sub("[-_.]+", "_", re.split(r"[^\w.-]", requirement, maxsplit=1)[0]).lower()


def is_there(requirement: str) -> bool:
    """Whether the Python of this node has a package, in the right version and with its extras, or does not need it. pip knows the rules."""
    if requirement.startswith("-"):
        return True  # An option of pip.
    requirement = HASH.sub("", requirement)
    try:
        from importlib.metadata import distribution, version

        if commit := COMMIT.fullmatch(requirement):
            return json.loads(distribution(commit[1]).read_text("direct_url.json") or "")["vcs_info"]["commit_id"] == commit[2]
        if simple := re.fullmatch(r"([\w.-]+)( ?[=>]= ?[\w.]+)?", requirement):
            return allows(requirement, f"{simple[1]}=={version(simple[1])}")
        return fits(requirement, "", set())
    except Exception:
        return False


def fits(requirement: str, extra: str, seen: set) -> bool:
    """Does the same for a line that a package with this `extra` needs."""
    from importlib.metadata import requires, version

    wanted = parsed(requirement)
    if (requirement, extra) in seen or wanted.marker and not wanted.marker.evaluate({"extra": extra}):
        return True
    seen.add((requirement, extra))
    if wanted.url or not wanted.specifier.contains(version(wanted.name), prereleases=True):
        return False
    return all(fits(line, more, seen) for more in wanted.extras for line in requires(wanted.name) or ())


def environment(order: Order, wheels: "str | None") -> str:
    """Returns the directory of some packages, installed once for each node. `wheels`: the job that keeps those of the program."""
    place = kept(order, wheels, [])
    if tried_with(place) not in (None, wheels or "") and wheels:  # With these the versions of the program may be possible.
        place = kept(order, wheels, [wheels])
    if tried_with(place) is not None:
        note = "%s could not install the requirements in the versions that this program has, and has taken others"
        sys.modules["filch_worker"].notes.append(note % os.environ.get("FILCH_NODE"))
    return place


def tried_with(place: str) -> "str | None":
    """Returns the job with wheels that an installation had, which may be empty, if it has other versions than the program."""
    with contextlib.suppress(FileNotFoundError), open(os.path.join(place, GAVE_WAY)) as file:
        return file.read()
    return None


def kept(order: Order, wheels: "str | None", apart: list) -> str:
    """Returns the directory that is named by the hash of an order and of what sets it `apart`. Installs it if there is none."""
    name = hashlib.blake2b(json.dumps([sys.version, *order, *apart]).encode(), digest_size=16).hexdigest()
    cache = os.path.join(os.environ["FILCH_CACHE"], "python")
    done = os.path.join(cache, name)
    if use(done):
        return done
    os.makedirs(cache, exist_ok=True)
    packages = ", ".join(line for line in order.needed if not line.startswith("-"))
    packages = packages if len(packages) <= LINE else packages[:LINE] + "…"
    print("filch:", os.environ.get("FILCH_NODE"), INSTALLS, packages, file=sys.stderr, flush=True)
    with open(os.path.join(cache, "lock-" + name[:2]), "w") as lock:  # Few other installations have to wait for this one.
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not use(done):
            prune(cache)
            install(order, wheels, done)
            use(done)
    return done


def use(place: str) -> bool:
    """Keeps an environment from being removed as long as this process runs. False if there is none."""
    try:
        directory = os.open(place, os.O_RDONLY)
    except FileNotFoundError:
        return False
    fcntl.flock(directory, fcntl.LOCK_SH)  # Never closed.
    try:
        os.utime(place)
        return os.path.samestat(os.fstat(directory), os.stat(place))
    except FileNotFoundError:
        return False


def size(place: str) -> int:
    """Returns the bytes below a directory. Workers that use it may write there meanwhile."""
    total = 0
    for top, _, names in os.walk(place):
        with contextlib.suppress(OSError):
            total += sum(os.lstat(os.path.join(top, name)).st_size for name in names)
    return total


def prune(cache: str) -> None:
    """Removes the environments that were not used for the longest time, so that there is room for one more, and all take less than is free."""
    times = {}
    for entry in os.scandir(cache):
        with contextlib.suppress(FileNotFoundError):  # Other workers install and remove, too.
            if entry.is_dir() and not (entry.name.endswith(".new") and time.time() - entry.stat().st_mtime < UNFINISHED):
                times[entry.path] = entry.stat().st_mtime
    places = sorted(times, key=times.__getitem__, reverse=True)
    sizes = [*map(size, places)]
    for number, place in reversed([*enumerate(places)]):
        if number < ENVIRONMENTS - 1 and sum(sizes) <= shutil.disk_usage(cache).free:
            break
        with contextlib.suppress(FileNotFoundError, BlockingIOError), contextlib.ExitStack() as stack:  # A worker may use it.
            stack.callback(os.close, directory := os.open(place, os.O_RDONLY))
            fcntl.flock(directory, fcntl.LOCK_EX | fcntl.LOCK_NB)
            shutil.rmtree(place, ignore_errors=True)
            sizes[number] = 0


def install(order: Order, wheels: "str | None", place: str) -> None:
    """Installs packages into a new directory, by the first of the `attempts` that works."""
    import subprocess
    import tempfile

    new, (line, env) = place + ".new", command() or ([], {})
    with tempfile.TemporaryDirectory() as near:
        has_wheels, error = fetch(wheels, set(map(plain, order.lines)) if order.whole else None, near) if wheels else (False, None)
        for options in attempts(order, near, has_wheels, line) if line else ():
            shutil.rmtree(new, ignore_errors=True)
            if not subprocess.run([*line, "--target", new, *["--no-deps"] * order.whole, *options], env=env, stdout=2, stdin=subprocess.DEVNULL).returncode:
                trim(new, order.own)
                if differs(new, order):
                    with open(os.path.join(new, GAVE_WAY), "w") as file:
                        file.write(wheels if has_wheels and not error else "")
                use(new)  # Before other workers may remove it.
                return os.rename(new, place)
        shutil.rmtree(new, ignore_errors=True)
    if getattr(error, "may_come", False):
        raise Away(error.path)
    if error:
        print("filch: the wheels of the program could not be had", file=sys.stderr)
    print(CANNOT, file=sys.stderr)
    sys.exit(LACKS)


def attempts(order: Order, near: str, has_wheels: bool, line: list) -> list:
    """Returns the options of each attempt for the installer with this `line`, the most faithful first. `near` has the wheels of the program, and
    gets further files."""
    import pathlib

    def listed(option: str, lines: list) -> list:
        file = pathlib.Path(near, hashlib.blake2b(json.dumps(lines).encode(), digest_size=8).hexdigest() + ".txt")
        file.write_text("\n".join(lines))
        return [option, str(file)] if lines else []

    packed = {file.name.partition("-")[0]: file for file in pathlib.Path(near).glob("*.whl")}
    is_packed = lambda one: COMMIT.fullmatch(one) and plain(one) in packed
    # The wheels of the program were packed anew, so they have other hashes.
    needed = listed("-r", [f"{plain(one)} @ {packed[plain(one)].as_uri()}" if is_packed(one) else HASH.sub("", one) for one in order.needed])
    links, pins, anything = ["--find-links", near] * has_wheels, [*order.versions, *order.others], listed("-r", order.lines)
    from_program = [*needed, *links, "--no-index"]
    if any(map(HASH.search, order.lines)):  # pip would want hashes for all that is added.
        return [from_program + listed("-c", order.versions)] * has_wheels + [anything]
    empty, pinned = stand_ins(order.own, os.path.join(near, "own")), {*map(plain, pins)}
    wheels = {name: wheel for name, wheel in packed.items() if name in order.private}
    wheels.update({name: wheel for name, wheel in empty.items() if name in pinned and (name == "filch" or is_private(name))})
    private = [constraint(name, wheel, line) for name, wheel in wheels.items()]
    # These count only if no index has those versions: a package that is built needs the real ones.
    with_empty = ["--find-links", os.path.join(near, "own")] * bool(empty)
    faithful = needed + links + listed("-c", pins + private)
    found = [from_program + listed("-c", pins + private)] * has_wheels + [faithful]
    found += [faithful + with_empty] * bool(empty.keys() - {"filch"})
    found += [needed + links + listed("-c", order.versions + private), anything + links + listed("-c", private)]
    # A line may name another place for a private package.
    found += [needed + links + listed("-c", pins) + with_empty] * bool(wheels.keys() - {"filch"})
    found += [anything + links + with_empty]
    return [*map(list, dict.fromkeys(map(tuple, found)))]


def constraint(name: str, wheel, line: list) -> str:
    """Returns what makes the installer with this `line` take a wheel, and none of an index."""
    import subprocess
    from importlib.metadata import distributions

    one = next(iter(distributions(path=[str(wheel)])))
    if line[0] == installer and any("extra ==" in need for need in one.requires or ()):
        # Older ones leave out the extras of a package whose place is given. They may prefer an index that has the same version.
        check = "import pip, sys; sys.exit(int(pip.__version__.split('.')[0]) < 24)"
        if subprocess.run([installer, "-c", check], stdin=subprocess.DEVNULL).returncode:
            return f"--find-links {wheel.as_uri()}\n{name}=={one.version}"
    return f"{name} @ {wheel.as_uri()}"


def differs(place: str, order: Order) -> bool:
    """Whether a directory has a package in another version than the program, or that of an index in place of a private one."""
    from importlib.metadata import distributions

    wanted = {plain(pin): pin.partition("==")[2] for pin in (*order.versions, *order.others)}
    found = {plain(one.metadata["Name"]): one for one in distributions(path=[place])}
    private = () if any(map(HASH.search, order.lines)) else order.private  # Hashes allow no other one.
    return any(wanted.get(name, one.version) != one.version or name in private and not is_from_wheel(one) for name, one in found.items())


def is_from_wheel(package) -> bool:
    """Whether an installed package is from a wheel that the program has packed, or from a place that a line names."""
    return bool(package.read_text("direct_url.json") or package.read_text(PACKED) is not None)


def is_private(name: str) -> bool:
    """Whether pip or uv have installed a package from a file, a directory or a repository. An index may have another one of that name."""
    from importlib.metadata import distributions

    return bool(name) and any(one.read_text("direct_url.json") and (one.read_text("INSTALLER") or "").strip() != "conda" for one in distributions(name=name))


def needs(name: str) -> list:
    """Returns the lines for pip of what an installed package needs."""
    from importlib.metadata import PackageNotFoundError, requires

    with contextlib.suppress(PackageNotFoundError):
        return requires(name) or []
    return []


def stand_ins(own: dict, place: str) -> dict:
    """Makes a directory with an empty wheel for each of the program's `own` packages, and returns these by their names. An installer looks at none that is installed, and no index may have them."""
    import pathlib
    import zipfile

    os.mkdir(place)
    wheels = {}
    for name, version in own.items():
        if name and VERSION.fullmatch(version or ""):
            lines, info = needs(name), f"{name}-{version}.dist-info"
            extras = sorted({*re.findall(r"extra == .([\w.-]+)", " ".join(lines))})
            about = [f"Name: {name}", f"Version: {version}", *map("Provides-Extra: ".__add__, extras), *map("Requires-Dist: ".__add__, lines)]
            wheels[name] = pathlib.Path(place, f"{name}-{version}-py3-none-any.whl")
            with zipfile.ZipFile(wheels[name], "w") as wheel:
                wheel.writestr(f"{info}/METADATA", "\n".join(["Metadata-Version: 2.1", *about, ""]))
                wheel.writestr(f"{info}/WHEEL", f"Wheel-Version: 1.0\n{STAND_IN}\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
                wheel.writestr(f"{info}/RECORD", "".join(f"{file},,\n" for file in (*wheel.namelist(), f"{info}/RECORD")))
    return wheels


def trim(place: str, own: dict) -> None:
    """Removes the packages that pip has brought along in the program's `own` versions. Those may be others of that name, as of conda or a fork."""
    import pathlib
    from importlib.metadata import distributions

    brought = {plain(one.metadata["Name"]): one for one in distributions(path=[place])}
    files = {name: [os.path.normpath(file) for file in one.files or () if file.parts[0] not in ("..", "/")] for name, one in brought.items()}
    places = {name: {str(place) for file in some for place in pathlib.PurePath(file).parents} for name, some in files.items()}
    packages = {name: {os.path.dirname(file) for file in some if file.endswith("/__init__.py")} for name, some in files.items()}
    overlap = lambda one, other: packages[one] & places[other] or places[one] & packages[other]
    is_named = lambda one: one.read_text("direct_url.json") and STAND_IN not in (one.read_text("WHEEL") or "")
    spare = {name for name, one in brought.items() if own.get(name) == one.version and not is_named(one)}
    # Half a package would hide the other half, or be hidden.
    while shared := {name for name in spare if any(overlap(name, other) for other in brought.keys() - spare)}:
        spare -= shared
    for file in [file for name in spare for file in files[name]]:
        with contextlib.suppress(OSError):  # Directories go with their last file.
            os.remove(os.path.join(place, file))
            while file := os.path.dirname(file):
                os.rmdir(os.path.join(place, file))


def put_off(tasks, answers, path: str) -> None:
    """Answers each task that it must wait. Ends the worker between two of them when the node answers this request, or an index may be back."""
    from filch_results import Failed, Node

    answers.write(b'{"worker":1}\n')
    answers.flush()
    until = time.monotonic() + AGAIN
    for line in tasks:
        task = json.loads(line)
        tasks.read(task.get("len", 0))
        with contextlib.closing(Node("node")) as node:
            try:
                is_away = not node.ask(path)
            except Failed as error:
                is_away = error.may_come
        why = "no index has given its packages, and the machine of the program is away"
        answers.write(json.dumps({"task": task["task"], "later": True, "error": why}).encode() + b"\n")
        answers.flush()
        if not is_away or time.monotonic() >= until:
            break
    os._exit(0)


def fetch(job: str, names, to: str) -> "tuple[bool, Exception | None]":
    """Gets the wheels of a job that are for this kind of machine: those of some packages, or all. Returns whether there are any, and why not all."""
    from filch_results import Node

    node, found = Node("node"), False
    try:
        for file in json.load(node.ask("/v1/jobs/" + job))["spec"]["steps"][0]["inputs"]:
            name = os.path.basename(file["path"])
            if name.endswith(("-any.whl", os.uname().machine + ".whl")) and (names is None or name.partition("-")[0] in names):
                part = os.path.join(to, "part")
                with open(part, "wb") as wheel:
                    shutil.copyfileobj(node.ask("/v1/blobs/%s?job=%s" % (file["blob"], job)), wheel)
                if os.path.getsize(part) != file["len"]:
                    raise EOFError(name)
                os.rename(part, os.path.join(to, name))
                found = True
    except Exception as error:
        print("filch: the wheels of the program cannot be had, perhaps because its machine is away; trying an index", file=sys.stderr)
        return found, error
    finally:
        node.close()
    return found, None


def sources() -> dict:
    """Returns the variables with which the user of the node installs packages. Workers do not have them."""
    import socket
    import struct

    with contextlib.suppress(OSError, KeyError), socket.socket(socket.AF_UNIX) as node:
        sys.modules["filch_worker"].connect(node, os.environ["FILCH_SOCKET"])
        pid, _, _ = struct.unpack("3i", node.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
        with open(f"/proc/{pid}/environ", "rb") as file:
            pairs = [line.partition("=")[::2] for line in os.fsdecode(file.read()).split("\0")]
        return {name: value for name, value in pairs if SOURCES.fullmatch(name) and not name.endswith(("_PREFIX", "_ROOT", "_TARGET", "_PYTHON"))}
    return {}


def command() -> "tuple[list, dict] | None":
    """Returns the line that installs, with its environment: uv if it is there, unless only pip is told of an index; else pip. `None` without both."""
    import subprocess

    # A node without any source of packages should say so soon: others may have one.
    env = {"PIP_RETRIES": "1", **sources(), **{name: value for name, value in os.environ.items() if name != "HOME"}}
    env.update(UV_NO_CACHE="1", PIP_NO_CACHE_DIR="1", PIP_DISABLE_PIP_VERSION_CHECK="1", PIP_USER="0", PIP_REQUIRE_VIRTUALENV="0")
    told = subprocess.run([installer, "-m", "pip", "config", "list"], env=env, capture_output=True, stdin=subprocess.DEVNULL)
    has_pip, uv = not told.returncode, shutil.which("uv")
    if not uv and not has_pip:
        print(f"{installer} has no pip to check and install packages, and the node finds no uv: run `{installer} -m ensurepip`, or put uv on the node's PATH", file=sys.stderr)
        return None
    # uv reads none of pip's settings, and would take a package of the same name from PyPI.
    if not any(name.startswith("UV_") and INDEX.search(name) for name in env):
        env.update({"UV_" + name: env["PIP_" + name] for name in ("INDEX_URL", "EXTRA_INDEX_URL") if "PIP_" + name in env})
        uv = None if has_pip and INDEX.search(os.fsdecode(told.stdout)) else uv
    line = [uv, "pip", "install", "--python", installer] if uv else [installer, "-m", "pip", "install", "--no-input"]
    return line, env
