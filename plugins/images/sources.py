"""Finds an image, and keeps it in the cache of programs.

    with fetched("quay.io/coreos/etcd:v3.5.21", "x86_64") as tree:
        tree.path / "rootfs", config.read(tree).config.entrypoint

The first of these that applies is the image's source:

1.  An absolute path is an archive.
2.  The store of Docker, and then that of podman, if it has the name for the hosts' platform.
3.  The registry.

A name can move, so each call asks the source which image has it now.  Only an image that is new to the cache is copied.
If a registry gives no answer, the tag keeps the digest that it last had.  If a store gives none, or has only a part of
the image, the next source may have an older image with that name, so we tell the user.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import re
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from onethrone.harness.systems.packages import program_cache
from onethrone.harness.systems.packages.program_cache import DEADLINE_S, Contents, ProgramTree, UnavailableProgram
from onethrone.harness.util.filesystem import files
from onethrone.harness.util.terminal import progress
from onethrone.plugins.images import reference, registry, unpacking
from onethrone.plugins.images.reference import Reference
from onethrone.plugins.images.workspace import ToolFailed, Workspace

ANSWER_S = 60
"""Maximum seconds for Docker, podman or a registry to say which image has a name."""
REFRESH_S = 10
"""Maximum seconds for a registry to resolve a tag whose previous digest we can fall back on."""
DOCKER_HUB_REFRESH_S = 3600
"""Minimum seconds between two lookups of a tag on Docker Hub, which counts each as a pull. Campaigns have many runs."""
_PODMAN_CONFIGS = ("~/.config/containers/storage.conf", "/etc/containers/storage.conf")
_NO_SUCH_IMAGE = re.compile(r"no such image|image not known", re.IGNORECASE)
"""How Docker and podman say that they lack an image. Their exit code is the same as for other errors."""
_announced: set[str] = set()
"""The notices that were printed. One command fetches each image several times."""

Fetched = contextlib.AbstractContextManager[ProgramTree]


class _IncompleteCopy(UnavailableProgram):
    """A store lists an image, but cannot export all of it. Docker's containerd store may lack some layers."""


def problems(image: str) -> Iterator[str]:
    """Yields a message if `image` is neither a valid image name nor an absolute path."""
    if "\0" in image or not (image.startswith("/") or reference.parse(image)):
        yield (
            f"image must be a name such as quay.io/coreos/etcd:v3.5.21, or the path of an image archive, not {image!r}"
        )


def fetched(image: str, machine: str, pins: Sequence[str] = (), build: str = "") -> Fetched:
    """Returns a context manager that fetches an image for this `uname -m`, and keeps it in the cache during the block.

    One of `pins` may give its tag a digest, as `IMAGE@sha256:HASH`.  That replaces only the question to the registry.
    `build` is the command that makes the image, if there is one.
    Raises UnavailableProgram, and UsageError if the cache cannot be written.
    """
    for problem in problems(image):
        raise UnavailableProgram(problem)
    if (name := reference.parse(image)) is None:
        return _from_archive(Path(image), machine)
    matches = (re.fullmatch(f"{re.escape(image)}@({reference.DIGEST})", pin) for pin in pins)
    return _by_name(image, name, machine, next((match[1] for match in matches if match), ""), build)


@contextlib.contextmanager
def _by_name(image: str, name: Reference, machine: str, pin: str, build: str) -> Iterator[ProgramTree]:
    """Yields an image from the first store that has it, or else from its registry."""
    skipped: list[UnavailableProgram] = []
    with contextlib.ExitStack() as stack:
        for origin in _engines(name):
            try:
                image_id = _id_in_store(origin, image, machine)
            except UnavailableProgram as error:
                skipped.append(error)
                continue
            if not image_id:
                continue
            try:
                tree = stack.enter_context(_from_store(origin, image, image_id, machine))
                break
            except _IncompleteCopy as error:
                skipped.append(error)
        else:
            origin = name.registry
            try:
                tree = stack.enter_context(_from_registry(image, name, machine, pin))
            except UnavailableProgram as error:
                raise _not_found(image, build, skipped, error) from None
        if skipped and not (name.digest or pin):  # a digest means the same image in every source
            notice = f"using {image} from {origin}, because {skipped[0].message}"
            progress.current().log(notice, is_detail=notice in _announced)
            _announced.add(notice)
        yield tree


def _not_found(
    image: str, build: str, skipped: Sequence[UnavailableProgram], pull: UnavailableProgram
) -> UnavailableProgram:
    """Returns the error for an image that no source provided. `skipped` says why stores could not be used."""
    if skipped:
        problems = [error.message for error in (*skipped, pull)]
        remedies = [error.remedy for error in skipped]
        if not build:
            remedies.append(pull.remedy)
    elif build:
        problems = [f"neither Docker nor podman has the image {image}, and Onethrone does not build images"]
        problems.append(pull.message)
        remedies = [f"To build it, run: {build}"]
    elif shutil.which("docker"):
        problems = [f"the image {image} is not in Docker's local storage", pull.message]
        remedies = ["If you have already built it, compare its name and tag with: docker images", pull.remedy]
    else:
        return pull
    return UnavailableProgram("\n".join(problems), remedy="\n  ".join(filter(None, remedies)))


