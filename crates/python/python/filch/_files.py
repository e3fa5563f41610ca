"""Files as arguments and results."""

from __future__ import annotations

import atexit
import contextlib
import contextvars
import errno
import itertools
import mmap
import os
import pathlib
import pickle
import re
import shutil
import sys
import tempfile
import weakref
from collections.abc import Callable, Iterable
from typing import Any


class Luggage:
    """What arguments bring along besides their pickle."""

    def __init__(self) -> None:
        #: Files: (place in the task's directory, path here).
        self.files: list[tuple[str, str]] = []
        #: Results that are still to come.
        self.results: list[Any] = []
        #: The user's classes among them, which the result may have, too.
        self.classes: list[type] = []
        #: Copies of files, which last as long as this, and the state of those that were too large.
        self._copies = ""
        self._seen: dict[str, tuple] = {}
        self._places = 0

    def place(self, name: str, origin: object) -> str:
        """Returns a place in the task's directory for a file or directory. No other one of this call has it, and none with another `origin` in
        later calls: functions remember what they have loaded by its path."""
        self._places += 1
        return f"filch-files/{self._places - 1}-{_digest(origin)}/{name}"

    def hold(self) -> None:
        """Keeps the files as they are now, for a call that is sent later: small ones are copied, and others must stay as they are."""
        if self._copies or self._seen:
            return
        room = MAX_COPIED
        for number, (place, path) in enumerate(self.files):
            if not os.path.isabs(path):  # Named data.
                continue
            room -= os.path.getsize(path)
            if room < 0 or not os.path.isfile(path):  # To read a pipe might never end.
                self._seen[path] = _state(path)
                continue
            self._copies = self._copies or remove_with(self, tempfile.mkdtemp(prefix="filch-files-"))
            copy = pathlib.Path(self._copies, str(number))
            copy.write_bytes(read(path))
            shutil.copymode(path, copy)
            self.files[number] = place, str(copy)

    def has_large(self) -> bool:
        """Whether `hold` has left files where they are."""
        return bool(self._seen)

    def check(self) -> None:
        """Raises `OSError` if a file has changed since `hold`."""
        for path, state in self._seen.items():
            if _state(path) != state:
                raise OSError(f"{path} was changed after the call, which had to wait, and is too large to be copied: give each call a file of its own")

    def release(self) -> None:
        """Removes the copies: the node has read them."""
        if self._copies:
            shutil.rmtree(self._copies, ignore_errors=True)

    def clear(self) -> None:
        """Forgets all, for the arguments are pickled once more."""
        self.files.clear()
        self.results.clear()
        self._places = 0


#: Luggage of the arguments that are pickled right now. `None` on a worker.
travelling: contextvars.ContextVar[Luggage | None] = contextvars.ContextVar("travelling", default=None)


#: Most files of a directory that travels.
MAX_FILES = 4000
#: Most bytes of files that are copied for a call that has to wait.
MAX_COPIED = 1 << 20
#: Least bytes of a file that is mapped and not read, and of one for which the last descriptors are spared.
_MAPPED, _LARGE = 1 << 18, 1 << 24
#: The piece in which returned files are written, as it is if it takes no room.
_HOLE = bytes(1 << 18)
#: The directory of a copy on a worker, with its origin.
_COPY = re.compile(r"\d+-([0-9a-f]{16})")
#: What Python makes of bytes in a name that are not UTF-8.
NOT_UTF8 = re.compile("[\udc80-\udcff]")


def _digest(origin: object) -> str:
    import hashlib  # Takes long to import.

    return hashlib.blake2b(ascii(origin).encode(), digest_size=8).hexdigest()


def remove_with(owner: Any, path: str) -> str:
    """Has a file or directory removed when this process does not use `owner` any more. Returns its path."""

    def remove(pid: int) -> None:
        with contextlib.suppress(OSError):
            if pid == os.getpid():
                (shutil.rmtree if os.path.isdir(path) else os.unlink)(path)

    weakref.finalize(owner, remove, os.getpid()).atexit = False  # Calls are still sent then.
    return path


def states(file: File) -> list[tuple]:
    """Returns what differs after a change of a file, or of one in a directory."""
    walk = itertools.islice(os.walk(file.path, followlinks=True), MAX_FILES)  # Links may form a circle.
    inside = [os.path.join(directory, name) for directory, _, names in walk for name in names]
    return [(path, *_state(path)) for path in [str(file.path), *inside] if os.path.exists(path)]


def _state(path: str) -> tuple:
    found = os.stat(path)
    return found.st_ino, found.st_size, found.st_ctime_ns


