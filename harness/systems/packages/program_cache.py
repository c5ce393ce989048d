"""The controller's cache of programs: each is fetched once, and unpacked into a *tree* that hosts can run.

    ~/.cache/onethrone/programs/
        trees/mongodb-3f9a1c2e5b7d0a41/            a tree, named after its hash; it never changes
        archives/mongodb-3f9a1c2e5b7d0a41          the tree as tar.gz, once a host has needed it
        requests/9c0e...                           which tree answered a request, so that nothing is resolved twice
        tags/51b7...                               the digest that an image's tag last had

The rules:

1.  A tree is there as a whole or not at all.  Of several processes that want it, one builds it while the others wait.
2.  Above CACHE_BYTES_MAX, the least recently used trees are removed, but never one that a run is using.
3.  Every user can read a tree, because servers do not run as its owner.  The folder above `trees` keeps out the other
    users of this machine.
4.  The tree of an image keeps the image's owners and modes instead.  Only root, or the root of a lab, can walk it.
"""

from __future__ import annotations

import contextlib
import fcntl
import hashlib
import json
import os
import re
import subprocess
import tarfile
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Annotated, NamedTuple

import msgspec

from onethrone.harness import UsageError
from onethrone.harness.common import files, progress, user_dirs
from onethrone.harness.common.user_namespace import as_root

CACHE_BYTES_MAX = 5 << 30
DEADLINE_S = 900
"""Maximum seconds to fetch one program."""
NEAR = 3
"""Number of releases that an error lists on each side of one that does not exist."""


class UnavailableProgram(UsageError):
    """A program cannot be fetched, or cannot run on the hosts.  Another release of it may be available."""


class Platform(NamedTuple):
    """What a host can run: its `uname -m`, the version of its python3 such as "3.11.2", and that of its glibc or "".

    The host reports these, and they become arguments of pip, so msgspec checks their form.
    """

    machine: Annotated[str, msgspec.Meta(pattern=r"^[A-Za-z0-9_]{1,20}\Z")]
    python: Annotated[str, msgspec.Meta(pattern=r"^3\.[0-9]{1,2}\.[0-9]{1,3}\Z")]
    glibc: Annotated[str, msgspec.Meta(pattern=r"^(2\.[0-9]{1,2}(\.[0-9]{1,4})?)?\Z")]


class Contents(NamedTuple):
    """What a builder has put into its folder.  If the owners of its files matter, the builder measures it, in bytes."""

    version: str
    sha256: str
    size_with_owners: int | None = None


class Tree(msgspec.Struct, frozen=True):
    """A program in the cache, with everything that it needs.  `size` is in bytes."""

    name: str
    version: str
    sha256: str
    size: int
    has_owners: bool = False

    @property
    def path(self) -> Path:
        return user_dirs.programs() / self.name


def tree_name(package: str, sha256: str) -> str:
    """The name of a tree's folder, here and on hosts.  `package` has passed `programs.problems`."""
    return f"{package.partition('[')[0]}-{sha256[:16]}"


@contextlib.contextmanager
def cached(package: str, request: Sequence[str], build: Callable[[Path], Contents]) -> Iterator[Tree]:
    """The tree that answers a request.  It stays in the cache for as long as the block lasts.

    Args:
        package: The first part of the tree's name.
        request: Everything that determines the tree.
        build: Creates the folder that it is given, and fills it.  It may keep temporary files beside that folder.

    Raises:
        UsageError: `build` raised it, or the cache cannot be written.
    """
    key = hashlib.sha256(json.dumps(list(request)).encode()).hexdigest()[:32]
    with contextlib.ExitStack() as stack:
        with workspace(key, package):
            tree = _use(key, stack) or _build(key, package, build, stack)
        yield tree


@contextlib.contextmanager
def workspace(key: str, subject: str) -> Iterator[Path]:
    """An empty folder in the cache, for one process at a time.  An OSError of the block becomes a UsageError."""
    try:
        with locked(subfolder("building") / key, subject):
            yield subfolder("building") / key
    except OSError as error:
        raise UsageError(f"{subject} cannot be saved in {_root()}: {error.strerror or error}") from None


