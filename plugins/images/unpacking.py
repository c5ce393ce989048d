"""Turns an image into a tree.  skopeo copies and verifies its layers, and umoci unpacks them as the root of a lab.

Why a hostile image harms nothing:

1.  umoci resolves every path, link and whiteout of a layer inside `rootfs`.  (A whiteout of `..` does remove the
    folder above it, which is ours and still empty, and then umoci fails.)
2.  Only the tree's owner can enter it, so no other user can run its setuid files.  Its device nodes are removed.
3.  The `Workspace` limits the size, the number of files and the time.
4.  We never open a file below `rootfs`.  `du`, `find`, `tar` and `rm` walk it, and they follow no links.
"""

from __future__ import annotations

import functools
import hashlib
import os
import re
import shutil
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import msgspec

from onethrone.checker.history import JSON_ERRORS
from onethrone.harness.systems.packages.program_cache import DEADLINE_S, Contents, UnavailableProgram
from onethrone.harness.util.filesystem import files
from onethrone.harness.util.process import user_namespace
from onethrone.plugins.images import config, tools
from onethrone.plugins.images.workspace import ToolFailed, Workspace

_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64", "armv7l": "arm", "i686": "386"}
"""Go's names, by `uname -m`, where they differ."""
_ALSO_RUNS = {"amd64": "386", "arm64": "arm"}
_POLICIES = ("~/.config/containers/policy.json", "/etc/containers/policy.json")
_COMPRESSORS = {b"\x1f\x8b": "gzip", b"BZh": "bzip2", b"\xfd7zXZ": "xz", b"\x28\xb5\x2f\xfd": "zstd"}
_MORE_IDS = "The UID or GID of that file is outside your range in /etc/subuid or /etc/subgid. Increase the range."
_LAYOUT = "layout:image"
RETRY_AFTER_S = (1.0, 4.0)
"""The pauses before a registry is asked again. skopeo 1.9 has `--retry-times`, but does not apply it to status 503."""
_PASSING_ERROR = re.compile(r"\b(408|50[0234]) \(?[A-Z]|connection reset|\bEOF\b|(i/o|handshake) timeout")


class ImageSource(NamedTuple):
    """An image as skopeo names it, with the options, variables and open files that skopeo needs to read it."""

    name: str
    options: Sequence[str] = ()
    environment: Mapping[str, str] | None = None
    descriptors: Sequence[int] = ()


class _Layers(msgspec.Struct):
    """The `rootfs` object in an image's configuration, with the hashes of its layers."""

    diff_ids: list[str] | None = None


class _WithLayers(msgspec.Struct):
    """The part of an image's configuration that lists its layers."""

    rootfs: _Layers


def architecture_of(machine: str) -> str:
    """Returns the name that images use for the architecture with this `uname -m`, such as "amd64"."""
    return _ARCHITECTURES.get(machine, machine)


def inspect(
    space: Workspace, source: ImageSource, machine: str, *options: str, at_most_s: float = 2 * DEADLINE_S
) -> bytes:
    """Returns the image's raw manifest, or with the option `--config` its raw configuration. Raises ToolFailed."""
    arguments = ["inspect", "--raw", *options, *(f"--{option}" for option in source.options), source.name]
    return _skopeo(space, source, machine, arguments, at_most_s)


def list_tags(space: Workspace, source: ImageSource, machine: str, at_most_s: float) -> bytes:
    """Returns the tags in the image's repository, as JSON. Raises ToolFailed."""
    arguments = ["list-tags", *(f"--{option}" for option in source.options), source.name.rpartition(":")[0]]
    return _skopeo(space, source, machine, arguments, at_most_s)


def _skopeo(space: Workspace, source: ImageSource, machine: str, arguments: Sequence[str], at_most_s: float) -> bytes:
    """Runs skopeo in the workspace for the hosts' platform, and returns its output. Raises ToolFailed.

    After a passing error of a registry, it tries again, as long as `at_most_s` allows.
    """
    has_policy = any(os.path.exists(os.path.expanduser(path)) for path in _POLICIES)
    policy_options = [] if has_policy else ["--insecure-policy"]  # as in Docker, no signature is needed
    command = [*tools.command("skopeo"), *policy_options, "--tmpdir=.", "--override-os=linux"]
    command += [f"--override-arch={architecture_of(machine)}", *arguments]
    run = functools.partial(space.run, *command, environment=source.environment, descriptors=source.descriptors)
    if not source.name.startswith("docker://"):
        return run(at_most_s=at_most_s)
    until = time.monotonic() + at_most_s
    for pause_s in RETRY_AFTER_S:
        try:
            return run(at_most_s=at_most_s)
        except ToolFailed as error:
            at_most_s = round(until - time.monotonic() - pause_s)
            if at_most_s <= 0 or not _PASSING_ERROR.search(reason(error)):
                raise
        time.sleep(pause_s)
    return run(at_most_s=at_most_s)


def require_root(space: Workspace) -> None:
    """Raises UnavailableProgram unless this user can become root in a user namespace, to set the owners of files."""
    try:
        space.run("true", root=True, at_most_s=60)
    except (ToolFailed, FileNotFoundError) as error:
        remedy = "Run `onethrone hosts check --hosts lab:3` to see what prevents it."
        if not shutil.which("newuidmap"):
            remedy = "To install newuidmap, run as root: apt-get install uidmap"
        raise UnavailableProgram(
            f"the image {space.display_name} cannot be unpacked without a user namespace: {reason(error)}",
            remedy=user_namespace.missing_ids_remedy() or remedy,
        ) from None


