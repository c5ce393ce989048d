"""Decides which local files and folders a Compose project may mount, and which of them are saved with a run.

A container only ever gets a copy. Even so, a copy of your home folder would give your keys to an image, and a copy of a
socket or of /proc is useless. A mount is saved in the run's folder if it is small and nothing in it looks secret.
"""

from __future__ import annotations

import itertools
import os
import stat
from pathlib import Path

from onethrone.harness.util.filesystem import files
from onethrone.harness.util.filesystem.private_files import may_be_secret
from onethrone.harness.util.masking import Mask
from onethrone.plugins.images.containers import VolumeFile

BYTES_MAX = 1 << 20
ENTRIES_MAX = 100
"""The maximum size, and number of files and folders, of a mount that is saved with a run."""


Tree = dict[str, VolumeFile]
"""The contents of a mount by relative path, parents first. "." is the mount itself."""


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
