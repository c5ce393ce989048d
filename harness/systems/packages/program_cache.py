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
from onethrone.harness.util.filesystem import files, user_dirs
from onethrone.harness.util.process.user_namespace import as_root
from onethrone.harness.util.terminal import progress

CACHE_BYTES_MAX = 5 << 30
DEADLINE_S = 900
"""Maximum seconds to fetch one program."""
NEAR = 3
"""Number of releases that an error lists on each side of one that does not exist."""


class UnavailableProgram(UsageError):
    """A program cannot be fetched, or cannot run on the hosts.  Another release of it may be available."""


class HostPlatform(NamedTuple):
    """What a host can run: its `uname -m`, the version of its python3 such as "3.11.2", and that of its glibc or "".

    The host reports these, and they become arguments of pip, so msgspec checks their form.
    """

    machine: Annotated[str, msgspec.Meta(pattern=r"^[A-Za-z0-9_]{1,20}\Z")]
    python: Annotated[str, msgspec.Meta(pattern=r"^3\.[0-9]{1,2}\.[0-9]{1,3}\Z")]
    glibc: Annotated[str, msgspec.Meta(pattern=r"^(2\.[0-9]{1,2}(\.[0-9]{1,4})?)?\Z")]


class Contents(NamedTuple):
    """The version and hash of what a build function put into its folder.

    `size_with_owners` is set, in bytes, only if the files must keep their owners and modes, as in an image.
    `packages` lists every package in a tree that has several, as NAME==VERSION.
    """

    version: str
    sha256: str
    size_with_owners: int | None = None
    packages: tuple[str, ...] = ()


class ProgramTree(msgspec.Struct, frozen=True):
    """A program in the cache, with everything that it needs.  `size` is in bytes."""

    name: str
    version: str
    sha256: str
    size: int
    has_owners: bool = False
    packages: tuple[str, ...] = ()

    @property
    def path(self) -> Path:
        """The folder in the cache that contains the program."""
        return user_dirs.programs() / self.name


def tree_name(package: str, sha256: str) -> str:
    """Returns a tree's folder name in the cache and on hosts. `package` must have passed `programs.problems`."""
    return f"{package.partition('[')[0]}-{sha256[:16]}"


@contextlib.contextmanager
def cached(package: str, request: Sequence[str], build: Callable[[Path], Contents]) -> Iterator[ProgramTree]:
    """Yields the tree for a request, building it on a cache miss. The tree is not evicted until the block ends.

    Args:
        package: The first part of the tree's name.
        request: Everything that determines the tree.
        build: Creates the folder that it is given, and fills it.  It may keep temporary files beside that folder.

    Raises:
        UsageError: `build` raised it, or the cache cannot be written.
    """
    key = _key(request)
    with contextlib.ExitStack() as stack:
        with workspace(key, package):
            tree = _use(key, stack) or _build(key, package, build, stack)
        yield tree


def last_answer(request: Sequence[str]) -> ProgramTree | None:
    """Returns the cache's record of the tree for a request, or None. Unlike `cached`, this builds and locks nothing."""
    return files.read_record(_root() / "requests" / _key(request), ProgramTree)


def _key(request: Sequence[str]) -> str:
    """Returns the name under which the cache records the answer to a request."""
    return hashlib.sha256(json.dumps(list(request)).encode()).hexdigest()[:32]


@contextlib.contextmanager
def workspace(key: str, display_name: str) -> Iterator[Path]:
    """Yields an empty scratch folder in the cache, which is locked by `key` and deleted afterward.

    An OSError in the block becomes a UsageError that names `display_name`.
    """
    try:
        with locked(subfolder("building") / key, display_name):
            yield subfolder("building") / key
    except OSError as error:
        raise UsageError(f"{display_name} cannot be saved in {_root()}: {error.strerror or error}") from None


def archive(tree: ProgramTree) -> Path:
    """Returns the path of the tree as a tar.gz file, packing it if needed, for hosts that cannot see the cache.

    Raises UsageError.
    """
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


def _pack(tree: ProgramTree, path: Path) -> None:
    """Writes the tree to `path` as tar.gz. Its files belong to root, unless the tree has owners of its own."""
    if tree.has_owners:
        options = ["--create", "--numeric-owner", "--use-compress-program=gzip -1", "--force-local"]
        if failure := _failure_of(as_root("tar", *options, f"--file={path}", f"--directory={tree.path}", ".")):
            raise OSError(failure)
    else:
        with tarfile.open(path, "w:gz", compresslevel=1) as tar:
            tar.add(tree.path, ".", filter=_owned_by_root)


def _failure_of(command: Sequence[str]) -> str | None:
    """Runs a command, and returns the first line of its error output if it fails, or None if it succeeds."""
    try:
        # Not a pipe: an `unshare` that the kernel refuses leaves a child that would hold it open.
        with tempfile.TemporaryFile("r+", errors="replace") as errors:
            status = subprocess.run(command, stderr=errors, timeout=DEADLINE_S, check=False).returncode
            errors.seek(0)
            return (errors.readline(300).strip() or f"exit status {status}") if status else None
    except (OSError, subprocess.TimeoutExpired) as error:
        return str(error)


def _delete(folder: Path) -> bool:
    """Removes a folder, and returns True if that worked.

    It uses `rm`, in a user namespace if needed, because an image's files may be deeply nested and have subordinate IDs.
    """
    try:
        folder.rmdir()
    except OSError:
        command = ["rm", "-rf", "--", str(folder)]
        return not (_failure_of(command) and _failure_of(as_root(*command)))
    return True


def _owned_by_root(member: tarfile.TarInfo) -> tarfile.TarInfo:
    """Makes root the owner of a tar member, and returns the member."""
    member.uid = member.gid = 0
    member.uname = member.gname = ""
    return member