def _cached(image: str, origin: str, request: Sequence[str], fill: Callable[[Workspace, Path], Contents]) -> Fetched:
    """Returns a context manager for the cached image that `request` identifies. On a cache miss, `fill` unpacks it.

    `origin` is added to the progress message, as in " from docker".
    """

    def build(tree: Path) -> Contents:
        space = Workspace(tree.parent, image)
        unpacking.require_root(space)
        progress.current().log(f"fetching the image {image}{origin}")
        with progress.working(f"fetching the image {image}", at_most_s=DEADLINE_S):
            return fill(space, tree)

    label = re.search(r"[A-Za-z0-9][\w-]{0,39}", image.rpartition("/")[2], re.ASCII)
    return program_cache.cached(label[0] if label else "image", ["image", *request], build)


def _from_archive(path: Path, machine: str) -> Fetched:
    """Returns a context manager for the image in an archive file, which is unpacked again whenever the file changes."""
    if not (os.path.isfile(path) and os.access(path, os.R_OK)):
        raise UnavailableProgram(
            f"the image archive {path} does not exist or is not readable",
            remedy=f"To create one, run: docker save --output {path} IMAGE",
        )
    status = path.stat()
    request = [str(path), f"{status.st_ino} {status.st_size} {status.st_ctime_ns}", machine]

    def fill(space: Workspace, tree: Path) -> Contents:
        try:
            return unpacking.from_archive(space, path, machine, tree)
        except ToolFailed as error:
            if "no image found" in str(error):
                raise unpacking.wrong_platform(str(path), machine) from None
            raise UnavailableProgram(
                f"{path} is not an archive that contains exactly one image: {unpacking.reason(error)}",
                remedy="To create one, run: docker save --output FILE IMAGE",
            ) from None

    return _cached(str(path), "", request, fill)


def _engines(name: Reference) -> list[str]:
    """Returns those of "docker" and "podman" that are installed and may have this image."""
    return [
        engine
        for engine in ("docker", "podman")
        if shutil.which(engine) and (engine == "docker" or _podman_may_have(name))
    ]


def _podman_may_have(name: Reference) -> bool:
    """Returns False if podman's list of images shows that it does not have this one, without running podman.

    Any podman command leaves lock files behind, and also a process if it is not run as root.
    """
    configs = (os.environ.get("CONTAINERS_STORAGE_CONF", ""), *map(os.path.expanduser, _PODMAN_CONFIGS))
    if any(map(os.path.exists, configs)):  # then its store may be anywhere
        return True
    data = "/var/lib" if os.geteuid() == 0 else os.environ.get("XDG_DATA_HOME") or os.path.expanduser("~/.local/share")
    word = f"/{name.repository.rpartition('/')[2]}".encode()
    with contextlib.suppress(OSError):
        return any(word in files.read(path) for path in Path(data).glob("containers/storage/*-images/images.json"))
    return False


def is_stored(image: str) -> bool:
    """Returns True if Docker or podman says that it has an image with this name, for any platform."""
    if (name := reference.parse(image)) is None:
        return False
    for engine in _engines(name):
        with contextlib.suppress(UnavailableProgram):  # `fetched` reports an engine that does not answer
            if _look_up(engine, image):
                return True
    return False


def _id_in_store(engine: str, image: str, machine: str) -> str:
    """Returns the image's ID in Docker or podman, or "" if the engine has no image with this name.

    Raises UnavailableProgram if the engine does not answer, or if its image is not for `machine`.
    """
    if (stored := _look_up(engine, image)) is None:
        return ""
    image_id, architecture = stored
    if architecture != unpacking.architecture_of(machine):
        raise unpacking.wrong_platform(f"{image} in {engine}", machine)
    return image_id


def _look_up(engine: str, image: str) -> tuple[str, str] | None:
    """Returns the ID and architecture of an engine's image, or None if it has none. Raises UnavailableProgram."""
    command = [engine, "image", "inspect", "--format", "{{.Id}} {{.Architecture}}", image]
    try:
        with progress.working(f"looking up {image} in {engine}", at_most_s=ANSWER_S):
            answer = subprocess.run(
                command, stdin=subprocess.DEVNULL, capture_output=True, errors="replace", timeout=ANSWER_S, check=False
            )
    except subprocess.TimeoutExpired:
        raise _no_answer(engine, image, f"timeout after {ANSWER_S} s") from None
    except OSError as error:
        raise _no_answer(engine, image, str(error)) from None
    if answer.returncode and _NO_SUCH_IMAGE.search(answer.stderr):
        return None
    if not (match := re.fullmatch(r"(?:sha256:)?([0-9a-f]{64}) (\w*)\s*", answer.stdout)):
        raise _no_answer(engine, image, unpacking.reason(answer.stderr or answer.stdout))
    return match[1], match[2]


