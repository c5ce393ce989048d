"""Programs from the user's own disk: a file or a folder, copied into the cache under its hash.

Links inside a folder are copied as links.  They are never followed, so nothing outside the folder is uploaded.
"""

from __future__ import annotations

import glob
import hashlib
import os
import re
import shutil
from collections.abc import Iterator
from pathlib import Path

from onethrone.harness.systems.packages.program_cache import Contents, UnavailableProgram, digest, version_key
from onethrone.harness.util.filesystem import files, provenance
from onethrone.harness.util.formats import scripts
from onethrone.harness.util.terminal import progress

BYTES_MAX = 4 << 30
FILES_MAX = 100_000
IGNORED = (".git", ".venv", "__pycache__", "results")
"""Folders that are left out at the top of an upload.  `__pycache__` and runs are left out at any depth."""


def require(source: Path) -> None:
    """Raises UnavailableProgram unless the source is an existing file or folder."""
    if not (os.path.isfile(source) or os.path.isdir(source)):
        remedy = "Build it, or correct the path."
        if provenance.in_run(source):
            remedy = (
                "A run's folder does not include uploaded programs. Build the program, or ask whoever sent you the "
                "run for it, and put it at that path."
            )
        raise UnavailableProgram(f"cannot upload {source}: no such file or folder", remedy=remedy)


def sha256(source: Path) -> str:
    """Returns the hash of a folder's contents, or of a file as `sha256sum` prints it. Raises UnavailableProgram."""
    require(source)
    try:
        with progress.working(f"reading {source}"):
            if source.is_dir():
                return digest(source, contents(source))
            with source.open("rb") as file:
                return hashlib.file_digest(file, "sha256").hexdigest()
    except OSError as error:
        raise UnavailableProgram(f"{error.filename or source} cannot be read: {error.strerror}") from None


def copy(source: Path, expected_sha256: str, name: str, folder: Path) -> Contents:
    """Copies the source to `folder/name`, and makes a single file executable.

    Raises OSError, and UnavailableProgram if the copy does not have the expected hash.
    """
    target = folder / name
    folder.mkdir()
    if source.is_dir():
        target.mkdir()
        for path in contents(source):
            if path.is_dir() and not path.is_symlink():
                (target / path.relative_to(source)).mkdir()
            else:
                shutil.copy(path, target / path.relative_to(source), follow_symlinks=False)
    else:
        shutil.copyfile(source, target)
        target.chmod(0o755)
        if source.suffix == ".py" and target.suffix != ".py":  # so that it can be imported, too
            (folder / f"{name}.py").symlink_to(name)
    if sha256(target) != expected_sha256:
        raise UnavailableProgram(
            f"{source} changed while it was being copied", remedy="Wait for the build to finish, and try again."
        )
    copies = [path for path in files.walk(folder) if path.is_file() and not path.is_symlink()]
    converted = [path for path in copies if _convert_script(source.name if path == target else path.name, path)]
    return Contents("", sha256(target) if converted else expected_sha256)


def _convert_script(name: str, copied: Path) -> bool:
    """Rewrites the copy of the file `name`, and returns True, if it is a script from Windows. Raises OSError."""
    with copied.open("rb") as file:
        start = file.read(scripts.FIRST_LINE_BYTES)
    if not scripts.is_from_windows(name, start):
        return False
    copied.chmod(0o755)  # Windows has no permission to execute, and the original may be read-only
    copied.write_bytes(scripts.for_host(name, copied.read_bytes()))
    return True


def contents(source: Path) -> Iterator[Path]:
    """Yields the files, links and folders to upload, each after its parent. Raises UnavailableProgram if too large."""
    pending, count, size = [source], 0, 0
    while pending:
        folder = pending.pop()
        for path in folder.iterdir():
            if path.is_symlink() or path.is_file():
                size += path.lstat().st_size
            elif path.is_dir() and not _is_ignored(path, at_top=folder == source):
                pending.append(path)
            else:
                continue
            count += 1
            if count > FILES_MAX or size > BYTES_MAX:
                raise UnavailableProgram(
                    f"{source} is too large to upload: over {BYTES_MAX >> 30} GB, or over {FILES_MAX:,} files",
                    remedy="Upload a folder that contains only the program.",
                )
            yield path


def _is_ignored(folder: Path, *, at_top: bool) -> bool:
    """Returns True if a folder is left out of uploads. `at_top` says that it is directly in the uploaded folder."""
    return folder.name == "__pycache__" or (at_top and folder.name in IGNORED) or provenance.is_run(folder)


def list_releases(pattern: str) -> tuple[str, ...]:
    """Returns the values of `{version}` for which the path `pattern` exists, oldest first."""
    parts = pattern.split("{version}")
    first, *others = map(re.escape, parts)
    path = re.compile(first + r"([A-Za-z0-9][\w.+-]{0,39})" + r"(?:\1)".join(others), re.ASCII)
    matches = (path.fullmatch(found) for found in glob.glob("*".join(map(glob.escape, parts))) if os.path.exists(found))
    return tuple(sorted({match[1] for match in matches if match}, key=version_key))