def archive(tree: Tree) -> Path:
    """The tree as a tar.gz file, for hosts that do not see the cache.  Raises UsageError."""
    try:
        path, scratch = subfolder("archives") / tree.name, subfolder("building") / tree.name
        with locked(scratch, tree.name):
            if not path.exists():
                with progress.working(f"packing {tree.name}"):
                    _pack(tree, scratch / "tar")
                os.replace(scratch / "tar", path)
    except OSError as error:
        raise UsageError(f"{tree.name} cannot be packed in {_root()}: {error.strerror or error}") from None
    return path


def _pack(tree: Tree, path: Path) -> None:
    if tree.has_owners:
        options = ["--create", "--numeric-owner", "--use-compress-program=gzip -1", "--force-local"]
        if failure := _failure_of(as_root("tar", *options, f"--file={path}", f"--directory={tree.path}", ".")):
            raise OSError(failure)
    else:
        with tarfile.open(path, "w:gz", compresslevel=1) as tar:
            tar.add(tree.path, ".", filter=_owned_by_root)


def _failure_of(command: Sequence[str]) -> str:
    """The first error of a command that fails, or else ""."""
    try:
        # Not a pipe: an `unshare` that the kernel refuses leaves a child that would hold it open.
        with tempfile.TemporaryFile("r+", errors="replace") as errors:
            status = subprocess.run(command, stderr=errors, timeout=DEADLINE_S, check=False).returncode
            errors.seek(0)
            return (errors.readline(300).strip() or f"exit status {status}") if status else ""
    except (OSError, subprocess.TimeoutExpired) as error:
        return str(error)


def _delete(folder: Path) -> bool:
    """Remove a folder, if we can.  An image's files may be nested deeply, and belong to subordinate ids."""
    try:
        folder.rmdir()
    except OSError:
        command = ["rm", "-rf", "--", str(folder)]
        return not (_failure_of(command) and _failure_of(as_root(*command)))
    return True


def _owned_by_root(member: tarfile.TarInfo) -> tarfile.TarInfo:
    member.uid = member.gid = 0
    member.uname = member.gname = ""
    return member


@contextlib.contextmanager
def locked(scratch: Path, subject: str) -> Iterator[None]:
    """Give the block an empty folder, after any other process has finished with it.  Raises OSError and UsageError."""
    deadline = time.monotonic() + 2 * DEADLINE_S
    with contextlib.ExitStack() as stack:
        with progress.working(f"waiting for another process to fetch {subject}", at_most_s=2 * DEADLINE_S):
            while not _lock_new(scratch, stack):
                if time.monotonic() > deadline:
                    raise UsageError(
                        f"timed out after {2 * DEADLINE_S} s waiting for another process to fetch {subject}"
                    )
                time.sleep(0.05)
        stack.callback(_delete, scratch)
        yield


def _lock_new(folder: Path, stack: contextlib.ExitStack) -> bool:
    with contextlib.suppress(FileExistsError):  # `exist_ok` fails if its owner removes it at that moment
        folder.mkdir(parents=True)
    with contextlib.ExitStack() as attempt:
        if not _lock(folder, fcntl.LOCK_EX, attempt):
            return False
        if any(folder.iterdir()):  # its last owner was killed
            if not _delete(folder):
                raise OSError(f"{folder} cannot be removed")
            return False
        stack.push(attempt.pop_all())
    return True


def _lock(folder: Path, kind: int, stack: contextlib.ExitStack) -> bool:
    """Lock a folder until the stack is closed.  False if it is gone, or if somebody else has locked it."""
    with contextlib.ExitStack() as attempt, contextlib.suppress(FileNotFoundError, BlockingIOError):
        descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
        attempt.callback(os.close, descriptor)
        fcntl.flock(descriptor, kind | fcntl.LOCK_NB)
        if os.path.samestat(os.fstat(descriptor), folder.stat()):
            stack.push(attempt.pop_all())
            return True
    return False


def _root() -> Path:
    return user_dirs.programs().parent


