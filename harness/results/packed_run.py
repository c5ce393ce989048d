"""A run in one file: a zip archive that every command takes in place of the run's folder.

The archive holds the files of the folder, and `SHA256SUMS` with the checksum of each, as `sha256sum -c` reads it.
If the run is that of a smallest case on hosts, the case's pytest file comes with it, in `test/`.
Nothing of the machine or the moment goes into it, so the same files make the same bytes (with the same zlib).

An archive may come from anybody.  Only plain files with plain names are taken, so nothing leads outside of the folder
that it is unpacked into.  That folder is hidden at first, and gets its name once every checksum is right.
"""

from __future__ import annotations

import filecmp
import hashlib
import importlib.util
import os
import re
import shutil
import stat
import zipfile
import zlib
from collections.abc import Iterator, Mapping
from itertools import islice
from pathlib import Path

from onethrone.checker import catalog
from onethrone.checker.history import HistoryError, locate, read
from onethrone.checker.schema import InvalidValue
from onethrone.checker.verdict import Verdict
from onethrone.harness import UsageError
from onethrone.harness.common import files
from onethrone.harness.common.progress import Work, working
from onethrone.harness.common.timeline import STARTING_OPS, Timeline
from onethrone.harness.results import shrink_file
from onethrone.harness.results.verdict_file import recheck

SUMS = "SHA256SUMS"

FILES_MAX = 20_000
FOLDERS_MAX = 2_000
DEPTH_MAX = 16
"""Maximum number of parts of a file's name."""
BLOCK_BYTES = 4096
"""What a file or a folder takes on disk, however little it holds."""
BYTES_MAX = 16 << 30
"""Maximum of all files together, unpacked."""
RATIO_MAX = 200
"""Maximum ratio of that to the size of the archive.  Histories have a ratio of 10 to 30."""
SMALL_BYTES = 64 << 20
"""Any archive may unpack to this much: a few lines may be alike."""

_DATE = (1980, 1, 1, 0, 0, 0)
_CHUNK = 1 << 20


def pack(run: Path, out: Path | None = None, paths: Mapping[str, Path] | None = None) -> Path:
    """Pack a run's folder into `out`, and return that.  Raises UsageError.

    The default is the file `name_of` in the working directory, with a number if something else has that name.
    `paths` are packed in place of `files_of` the run.  That is how `harness.pack` keeps secrets out.
    """
    folder = run_folder(run)
    path = out or Path(name_of(folder))
    partial_path = files.temporary_path(path)
    try:
        with zipfile.ZipFile(partial_path, "x", zipfile.ZIP_DEFLATED) as archive, working("packing") as work:
            sources = dict(sorted((files_of(folder) if paths is None else paths).items()))
            work.total = sum(source.stat().st_size for source in sources.values())
            sums = "".join(f"{_add(archive, source, name, work)}  {name}\n" for name, source in sources.items())
            archive.writestr(_info(SUMS), sums)
        return partial_path.replace(out or _claim(path, partial_path, sums))
    except OSError as error:
        raise UsageError(f"cannot pack the run: {error.strerror}", where=str(error.filename or path)) from None
    finally:
        partial_path.unlink(missing_ok=True)


def name_of(folder: Path, verdict: Verdict | None = None) -> str:
    """What the archive of a run is called: its system and release, and its worst violation or else its verdict."""
    try:
        timeline, verdict = Timeline.of(islice(read(folder), STARTING_OPS)), verdict or recheck(folder)
    except (HistoryError, InvalidValue):
        return f"damaged-run{files.PACK_SUFFIX}"
    outcome = "passed" if verdict.valid is True else "inconclusive"
    for worst in verdict.worst_first[:1]:
        outcome = worst.code if worst.code in catalog.violation_types() else worst.guarantee
    parts = (timeline.run.system if timeline.run else "", timeline.version, outcome)
    words = (re.sub(r"[^A-Za-z0-9.]+", "-", str(part or ""))[:60].strip("-.") for part in parts)
    return f"{'-'.join(filter(None, words)) or 'run'}{files.PACK_SUFFIX}"


