"""Builds and caches the images of containers and virtual machines. An image is a folder made from Debian packages.

    recipe = Recipe.parse("trixie+zookeeper")     a release, and packages in addition to `PACKAGES`
    recipe.folder()                               builds the image if this machine does not have it

The rules:

1.  Images are stored atomically in `$XDG_CACHE_HOME/onethrone/images` (by default under `~/.cache`). An image's name
    ends with a hash of all its inputs, so a changed recipe gives a new image.
2.  Images are never modified: containers write to their own layer. A running lab holds a lock on its image, so that the
    image cannot be removed.
3.  Packages come from the mirrors that Debian's `mmdebstrap` finds on this machine. It also checks their signatures.
"""

from __future__ import annotations

import contextlib
import fcntl
import hashlib
import os
import re
import secrets
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from onethrone.harness import HarnessError, UsageError
from onethrone.harness.hosts.provision import restrictions
from onethrone.harness.hosts.provision.interface import MissingTool, refuse_missing
from onethrone.harness.hosts.provision.linux import PATH
from onethrone.harness.util.filesystem import user_dirs
from onethrone.harness.util.process.user_namespace import as_root
from onethrone.harness.util.terminal.progress import working

RELEASES = ("bookworm", "trixie")
"""The supported Debian releases, 12 and 13. The first is the default."""
PACKAGES = ("openssh-server", "python3", "nftables", "iproute2", "procps", "sudo", "curl")
"""The packages in every image: what faults need, and curl for polling the built-in systems."""
CLEANUP_S = 30.0
"""Maximum seconds for a build that was interrupted to clean up."""
BUILD_DEADLINE_S = 1200
TOOL = MissingTool("mmdebstrap", "building the hosts' image", "mmdebstrap")

_MMDEBSTRAP = (
    *("mmdebstrap", "--variant=minbase", "--dpkgopt=force-unsafe-io"),
    *(f"--dpkgopt=path-exclude=/usr/share/{folder}/*" for folder in ("doc", "locale")),
)
KERNEL = ("linux-image-cloud-amd64", "kmod")
DISK_SIZE = "4G"
"""The size of a virtual machine's disk. The file is sparse."""
INIT_SCRIPT = """\
#!/bin/sh
# The first program of a virtual machine.  The second disk is an archive of the files that are the host's own.
export PATH=/usr/sbin:/usr/bin:/sbin:/bin
echo booted
test -e /proc/self || { mount -t proc proc /proc; mount -t sysfs sysfs /sys; mount -t tmpfs -o mode=755 tmpfs /run; }
modprobe -a virtio_pci virtio_rng virtio_blk virtio_net
mkdir -p /dev/pts /dev/shm
ln -sfn /proc/self/fd /dev/fd
ln -sf fd/0 /dev/stdin
ln -sf fd/1 /dev/stdout
ln -sf fd/2 /dev/stderr
mount -t devpts devpts /dev/pts
mount -t tmpfs tmpfs /dev/shm
mount -t tmpfs tmpfs /tmp
tar -C / -xf /dev/vda
. /etc/onethrone
hostname "$HOST"
ip link set lo up
ip addr add "$ADDRESS" dev eth0
ip link set eth0 up
mkdir -p /run/sshd /var/lib/onethrone
exec /usr/sbin/sshd -D -E /var/log/sshd.log
"""

_PACKAGE = re.compile(r"[a-z0-9][a-z0-9.-]{1,60}")
_SCRATCH_PREFIX = ".new-"