def subfolder(name: str) -> Path:
    """One of the cache's own folders.  Raises OSError."""
    _root().mkdir(0o700, parents=True, exist_ok=True)
    (_root() / name).mkdir(exist_ok=True)
    return _root() / name


def _use(key: str, stack: contextlib.ExitStack) -> Tree | None:
    request = subfolder("requests") / key
    tree = files.read_record(request, Tree)
    if tree is None or not _lock(tree.path, fcntl.LOCK_SH, stack):
        return None
    request.touch()
    return tree


def _build(key: str, package: str, build: Callable[[Path], Contents], stack: contextlib.ExitStack) -> Tree:
    folder = subfolder("building") / key / "tree"
    version, sha256, size_with_owners = build(folder)
    size = _open_to_all(folder) if size_with_owners is None else size_with_owners
    tree = Tree(tree_name(package, sha256), version, sha256, size, has_owners=size_with_owners is not None)
    subfolder("trees").chmod(0o755)
    if not _lock(tree.path, fcntl.LOCK_SH, stack):  # another request may have led to the same tree
        _lock(folder, fcntl.LOCK_SH, stack)
        folder.rename(tree.path)
    files.write_atomically(subfolder("requests") / key, msgspec.json.encode(tree))
    _prune()
    return tree


def _open_to_all(folder: Path) -> int:
    """Let everybody read the tree, whatever the umask was.  Returns its size."""
    size = 0
    for path in (folder, *files.walk(folder)):
        if not path.is_symlink():
            status = path.stat()
            path.chmod(0o755 if path.is_dir() or status.st_mode & 0o100 else 0o644)
            size += status.st_size
    return size


def _prune() -> None:
    """Remove what killed processes left, and the trees that exceed the cache's size."""
    for scratch in subfolder("building").iterdir():
        with contextlib.ExitStack() as stack:
            if _lock(scratch, fcntl.LOCK_EX, stack):
                _delete(scratch)
    sizes: dict[str, int] = {}
    with contextlib.suppress(FileNotFoundError):  # another process is pruning, too
        for request in sorted(subfolder("requests").glob("[!.]*"), key=os.path.getmtime, reverse=True):
            if (tree := files.read_record(request, Tree)) is not None and tree.name not in sizes:
                sizes[tree.name] = tree.size
                if sum(sizes.values()) > CACHE_BYTES_MAX:
                    _remove(tree)
            if tree is None or not tree.path.exists():
                request.unlink()


def _remove(tree: Tree) -> None:
    with contextlib.ExitStack() as stack:
        if _lock(tree.path, fcntl.LOCK_EX, stack):
            (subfolder("archives") / tree.name).unlink(missing_ok=True)
            # Renamed first: half a tree must never pass for a whole one.
            _delete(tree.path.rename(files.temporary_path(subfolder("building") / tree.name)))


def digest(folder: Path, paths: Iterable[Path]) -> str:
    """The SHA-256 of these files and links below a folder: of their names, contents and permission to execute."""
    total = hashlib.sha256()
    for path in sorted(paths):
        if path.is_symlink():
            content = f"link {os.readlink(path)}"
        elif path.is_dir():
            content = "folder"
        else:
            with path.open("rb") as file:
                content = f"{path.stat().st_mode & 0o100} {hashlib.file_digest(file, 'sha256').hexdigest()}"
        total.update(os.fsencode(f"{path.relative_to(folder)}\0{content}\0"))
    return total.hexdigest()


def version_key(version: str) -> list[tuple[int, str]]:
    """Sorts versions by their numbers, so that 1.10 follows 1.9."""
    return [(int(number or 0), rest) for number, rest in re.findall(r"(\d{0,18})(\D*)", version)]


def no_such_release(package: str, version: str, where: str, released: Sequence[str]) -> UnavailableProgram:
    """The error for a version that is not among the `released` ones, with its neighbors."""
    older = [other for other in released if version_key(other) < version_key(version)]
    near = [*older[-NEAR:], *[other for other in released if other not in older][:NEAR]]
    return UnavailableProgram(
        f"{where} has no {package} {version}", remedy=f"The closest available releases are {', '.join(near)}."
    )