def _claim(wanted: Path, archive: Path, sums: str) -> Path:
    """The first of `NAME.zip`, `NAME-2.zip` and so on that is free or is this archive, and that can be unpacked."""
    for number in range(1, FILES_MAX):
        path = wanted if number == 1 else wanted.with_stem(f"{wanted.stem}-{number}")
        if os.path.lexists(folder_of(path)) and not _has_sums(folder_of(path), sums.encode()):
            continue
        try:
            path.touch(exist_ok=False)
        except FileExistsError:
            if not (path.is_file() and filecmp.cmp(path, archive, shallow=False)):
                continue
        return path
    raise UsageError(
        "too many packs with this name already exist", where=str(wanted), remedy="Choose a name with --out."
    )


def folder_of(path: Path) -> Path:
    """Where an archive is unpacked by default: beside it, under its name.

    A name that a program would pick up, such as `.ssh`, `__pycache__` or that of a Python module, gets a prefix.
    """
    name = path.stem
    return path.parent / (f"run-{name}" if name.startswith((".", "_", "-")) or _is_module(name) else name)


def _is_module(name: str) -> bool:
    try:
        return name.isidentifier() and getattr(importlib.util.find_spec(name), "origin", None) is not None
    except ValueError:  # it is loaded, and has no spec
        return True


def unpack(path: Path) -> Path:
    """Unpack an archive into `folder_of` it.  Raises UsageError.

    If it was unpacked there before, that folder is taken.
    """
    folder = folder_of(path)
    partial_path = files.temporary_path(folder)
    try:
        with files.open_file(path) as file, zipfile.ZipFile(file) as archive:
            members = _members(archive, path.stat().st_size)
            if os.path.lexists(folder):
                return _existing_copy(folder, archive)
            partial_path.mkdir(parents=True)
            with working("unpacking") as work:
                work.total = sum(info.file_size for info in members.values())
                _extract(archive, archive.getinfo(SUMS), partial_path / SUMS, work)
                sums = {name: _extract(archive, info, partial_path / name, work) for name, info in members.items()}
            if _sums(archive) != sums:
                raise _InvalidArchive(f"the archive's files do not match its {SUMS}")
            locate(partial_path)
        partial_path.rename(folder)
    except _InvalidArchive as error:
        reason = str(error)
    except HistoryError:
        reason = "the archive does not contain a run"
    except OSError as error:
        raise UsageError(f"cannot unpack the archive: {error.strerror}", where=str(error.filename or path)) from None
    except (zipfile.BadZipFile, zlib.error, EOFError, ValueError, OverflowError, RuntimeError):
        reason = "the file is corrupted, or is not a zip archive"
    else:
        return folder
    finally:
        shutil.rmtree(partial_path, ignore_errors=True)
    raise UsageError(f"{reason}; expected an archive created by `onethrone pack RUN`", where=str(path))


class _InvalidArchive(Exception):
    """An archive that is not one of ours; the message says why."""


# ---- into the archive ------------------------------------------------------------------------------------------------


def run_folder(run: Path) -> Path:
    """The run's folder, wherever a link such as `latest` leads.  Raises UsageError."""
    try:
        locate(run)
    except HistoryError as error:
        raise UsageError(str(error)) from None
    if not run.is_dir():
        raise UsageError("expected a run's folder, but this is a file", where=str(run))
    return run.resolve()


def files_of(folder: Path) -> dict[str, Path]:
    """The files to pack, by their names in the archive, in order."""
    sources = {name: folder / name for name in _names(folder)}
    for test in shrink_file.tests_of(folder):
        sources |= {f"{shrink_file.TEST}/{name}": test / name for name in _names(test) if "__pycache__" not in name}
    return dict(sorted(sources.items()))


def _names(folder: Path) -> Iterator[str]:
    """The regular files below a folder, in order.  Links are left out: they mean nothing elsewhere."""
    paths = [path for path in files.walk(folder) if path.is_file() and not path.is_symlink()]
    for name in sorted(path.relative_to(folder).as_posix() for path in paths):
        if not _is_safe_name(name):
            raise UsageError(
                f"the file name {name!r} is not portable to other machines; rename the file", where=str(folder)
            )
        if name != SUMS:
            yield name