@dataclass(frozen=True)
class Recipe:
    """Describes an image: a Debian release, and packages in addition to those that every host needs."""

    release: str = RELEASES[0]
    packages: tuple[str, ...] = ()
    boots: bool = False
    """True for a virtual machine's disk and kernel, and False for a container's files."""

    @classmethod
    def parse(cls, text: str, *, boots: bool = False) -> Recipe:
        """Parses a recipe such as "trixie+zookeeper", "trixie" or "+zookeeper". Raises UsageError."""
        release, *packages = text.split("+")
        if release and release not in RELEASES:
            raise UsageError(f"{release[:40]!r} is not a supported Debian release; choose from {', '.join(RELEASES)}")
        for package in packages:
            if not _PACKAGE.fullmatch(package):
                raise UsageError(f"{package[:40]!r} is not a valid package name")
        return cls(release or RELEASES[0], tuple(sorted({*packages} - {*PACKAGES})), boots)

    @property
    def text(self) -> str:
        """The string that parses to this recipe. It is empty for the default recipe."""
        return "+".join(["" if self.release == RELEASES[0] else self.release, *self.packages])

    @property
    def name(self) -> str:
        """The name of the image's folder: the release, the packages, and a hash of all build inputs."""
        disk = (KERNEL, DISK_SIZE, INIT_SCRIPT) if self.boots else ()
        everything = repr((_MMDEBSTRAP, PACKAGES, self.release, self.packages, disk))
        parts = [("vm-" if self.boots else "") + self.release, *self.packages]
        return "+".join(parts) + "-" + hashlib.sha256(everything.encode()).hexdigest()[:12]

    @property
    def is_built(self) -> bool:
        """Whether the image is already in the cache."""
        return (_images_dir() / self.name).is_dir()

    def folder(self) -> Path:
        """Returns the image's folder, after building the image if necessary. Raises UsageError if the build fails."""
        path = _images_dir() / self.name
        if not path.is_dir():
            restrictions.require_user_namespace()
            with _scratch_dir() as scratch, working(f"building the image {self.name}", at_most_s=BUILD_DEADLINE_S):
                self._build(scratch)
                with contextlib.suppress(OSError):  # another process may have been faster
                    (scratch / "files").rename(path)
        if not path.is_dir():
            raise HarnessError(f"cannot save the image {self.name} in {path.parent}")
        return path

    def _build(self, scratch: Path) -> None:
        """Builds the image with mmdebstrap into the new folder `files` in `scratch`."""
        if shutil.which(TOOL.tool, path=PATH) is None:
            refuse_missing("vms" if self.boots else "containers", [TOOL])
        kernel = KERNEL if self.boots else ()
        packages = ",".join((*PACKAGES, *self.packages, *kernel))
        archive, files = scratch / "files.tar", scratch / "files"
        # mmdebstrap gets SIGTERM if we die, even by SIGKILL, and then cleans up after itself.
        prefix = ("setpriv", "--pdeathsig=TERM", "timeout", "--foreground", "--kill-after=20", str(BUILD_DEADLINE_S))
        _run([*prefix, *_MMDEBSTRAP, f"--include={packages}", self.release, str(archive)], scratch)
        files.mkdir(mode=0o755)
        _run(as_root("tar", "-C", str(files), "-xf", str(archive), "--exclude=./dev/*"), scratch)
        (files / "run" / "sshd").mkdir(mode=0o755)  # normally sshd's systemd service creates this
        if self.boots:
            _make_disk(files.rename(scratch / "tree"), scratch)


def _make_disk(tree: Path, scratch: Path) -> None:
    """Turns the root file system `tree` into a disk image and a kernel, in the new folder `files` in `scratch`."""
    (tree / "sbin" / "onethrone-init").write_text(INIT_SCRIPT)
    (tree / "sbin" / "onethrone-init").chmod(0o755)
    disk = scratch / "files"
    disk.mkdir(mode=0o755)
    _run(as_root("mke2fs", "-q", "-t", "ext4", "-d", str(tree), str(disk / "disk.img"), DISK_SIZE), scratch)
    (config,) = (tree / "boot").glob("config-*")
    # An initial RAM disk doubles the time of a boot. Only a kernel that cannot read its disk by itself gets one.
    self_contained = {"CONFIG_BLK_DEV_NVME=y", "CONFIG_EXT4_FS=y"} <= set(config.read_text().splitlines())
    boot_files = ["vmlinuz"] if self_contained else ["vmlinuz", "initrd.img"]
    for name in boot_files:
        (file,) = (tree / "boot").glob(f"{name}-*")
        file.rename(disk / name)