class File(os.PathLike[str]):
    """A file or a directory that travels: as an argument to where the function runs, as a result back to the caller.

    >>> thumb = resize.delay(File("photo.jpg")).get()     # resize(photo) does Image.open(photo) and returns File("small.jpg")
    >>> thumb.save("thumbs/photo.jpg")

    What came back is temporary until it is saved: it goes with this object or, once its path was asked for, with this process.
    """

    #: What it is a copy of: a returned file goes with that object.
    _original: File | None = None

    def __init__(self, path: str | os.PathLike[str]):
        self._path = pathlib.Path(path)

    @property
    def path(self) -> pathlib.Path:
        """Where it is on this machine."""
        _unasked.discard(self._path)
        return self._path

    @path.setter
    def path(self, path: pathlib.Path) -> None:
        self._path = path

    def _key(self) -> object:
        """Returns what is the same for all copies of a file on a worker."""
        copy = self._path.parent.parent.name.endswith("filch-files") and _COPY.fullmatch(self._path.parent.name)
        return (copy[1], self._path.name) if copy else self._path

    def __eq__(self, other: object) -> bool:
        return self._key() == other._key() if isinstance(other, File) else NotImplemented

    def __hash__(self) -> int:
        return hash(self._key())

    def __fspath__(self) -> str:
        return str(self.path)

    def __str__(self) -> str:
        return str(self.path)

    def __repr__(self) -> str:
        return f"File({str(self.path)!r})"

    @property
    def name(self) -> str:
        """The last component of the path; it is the same on all sides."""
        return os.path.basename(os.path.realpath(self._path)) if self._path.name in ("", "..") else self._path.name

    def resolve(self) -> pathlib.Path:
        """Returns the absolute path. `numpy.memmap` asks every path for that."""
        return self.path.resolve()

    def read_bytes(self) -> bytes:
        """Returns the contents."""
        return self._path.read_bytes()

    def save(self, path: str | os.PathLike[str]) -> pathlib.Path:
        """Copies it to `path`, or into it if that ends with `/` or is `.`, and returns where it is. A file also goes into a directory that is
        there; a directory is written over it, so that it is in the same place each time."""
        to = pathlib.Path(path)
        if os.path.basename(path) in ("", ".", "..") or to.is_dir() and not self._path.is_dir():
            to = to / self.name
        _checked(to.parent).mkdir(parents=True, exist_ok=True)
        _save(self._path, _checked(to))
        return to

    def __deepcopy__(self, memo: object = None) -> File:
        """A copy names the same file, as that of a path does."""
        copy = File(self._path)
        copy._original = self._original or self
        return copy

    __copy__ = __deepcopy__

    def __reduce_ex__(self, protocol):
        directories, parts = ([], [(".", str(self.path))]) if os.path.isfile(self.path) else _inside(self.path)
        if "filch_worker" not in sys.modules:  # Workers lack the native part.
            from . import _filch

            _filch.refuse_exposed(str(self.path), [part for part, _ in parts if part != "."])
        luggage = travelling.get()
        origin = [(part, file, _state(file)) for part, file in parts] or [os.path.abspath(self.path), *directories]
        if luggage is None:
            make, whole = self._whole(directories, parts, protocol >= 5)
            return make, whole if "filch_worker" in sys.modules else (*whole, _digest(origin))
        place = luggage.place(self.name, origin)
        files = [(os.path.normpath(f"{place}/{part}"), os.path.realpath(file, strict=True)) for part, file in parts]
        if any(NOT_UTF8.search(there + here) for there, here in files):  # The node takes no such names.
            return self._whole(directories, parts, False)
        luggage.files += files
        return _arrived, (place, directories)

    def _whole(self, directories: list[str], parts: list[tuple[str, str]], may_map: bool) -> tuple:
        """Reduces it to its contents."""
        for _, file in parts:
            if os.path.exists(file) and not os.path.isfile(file):  # To read a pipe or a device may never end.
                raise OSError(errno.EINVAL, "not a regular file", file)
        contents = [(part, _contents(file, may_map) if "filch_worker" in sys.modules else read(file), os.access(file, os.X_OK)) for part, file in parts]
        return _returned, (self.name, directories, contents, tuple(part for part, file in parts if _is_private(file)))


def _inside(path: pathlib.Path) -> tuple[list[str], list[tuple[str, str]]]:
    """Returns the directories in a directory, and its files with their paths here."""
    if not path.exists():
        raise FileNotFoundError(errno.ENOENT, "no such file", str(path))
    if not path.is_dir():
        raise OSError(errno.EINVAL, "a pipe or a device cannot be a File: read it, and pass its contents", str(path))

    def refuse(error: OSError) -> None:
        raise error

    directories, files = [], []
    for directory, _, names in os.walk(path, onerror=refuse, followlinks=True):
        directories.append(os.path.relpath(directory, path))
        files += [os.path.join(directory, name) for name in names]
        if len(files) + len(directories) > MAX_FILES:
            raise ValueError(f"{path} has more than {MAX_FILES} files: send an archive of them, such as `shutil.make_archive` makes")
    return directories, [(os.path.relpath(file, path), file) for file in files]