@contextlib.contextmanager
def locked(scratch: Path, display_name: str) -> Iterator[None]:
    """Creates the empty folder `scratch`, waiting for any other process that uses it, and deletes it after the block.

    `display_name` names what is being fetched, for messages. Raises OSError and UsageError.
    """
    deadline = time.monotonic() + 2 * DEADLINE_S
    with contextlib.ExitStack() as stack:
        with progress.working(f"waiting for another process to fetch {display_name}", at_most_s=2 * DEADLINE_S):
            while not _lock_new(scratch, stack):
                if time.monotonic() > deadline:
                    raise UsageError(
                        f"timed out after {2 * DEADLINE_S} s waiting for another process to fetch {display_name}"
                    )
                time.sleep(0.05)
        stack.callback(_delete, scratch)
        yield


def _lock_new(folder: Path, stack: contextlib.ExitStack) -> bool:
    """Tries once to create an empty folder, and to lock it until `stack` is closed. Returns True on success."""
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
    """Locks a folder until `stack` is closed. Returns False if the folder is gone, or if the lock is taken."""
    with contextlib.ExitStack() as attempt, contextlib.suppress(FileNotFoundError, BlockingIOError):
        descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
        attempt.callback(os.close, descriptor)
        fcntl.flock(descriptor, kind | fcntl.LOCK_NB)
        if os.path.samestat(os.fstat(descriptor), folder.stat()):
            stack.push(attempt.pop_all())
            return True
    return False


def _root() -> Path:
    """Returns the top folder of the program cache."""
    return user_dirs.programs().parent


def subfolder(name: str) -> Path:
    """Returns the cache's subfolder with this name, creating it if needed. Raises OSError."""
    _root().mkdir(0o700, parents=True, exist_ok=True)
    (_root() / name).mkdir(exist_ok=True)
    return _root() / name


def _use(key: str, stack: contextlib.ExitStack) -> ProgramTree | None:
    """Returns the cached tree for a request key, or None. The tree is marked as used, and locked against eviction."""
    request = subfolder("requests") / key
    tree = files.read_record(request, ProgramTree)
    if tree is None or not _lock(tree.path, fcntl.LOCK_SH, stack):
        return None
    request.touch()
    return tree


def _build(key: str, package: str, build: Callable[[Path], Contents], stack: contextlib.ExitStack) -> ProgramTree:
    """Builds a tree, caches it under the request key, and locks it against eviction. Then prunes the cache."""
    folder = subfolder("building") / key / "tree"
    version, sha256, size_with_owners, packages = build(folder)
    size = _open_to_all(folder) if size_with_owners is None else size_with_owners
    tree = ProgramTree(tree_name(package, sha256), version, sha256, size, size_with_owners is not None, packages)
    subfolder("trees").chmod(0o755)
    if not _lock(tree.path, fcntl.LOCK_SH, stack):  # another request may have led to the same tree
        _lock(folder, fcntl.LOCK_SH, stack)
        folder.rename(tree.path)
    files.write_atomically(subfolder("requests") / key, msgspec.json.encode(tree))
    _prune()
    return tree


def _open_to_all(folder: Path) -> int:
    """Makes the folder readable by everybody, whatever the umask was. Returns its size in bytes."""
    size = 0
    for path in (folder, *files.walk(folder)):
        if not path.is_symlink():
            status = path.stat()
            path.chmod(0o755 if path.is_dir() or status.st_mode & 0o100 else 0o644)
            size += status.st_size
    return size


def _prune() -> None:
    """Removes the leftovers of killed processes, and the least recently used trees above the size limit."""
    for scratch in subfolder("building").iterdir():
        with contextlib.ExitStack() as stack:
            if _lock(scratch, fcntl.LOCK_EX, stack):
                _delete(scratch)
    sizes: dict[str, int] = {}
    with contextlib.suppress(FileNotFoundError):  # another process is pruning, too
        for request in sorted(subfolder("requests").glob("[!.]*"), key=os.path.getmtime, reverse=True):
            if (tree := files.read_record(request, ProgramTree)) is not None and tree.name not in sizes:
                sizes[tree.name] = tree.size
                if sum(sizes.values()) > CACHE_BYTES_MAX:
                    _remove(tree)
            if tree is None or not tree.path.exists():
                request.unlink()


def _remove(tree: ProgramTree) -> None:
    """Removes a tree and its archive from the cache, unless the tree is in use."""
    with contextlib.ExitStack() as stack:
        if _lock(tree.path, fcntl.LOCK_EX, stack):
            (subfolder("archives") / tree.name).unlink(missing_ok=True)
            # Renamed first: half a tree must never pass for a whole one.
            _delete(tree.path.rename(files.temporary_path(subfolder("building") / tree.name)))


def digest(folder: Path, paths: Iterable[Path]) -> str:
    """Returns one SHA-256 over the relative names, contents and executable bits of these paths below `folder`."""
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
    """Returns a sort key that orders versions by their numbers, so that 1.10 follows 1.9."""
    return [(int(number or 0), rest) for number, rest in re.findall(r"(\d{0,18})(\D*)", version)]


def no_such_release(package: str, version: str, where: str, released: Sequence[str]) -> UnavailableProgram:
    """Returns the error for a version that the registry `where` does not have. It lists the closest `released` ones."""
    older = [other for other in released if version_key(other) < version_key(version)]
    near = [*older[-NEAR:], *[other for other in released if other not in older][:NEAR]]
    return UnavailableProgram(
        f"{where} has no {package} {version}", remedy=f"The closest available releases are {', '.join(near)}."
    )