@dataclass(frozen=True)
class HostImage:
    """A container or virtual machine image in this machine's cache."""

    path: Path

    @property
    def size_bytes(self) -> int:
        """The disk space that the image uses."""
        result = subprocess.run(
            as_root("du", "-sxB1", str(self.path)), capture_output=True, text=True, timeout=120, check=False
        )
        return int(result.stdout.split()[0]) if result.stdout else 0

    def remove(self) -> None:
        """Deletes the image. Raises UsageError if running hosts use it."""
        lock = os.open(self.path, os.O_RDONLY)
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise UsageError(
                f"the image {self.path.name} is in use by running hosts",
                remedy="Run `onethrone hosts list` to see them.",
            ) from None
        else:
            with _scratch_dir() as scratch:  # the rename is atomic, and leaving the block deletes the files
                self.path.rename(scratch / "files")
        finally:
            os.close(lock)


def built_images() -> list[HostImage]:
    """Returns all images in this machine's cache, sorted by name."""
    images_dir = _images_dir()
    if not images_dir.is_dir():
        return []
    return [HostImage(path) for path in sorted(images_dir.iterdir()) if not path.name.startswith(".")]


def _images_dir() -> Path:
    """Returns the cache folder that holds the images."""
    return user_dirs.cache() / "images"


@contextlib.contextmanager
def _scratch_dir() -> Iterator[Path]:
    """Yields a temporary folder next to the images. Afterward, removes it and any that killed processes left behind."""
    images_dir = _images_dir()
    folder = images_dir / f"{_SCRATCH_PREFIX}{secrets.token_hex(4)}"
    try:
        folder.mkdir(parents=True)
    except OSError as error:
        raise UsageError(f"cannot save images in {images_dir}: {error.strerror}") from None
    lock = os.open(folder, os.O_RDONLY)
    fcntl.flock(lock, fcntl.LOCK_EX)
    try:
        yield folder
    finally:
        os.close(lock)
        for stale in images_dir.glob(f"{_SCRATCH_PREFIX}*"):
            _remove_unless_locked(stale)


def _remove_unless_locked(folder: Path) -> None:
    """Deletes a scratch folder, unless another process still holds its lock."""
    with contextlib.suppress(FileNotFoundError, BlockingIOError):
        lock = os.open(folder, os.O_RDONLY)
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            subprocess.run(as_root("rm", "-rf", "--one-file-system", str(folder)), timeout=300, check=False)
        finally:
            os.close(lock)


def _wait(process: subprocess.Popen[bytes]) -> int:
    """Waits for a build process, and returns its exit status. On a timeout or Ctrl-C, stops it and re-raises."""
    try:
        return process.wait(BUILD_DEADLINE_S + 60)  # mmdebstrap has a deadline of its own
    except BaseException:  # Ctrl-C, too: in a session of its own it does not receive that
        process.terminate()
        try:
            process.wait(CLEANUP_S)
        except subprocess.TimeoutExpired:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()
        raise


def _run(command: Sequence[str], scratch: Path) -> None:
    """Runs one command of an image build. If it fails or times out, raises a UsageError that gives the reason."""
    # /var/tmp: the users of a namespace of ours have to reach the files, and may not enter our home.
    environment = os.environ | {"PATH": PATH, "LC_ALL": "C.UTF-8", "TMPDIR": "/var/tmp"}
    with tempfile.TemporaryFile(dir=scratch) as output:
        try:
            code = _wait(
                subprocess.Popen(
                    command,
                    stdin=subprocess.DEVNULL,
                    stdout=output,
                    stderr=output,
                    env=environment,
                    start_new_session=True,  # an mmdebstrap that fails sends SIGHUP to its whole group
                )
            )
        except subprocess.TimeoutExpired as error:
            raise UsageError(f"cannot build the image: {command[0]} took longer than {error.timeout:.0f} s") from None
        output.seek(0)
        lines = output.read().decode(errors="replace").splitlines()
    if code:
        reasons = [line for line in lines if line.startswith(("dpkg: error", "E:", "tar:"))] or lines[-1:]
        reason = reasons[0].removeprefix("E: ")[:300] if reasons else f"{command[0]} exited with code {code}"
        problem = f"cannot build the image: {reason}"
        raise restrictions.refusal(problem) if restrictions.are_in_force() else UsageError(problem)