class Data:
    """Named data of the cluster, as an argument: the function gets a `File`. Made by `filch.data`."""

    def __init__(self, name: str):
        self.name = name

    def __repr__(self) -> str:
        return f"filch.data({self.name!r})"

    def __fspath__(self) -> str:
        raise TypeError(f"{self!r} is a file only as an argument of a call: not in a variable, nor in a function that you call directly")

    def __reduce__(self):
        luggage = travelling.get()
        if luggage is None:
            raise TypeError(f"{self!r} can be an argument of a call, but nothing else")
        place = luggage.place(self.name.partition("@")[0], self.name)
        luggage.files.append((place, f"data:{self.name}"))
        return _arrived, (place, [])


def data(name: str) -> Data:
    """Names data that `filch data put` has brought into the cluster, such as `hg38`, or a version of them, such as `hg38@1`.

    >>> align.delay(filch.data("hg38"), "reads.fq")     # align(reference, reads) does open(reference)
    """
    return Data(name)


def _allow_to_run(path: str | os.PathLike[str]) -> None:
    """Lets everybody run a file who may read it."""
    mode = os.stat(path).st_mode
    os.chmod(path, mode | (mode & 0o444) >> 2)


def _is_private(path: str | os.PathLike[str]) -> bool:
    return not os.stat(path).st_mode & 0o077


def _checked(path: pathlib.Path) -> pathlib.Path:
    """Returns this path, for writing. Raises `OSError` if a link of another user leads to what is not theirs."""
    if "filch_worker" in sys.modules:  # Workers lack the native part.
        return path
    from . import _filch

    _filch.refuse_planted(str(path))
    return path


def _save(path: pathlib.Path, to: pathlib.Path, top: pathlib.Path | None = None) -> None:
    """Copies a file, or a directory over another one. Directories that are there keep their permissions. `top`, where all goes, is left out."""
    if not path.is_dir():
        return _copy(path, to)
    if top and path.samefile(top):
        return None
    to.mkdir(path.stat().st_mode & 0o777 | 0o700, exist_ok=True)
    for name in os.listdir(path):
        _save(path / name, _checked(to / name), top or to)


def _copy(path: str | os.PathLike[str], to: str | os.PathLike[str]) -> None:
    if _is_private(path):
        pathlib.Path(to).touch(0o600)
    found = os.stat(path)
    if found.st_blocks * 512 + len(_HOLE) <= found.st_size and (not os.path.exists(to) or os.path.isfile(to) and not os.path.samefile(path, to)):
        with open(path, "rb") as file:
            _write_with_holes(to, iter(lambda: file.read(len(_HOLE)), b""))
    else:
        shutil.copyfile(path, to)
    if os.access(path, os.X_OK):
        _allow_to_run(to)


def _write_with_holes(path: str | os.PathLike[str], pieces: Iterable[bytes | memoryview]) -> None:
    """Writes a file in which pieces that have only zeros take no room."""
    with open(path, "wb") as file:
        for piece in pieces:
            if _HOLE.startswith(piece):
                file.seek(len(piece), os.SEEK_CUR)
            else:
                file.write(piece)
        file.truncate()


def read(path: str | pathlib.Path) -> bytes:
    """Returns the contents of a file on which the program may have a lock, which `open` and `close` would drop."""
    with contextlib.suppress(ImportError, OSError):  # Workers lack the native part, and the errors of Python name the file.
        from . import _filch

        return _filch.read_keeping_locks(path)
    return pathlib.Path(path).read_bytes()


def _contents(path: str, may_map: bool) -> bytes | pickle.PickleBuffer:
    with open(path, "rb") as file:
        # Mapped, so that a large file does not need as much memory. Each map takes the lowest descriptor that is free.
        os.close(lowest := os.dup(file.fileno()))
        size, free = os.fstat(file.fileno()).st_size, os.sysconf("SC_OPEN_MAX") - lowest
        if not may_map or size < _MAPPED or free < (128 if size < _LARGE else 16):
            return file.read()
        return pickle.PickleBuffer(mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ))


def _make(path: pathlib.Path, directories: list[str]) -> File:
    for directory in directories:
        path.joinpath(directory).mkdir(parents=True, exist_ok=True)
    return File(path)


def _arrived(place: str, directories: list[str]) -> File:
    file, origin = _make(pathlib.Path.cwd() / place, directories), place.split("/")[1].partition("-")[2]
    for other in _copies_of(origin, file.name):
        if not other._path.exists():
            other._path = file._path
    key = origin, file.name
    _of_calls.setdefault(key, weakref.WeakValueDictionary())[id(file)] = file
    weakref.finalize(file, _forget, key).atexit = False
    return file