def unpack(space: Workspace, source: ImageSource, machine: str, tree: Path) -> Contents:
    """Copies an image, and unpacks it into the new folder `tree`. Returns its hash and size.

    Raises UnavailableProgram, OSError, and ToolFailed if the source cannot be read.
    """
    umoci = tools.command("umoci")
    text = inspect(space, source, machine, "--config")  # from the source, since a copy loses the health check
    sha256 = hashlib.sha256(text).hexdigest()
    image = _checked(space, text, sha256, machine)
    options = ["--quiet", "--remove-signatures", *(f"--src-{option}" for option in source.options)]
    options += ["--dest-compress-format=gzip", "--dest-compress-level=1"]  # umoci 0.4 cannot read zstd
    _skopeo(space, source, machine, ["copy", *options, source.name, f"oci:{_LAYOUT}"], 2 * DEADLINE_S)
    if _layers(inspect(space, ImageSource(f"oci:{_LAYOUT}"), machine, "--config")) != _layers(text):
        raise UnavailableProgram(
            f"the image {space.display_name} changed while it was being copied", remedy="Try again."
        )
    tree.mkdir(0o700)
    rootfs = f"{tree.name}/rootfs"
    try:
        space.run(*umoci, "--log=error", "raw", "unpack", "--image", _LAYOUT, rootfs, root=True)
        space.run("find", rootfs, "-type", "b,c", "-delete", root=True)
    except ToolFailed as error:
        remedy = _MORE_IDS if re.search(r"lchown .*invalid argument", str(error)) else ""
        raise UnavailableProgram(
            f"the image {space.display_name} cannot be unpacked: {reason(error)}", remedy=remedy
        ) from None
    if (tree / "rootfs").is_symlink() or not (tree / "rootfs").is_dir():
        raise UnavailableProgram(f"the image {space.display_name} cannot be unpacked: its root is not a folder")
    (tree / config.FILE).write_bytes(msgspec.json.encode(image))
    return Contents("", sha256, size_with_owners=space.size(tree))


def _checked(space: Workspace, text: bytes, sha256: str, machine: str) -> config.Image:
    """Parses an image's configuration. Raises UnavailableProgram if it is invalid, or for another platform."""
    try:
        image = config.decode(text, f"sha256:{sha256}")
        _layers(text)
    except JSON_ERRORS as error:
        raise UnavailableProgram(
            f"the image {space.display_name} has an invalid configuration: {reason(error)}"
        ) from None
    ours = architecture_of(machine)
    if image.os != "linux" or image.architecture not in (ours, _ALSO_RUNS.get(ours)):
        raise wrong_platform(
            space.display_name, machine, f"; it is built for {reason(f'{image.os}/{image.architecture}')}"
        )
    return image


def _layers(text: bytes) -> list[str]:
    """Returns the hashes of the layers in an image's raw configuration."""
    return msgspec.json.decode(text, type=_WithLayers).rootfs.diff_ids or []


def wrong_platform(display_name: str, machine: str, detail: str = "") -> UnavailableProgram:
    """Returns the error for an image that is not built for hosts with this `uname -m`."""
    platform = f"linux/{architecture_of(machine)}"
    return UnavailableProgram(
        f"the image {display_name} is not built for the hosts' platform, {platform}{detail}",
        remedy=f"Choose another tag, or build it with --platform {platform}.",
    )


def from_archive(space: Workspace, archive: Path, machine: str, tree: Path) -> Contents:
    """Unpacks an archive from `docker save` or `podman save`, which may be compressed, into the new folder `tree`.

    Raises UnavailableProgram, OSError, and ToolFailed if the archive does not hold one whole image.
    """
    with files.open_file(archive) as file:
        head = file.read(8)
    if program := next((name for magic, name in _COMPRESSORS.items() if head.startswith(magic)), ""):
        space.run("sh", "-c", f'exec {program} -d <"$0" >archive', str(archive))  # skopeo 1.9 fails at this
    else:
        (space.folder / "archive").symlink_to(archive)  # skopeo would end a path at its first colon
    names = space.run("tar", "--list", "--file=archive").split(b"\n")
    if {b"manifest.json", b"./manifest.json"} & set(names):
        return unpack(space, ImageSource("docker-archive:archive"), machine, tree)
    # skopeo's own transport for these archives follows their links, and writes wherever they lead.
    (space.folder / "oci").mkdir()
    space.run("tar", "--extract", "--file=archive", "--directory=oci", "--no-same-owner", "--no-same-permissions")
    space.run("find", "oci", "!", "-type", "f,d", "-delete")
    return unpack(space, ImageSource("oci:oci"), machine, tree)


def reason(error: Exception | str) -> str:
    """Returns the last message in a tool's error output, without log fields and terminal control characters."""
    line = str(error).strip().rpartition("\n")[2]
    if match := re.search(r'msg="(.*)"', line):
        line = match[1].replace("\\", "")
    return "".join(filter(str.isprintable, line)).strip(" ⨯")[-300:]