def _no_answer(engine: str, image: str, reason: str) -> UnavailableProgram:
    """Returns the error for an engine that could not say whether it has an image."""
    remedy = f"If the image is in {engine}, check that `{engine} images` works for this user, without sudo."
    return UnavailableProgram(f"{engine} could not look up the image {image}: {reason}", remedy=remedy)


def _from_store(engine: str, image: str, image_id: str, machine: str) -> Fetched:
    """Returns a context manager for an image that Docker or podman has, which is exported on a cache miss."""

    # Through the engine's own command: skopeo knows nothing of Docker's contexts, and old ones speak too old an API.
    def fill(space: Workspace, tree: Path) -> Contents:
        # With the containerd image store, Docker takes an id without its prefix for an invalid name.
        command = [engine, "image", "save", "--output", "saved", f"sha256:{image_id}"]
        try:
            space.run(*command, environment={"TMPDIR": str(space.folder)})
            return unpacking.from_archive(space, space.folder / "saved", machine, tree)
        except ToolFailed as error:
            raise _IncompleteCopy(
                f"{engine} could not export a complete copy of the image {image}: {unpacking.reason(error)}",
                remedy=f"Remove the image from {engine}, and pull or build it again.",
            ) from None

    return _cached(image, f" from {engine}", [engine, image_id], fill)


@contextlib.contextmanager
def _from_registry(image: str, name: Reference, machine: str, pin: str) -> Iterator[ProgramTree]:
    """Yields an image from a registry: by the digest in its name, or else the `pin` digest, or else its tag."""

    def at(digest: str) -> ProgramTree:
        return stack.enter_context(
            _cached(
                image, "", [digest, machine], lambda space, tree: registry.pull(space, name.at(digest), machine, tree)
            )
        )

    with contextlib.ExitStack() as stack:
        tree = at(name.digest) if name.digest else None
        if pin and not tree:
            try:
                tree = at(pin)
                progress.current().log(f"using {image} at {pin[:19]}, as pinned by `images` in the plan")
            except UnavailableProgram as error:
                progress.current().announce(
                    f"the plan pins {pin[:19]}, which is not available, so the tag is used instead: {error.message}"
                )
        yield tree or _at_tag(image, name, machine, at)


def _at_tag(image: str, name: Reference, machine: str, at: Callable[[str], ProgramTree]) -> ProgramTree:
    """Resolves the image's tag to a digest, and returns `at(digest)`, which fetches the image.

    The digest is remembered, and is reused if the registry does not answer, or if Docker Hub was asked recently.
    """
    key = hashlib.sha256(str(name).encode()).hexdigest()[:32]
    with program_cache.workspace(f"tag-{key}", image) as folder:
        record = program_cache.subfolder("tags") / key
        last = files.read_record(record, str) or ""
        if (
            last
            and name.registry == reference.DOCKER_HUB
            and 0 <= time.time() - record.stat().st_mtime < DOCKER_HUB_REFRESH_S
        ):
            return at(last)
        try:
            with progress.working(f"looking up {image} on {name.registry}"):
                digest = registry.digest_of(Workspace(folder, image), name, machine, REFRESH_S if last else ANSWER_S)
        except UnavailableProgram:
            if not last:
                raise
            progress.current().announce(
                f"could not look up {image} on {name.registry}, so its last known digest {last[:19]} is used"
            )
            digest = last
        tree = at(digest)
        files.write_atomically(record, f'"{digest}"'.encode())
        return tree


def list_releases(pattern: str) -> tuple[str, ...]:
    """Returns the versions in the registry that can replace `{version}` in an image's tag, oldest first.

    Raises UnavailableProgram.
    """
    name, tag = reference.parse(pattern.replace("{version}", "0")), pattern.rpartition(":")[2]
    if name is None or not name.tag or pattern.count("{version}") != 1 or "{version}" not in tag:
        return ()
    with program_cache.workspace(f"tags-{hashlib.sha256(str(name).encode()).hexdigest()[:32]}", pattern) as folder:
        tags = registry.tags_of(Workspace(folder, pattern), name, os.uname().machine, ANSWER_S)
    shape = re.compile(r"(v?[0-9]+(?:\.[0-9]+)*)".join(map(re.escape, tag.split("{version}"))))
    versions = {match[1] for match in map(shape.fullmatch, tags) if match}
    # A tag such as 7.2 moves with each 7.2.x release, so it is left out.
    exact = [version for version in versions if not any(other.startswith(f"{version}.") for other in versions)]
    return tuple(sorted(exact, key=program_cache.version_key))
