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
#: Longest text for packages, in characters.
LINE = 80
#: An option behind a package.
HASH = re.compile(r" --hash[ =]\S+")
#: A package from a repository, with its name and commit.
COMMIT = re.compile(r"([\w.-]+) @ \w+\+\S+@([0-9a-f]{40,})(?:#\S*)?")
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


def provide(setup: dict, node_python: str, is_here: bool) -> None:
    """Makes the packages that the program asks for importable, or ends the worker. `is_here`: it has those of the program."""
    from importlib.util import find_spec

    global installer
    if not find_spec("pip"):  # uv makes environments without it.
        installer = node_python
    options = [line for line in setup["packages"] if line.startswith("-")]
    lacking = [line for line in setup["packages"] if not is_there(line)]
    if lacking:
        add(environment(Order(options + lacking, True, [], options + lacking, []), setup["wheels"]))
    lines = setup["requirements"]
    if not all(map(is_there, lines)):
        versions, others = ([pin for pin in setup[key] if all(allows(line, pin) for line in lines)] for key in ("versions", "others"))
        # What is left out must keep its version if another line needs it.
        pinned = set(map(plain, versions))
        needed = [line for line in lines if not (is_here and plain(line) in pinned and is_there(line))]
        add(environment(Order(lines, False, versions, needed, others), setup["wheels"]))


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
    """Returns the directory of some packages, installed once for each node and kept by their hash. `wheels`: the job that keeps those of the program."""
    name = hashlib.blake2b(json.dumps([sys.version, *order]).encode(), digest_size=16).hexdigest()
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
    """Installs packages into a new directory: from the wheels of the program; else with an index, in the program's versions; else in any."""
    import tempfile

    requirements, whole, versions, needed, others = order
    with tempfile.TemporaryDirectory() as near:

        def listed(name: str, lines: list) -> str:
            with open(os.path.join(near, name), "w") as file:
                file.write("\n".join(lines))
            return file.name

        new, has_hashes = place + ".new", any(map(HASH.search, requirements))
        options, same = ["--no-deps"] * whole + ["--target", new], ["-c", listed("versions.txt", versions)] * bool(versions)
        attempts = [[*options, "-r", listed("requirements.txt", requirements)]]
        if same and not has_hashes:  # pip would want them for these, too.
            attempts.insert(0, [*options, "-r", listed("needed.txt", needed), *same])
        if others and not has_hashes:
            same = [*same, "-c", listed("others.txt", others)]
            attempts.insert(0, [*options, "-r", listed("needed.txt", needed), *same])
        has_wheels, error = fetch(wheels, set(map(plain, requirements)) if whole else None, near) if wheels else (False, None)
        if has_wheels:
            # These wheels were packed anew, so they have other hashes.
            attempts = [attempt + ["--find-links", near] * (not has_hashes) for attempt in attempts]
            names = [commit[1] if whole and (commit := COMMIT.fullmatch(line)) else HASH.sub("", line) for line in needed]
            attempts.insert(0, [*options, "-r", listed("names.txt", names), *same, "--find-links", near, "--no-index"])
        shutil.rmtree(new, ignore_errors=True)
        for attempt in attempts:
            if pip(attempt, os.path.dirname(place)):
                if same and same[-1] not in attempt:
                    print("filch: these packages may have other versions than those of the program, as pip says above", file=sys.stderr)
                use(new)  # Before other workers may remove it.
                return os.rename(new, place)
            shutil.rmtree(new, ignore_errors=True)
    if getattr(error, "may_come", False):
        raise Away(error.path)
    if error:
        print("filch: the wheels of the program could not be had", file=sys.stderr)
    print(CANNOT, file=sys.stderr)
    sys.exit(LACKS)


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


def pip(options: list, home: str) -> bool:
    """Runs uv if it is there, else pip. Returns whether the packages are installed."""
    import pwd
    import subprocess

    uv = shutil.which("uv")
    if not uv and subprocess.run([installer, "-c", "import pip"], capture_output=True, stdin=subprocess.DEVNULL).returncode:
        print(f"{installer} has no pip to check and install packages, and the node finds no uv: run `{installer} -m ensurepip`, or put uv on the node's PATH", file=sys.stderr)
        return False
    line = [uv, "pip", "install", "--python", installer] if uv else [installer, "-m", "pip", "install", "--no-input"]
    # Whoever runs the node may have another source of packages. A node without any should say so soon: others may have one.
    own = os.path.join(pwd.getpwuid(os.getuid()).pw_dir, ".config/pip/pip.conf")
    env = {"PIP_RETRIES": "1", **({"PIP_CONFIG_FILE": own} if os.path.exists(own) else {}), **os.environ}
    env.update(HOME=home, UV_NO_CACHE="1", PIP_NO_CACHE_DIR="1", PIP_DISABLE_PIP_VERSION_CHECK="1")
    return not subprocess.run(line + options, env=env, stdout=2, stdin=subprocess.DEVNULL).returncode