def _is_safe_name(name: str) -> bool:
    """Whether a name leads to a file not too far below the folder, and is text."""
    parts = name.split("/")
    return name.isprintable() and len(parts) <= DEPTH_MAX and not any(part in ("", ".", "..") for part in parts)


def _info(name: str) -> zipfile.ZipInfo:
    info = zipfile.ZipInfo(name, _DATE)
    info.compress_type = zipfile.ZIP_DEFLATED
    info.create_system = 3
    info.external_attr = (stat.S_IFREG | 0o644) << 16
    return info


def _add(archive: zipfile.ZipFile, file: Path, name: str, work: Work) -> str:
    """Add a file; returns its checksum."""
    digest = hashlib.sha256()
    with files.open_file(file) as source, archive.open(_info(name), "w", force_zip64=True) as target:
        while chunk := source.read(_CHUNK):
            digest.update(chunk)
            target.write(chunk)
            work.count(len(chunk))
    return digest.hexdigest()


# ---- out of the archive ----------------------------------------------------------------------------------------------


def _members(archive: zipfile.ZipFile, packed_bytes: int) -> dict[str, zipfile.ZipInfo]:
    """The files of an archive but for the checksums, by name.  Raises _Refused for what we would not pack."""
    infos = archive.infolist()
    if len(infos) > FILES_MAX:
        raise _InvalidArchive(f"the archive contains more than {FILES_MAX} files")
    members = {info.filename: info for info in infos}
    if len(members) < len(infos):
        raise _InvalidArchive("the archive contains two files with the same name")
    for name, info in members.items():
        if not _is_safe_name(name):
            raise _InvalidArchive(f"{name!r} is not a valid file name for a run")
        if stat.S_IFMT(info.external_attr >> 16) not in (0, stat.S_IFREG):
            raise _InvalidArchive(f"{name!r} is a link or another special file")
        if info.compress_type not in (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED):
            raise _InvalidArchive(f"{name!r} uses an unsupported compression method")  # some take gigabytes of memory
    folders = {name[:at] for name in members for at, character in enumerate(name) if character == "/"}
    if len(folders) > FOLDERS_MAX:
        raise _InvalidArchive(f"the archive contains more than {FOLDERS_MAX} folders")
    on_disk = sum(max(info.file_size, BLOCK_BYTES) for info in infos) + len(folders) * BLOCK_BYTES
    if on_disk > min(BYTES_MAX, max(SMALL_BYTES, RATIO_MAX * packed_bytes)):
        raise _InvalidArchive("the archive would unpack to far more data than a run contains")
    if members.pop(SUMS, None) is None:
        raise _InvalidArchive(f"the archive has no {SUMS}")
    return members


def _sums(archive: zipfile.ZipFile) -> dict[str, str]:
    """Checksums by name."""
    lines = archive.read(SUMS).decode().splitlines()
    return {name: digest for digest, _, name in (line.partition("  ") for line in lines)}


def _extract(archive: zipfile.ZipFile, info: zipfile.ZipInfo, path: Path, work: Work) -> str:
    """Unpack a file; returns its checksum.  `zipfile` reads no more of it than its entry says."""
    digest = hashlib.sha256()
    path.parent.mkdir(parents=True, exist_ok=True)
    with archive.open(info) as source, path.open("xb") as target:
        while chunk := source.read(_CHUNK):
            digest.update(chunk)
            target.write(chunk)
            work.count(len(chunk))
    return digest.hexdigest()


def _existing_copy(folder: Path, archive: zipfile.ZipFile) -> Path:
    """The folder, if this very archive was unpacked there."""
    if _has_sums(folder, archive.read(SUMS)):
        return folder
    raise UsageError(f"{folder} already exists and has different contents; move it, or rename the archive")


def _has_sums(folder: Path, sums: bytes) -> bool:
    try:
        return files.read(folder / SUMS) == sums
    except OSError:
        return False