#: On a worker: the files in use that have come with calls, by their origin and name. One that is a variable of the program outlasts the directory
#: of its call, and gets the path of the next copy that comes.
_of_calls: dict[tuple[str, str], weakref.WeakValueDictionary[int, File]] = {}


def _copies_of(origin: str, name: str) -> list[File]:
    return list(_of_calls.get((origin, name), {}).values())


def _forget(key: tuple[str, str]) -> None:
    if not _copies_of(*key):
        _of_calls.pop(key, None)


#: The directories for returned files that this process has made: one, unless threads have made it at the same time.
_homes: list[str] = []
#: Returned files whose paths nobody knows. After a fork, another process may use any.
_unasked: set[pathlib.Path] = set()
os.register_at_fork(before=_unasked.clear, after_in_child=lambda: (_homes.clear(), _unasked.clear()))


@atexit.register  # Before the sessions do, so it runs when the last results have come.
def _remove_homes() -> None:
    for home in _homes:
        shutil.rmtree(home, ignore_errors=True)


def _remove_unasked(path: pathlib.Path, place: str) -> None:
    if path in _unasked:
        _unasked.discard(path)
        shutil.rmtree(place, ignore_errors=True)


#: On a worker: the directories of files in variables and closures, the oldest first, each with its bytes and the objects that name it.
_kept: dict[str, tuple[int, list[Callable[[], object]]]] = {}
#: Those that no object names any more stay as long as they take less than this part of the disk: a function may have kept a path.
_SHARE = 20
#: Bytes that have come since they were looked at, and those after which that is due. A file counts as at least a block.
_new_bytes, _DUE, _BLOCK = 0, 1 << 20, 4096


def _keep(place: str, file: File, size: int, is_for_good: bool) -> None:
    """Notes that a `File` names a directory on this worker, and removes old ones. What an initializer has got `is_for_good`."""
    global _new_bytes
    size, users = _kept.pop(place, (max(size, _BLOCK), []))
    _kept[place] = size, [*(user for user in users if user()), (lambda: file) if is_for_good else weakref.ref(file)]
    _new_bytes += size
    if _new_bytes < _DUE:
        return
    _new_bytes = 0
    unused = [old for old, (_, users) in _kept.items() if not any(user() for user in users)]
    over = sum(_kept[old][0] for old in unused) - shutil.disk_usage(place).total // _SHARE
    for old in unused:
        if over <= 0:
            break
        over -= _kept.pop(old)[0]
        shutil.rmtree(old, ignore_errors=True)


def _returned(name: str, directories: list[str], parts: list[tuple[str, bytes | memoryview, bool]], private: tuple[str, ...] = (), origin: str = "") -> File:
    worker = sys.modules.get("filch_worker")
    if worker:  # It is a variable, which is hidden so that it is taken for no file of a function, or an argument of another call.
        given = os.path.join(worker.lasting, ".filch-files") if worker.lasting else os.path.abspath("filch-files")
        os.makedirs(given, exist_ok=True)
        place = os.path.join(given, f"0-{origin}")  # The form of `Luggage.place`.
        if not (worker.lasting and origin):
            place = tempfile.mkdtemp(prefix="0-", dir=given)
        elif os.path.exists(os.path.join(place, name)):  # One copy is enough.
            private, parts = (), []
        os.makedirs(place, 0o700, exist_ok=True)
    else:
        if not _homes or not os.path.isdir(_homes[0]):  # A cleaner of /tmp may have removed it.
            _homes.insert(0, tempfile.mkdtemp(prefix="filch-results-"))
        place = tempfile.mkdtemp(dir=_homes[0])
    file = _make(pathlib.Path(place, name), directories)
    for part in private:
        file.path.joinpath(part).touch(0o600)
    for part, contents, runs in parts:
        view = memoryview(contents)
        try:
            _write_with_holes(file.path / part, (view[at : at + len(_HOLE)] for at in range(0, len(view), len(_HOLE))))
        except OSError as error:
            shutil.rmtree(place, ignore_errors=True)
            raise OSError(error.errno, f"{error.strerror}; files of results go below TMPDIR, and with room there `app.result(id)` reads it again", os.path.dirname(place)) from None
        if runs:
            _allow_to_run(file.path / part)
    if worker and worker.lasting:
        _keep(place, file, sum(len(contents) for _, contents, _ in parts), is_for_good=bool(worker.functions and worker.functions.initializer))
        for other in _copies_of(origin, name):
            other._path = file._path
    if not worker:
        _unasked.add(file._path)
        weakref.finalize(file, _remove_unasked, file._path, place).atexit = False
    return file
