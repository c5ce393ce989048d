"""Decides which local files and folders a Compose project may mount, and which of them are saved with a run.

A container only ever gets a copy. Even so, a copy of your home folder would give your keys to an image, and a copy of a
socket or of /proc is useless. A mount is saved in the run's folder if it is small and nothing in it looks secret.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import stat
from pathlib import Path

from onethrone.harness.util.filesystem import files
from onethrone.harness.util.masking import Mask
from onethrone.plugins.images.containers import VolumeFile
from onethrone.plugins.system_files.sources import may_be_secret

BYTES_MAX = 1 << 20
ENTRIES_MAX = 100
"""The maximum size, and number of files and folders, of a mount that is saved with a run."""
_KERNEL = ("/proc", "/sys", "/dev")
_ENGINES = ("/run/docker", "/run/podman", "/run/containerd", "/var/lib/docker", "/var/lib/containers")
_SYSTEM = "/bin /boot /etc /home /lib /root /run /run/user /sbin /tmp /usr /var /var/lib"
_PRIVATE = (".ssh", ".gnupg", ".aws", ".docker", ".kube", ".config", ".local", ".local/state", ".local/state/onethrone")


Tree = dict[str, VolumeFile]
"""The contents of a mount by relative path, parents first. "." is the mount itself."""


def why_forbidden(source: str) -> str | None:
    """Returns why this path must not be mounted, or None if it is allowed. A symlink's target is checked too."""
    home = Path(os.path.realpath(os.path.expanduser("~")))
    paths = [Path("/" + os.path.normpath(source).lstrip("/"))]
    with contextlib.suppress(OSError):  # a link in /proc that we may not read
        paths.append(Path(os.path.realpath(source)))
    for path in paths:
        if path.name.endswith(".sock") or any(map(path.is_relative_to, _ENGINES)):
            return "access to a socket or to a container engine's files could give full control of your machine"
        if any(map(path.is_relative_to, _KERNEL)):
            return "your machine's devices and kernel files cannot be mounted"
        if path == path.parent or str(path) in _SYSTEM.split() or path.parent == Path("/run/user"):
            return "your machine's system folders cannot be mounted"
        is_home = path.parent == Path("/home") and os.path.lexists(path)
        if home.is_relative_to(path) or is_home or path in map(home.joinpath, _PRIVATE):
            return "a home folder, or a folder with keys in it, cannot be mounted"
    if os.path.exists(source) and not (os.path.isfile(source) or os.path.isdir(source)):
        return "only files and folders can be copied into a container"
    return None


def read_if_savable(source: Path, project: Path, secrets: Mask) -> Tree | None:
    """Reads a whole mount so that it can be saved with the run.

    Returns None if the mount is too large, is unreadable, or may contain a secret. A missing path becomes an empty
    folder, as in Docker. `project` is the folder of the Compose file. Outside that folder, any hidden or private file
    counts as a possible secret.
    """
    if not os.path.lexists(source):
        return {".": VolumeFile(stat.S_IFDIR | 0o777)}
    root, tree, room = Path(os.path.realpath(source)), Tree(), BYTES_MAX
    way = os.path.relpath(root, project.resolve()).split("/")
    is_outside = way[0] == ".."
    if may_be_secret(source) or (is_outside and any(name.startswith(".") and name != ".." for name in way)):
        return None
    try:
        paths = [root, *itertools.islice(files.walk(root) if root.is_dir() else (), ENTRIES_MAX)]
        for path in paths:
            mode = path.lstat().st_mode
            if len(paths) > ENTRIES_MAX or not _can_be_saved(path) or (is_outside and not mode & stat.S_IROTH):
                return None
            content = b"" if stat.S_ISDIR(mode) else files.read(path, room)
            room -= len(content)
            tree[str(path.relative_to(root))] = VolumeFile(mode, content)
    except OSError:
        return None
    return None if any(secrets.is_in(file.content) for file in tree.values()) else tree


def _can_be_saved(path: Path) -> bool:
    """Returns True if this file or folder can be saved with a run.

    The saved copy cannot represent symlinks or other owners, and must not contain secrets. An empty file such as
    `.gitkeep` is never a secret.
    """
    status = path.lstat()
    is_plain = not stat.S_ISLNK(status.st_mode) and status.st_uid in (0, os.geteuid())
    return is_plain and not (status.st_size and may_be_secret(path))
