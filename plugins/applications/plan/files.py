"""Loads an application as the user wrote it, finds the files that its command needs, and copies them into a run.

The user writes an *entry*: a table in a plan, or a value of --application. `loaded` reads the application file that an
entry may name, and finds the command's files by the same rules as for `--candidate`
(`plugins.system_files.required_files`). `with_copies` then saves the small files. For `node client.js` in /srv/shop,
a run's plan has:

    [applications.files]
    "client.js" = "applications.files/app%2Fclient.js"     # a rerun uses this copy
    node_modules = "/srv/shop/node_modules"                # too large to copy, and left out of a pack

    [applications.original]                                # a generated test uses this entry, so a fix makes it pass
    command = "node client.js"
    folder = "/srv/shop"

An untrusted plan loses `original` (`harness.plan.trust`), so that its sender cannot choose which files a test runs.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator, Sequence
from pathlib import Path
from urllib.parse import quote

from msgspec.structs import replace

from onethrone.harness import Message, Option, UsageError, joined
from onethrone.harness.util import masking
from onethrone.harness.util.filesystem import files, saved_copies
from onethrone.harness.util.formats import toml
from onethrone.harness.util.formats.toml import Document, Problem
from onethrone.plugins.applications.plan.schema import COPIES, ApplicationPlan
from onethrone.plugins.system_files.required_files import RequiredFiles, split_scripts_and_uploads
from onethrone.plugins.system_files.schema import is_application_file

Applications = tuple[ApplicationPlan, ...]

_NAME_BYTES_MAX = 240
_KEYS_OF_OTHER_FILES = {
    "system file": ("start", "patterns", "compose", "store", "poll"),
    "plan": ("system", "hosts", "nemesis", "applications", "targets"),
}


# ---- loading ---------------------------------------------------------------------------------------------------------


def all_loaded(entries: Applications | None, folder: Path, problems: list[Problem]) -> Applications | None:
    """Returns the `[[applications]]` of a plan in `folder` with their files resolved, or None if there are none.

    Mistakes are appended to `problems`. Mistakes in an application file raise UsageError.
    """
    applications = [
        loaded(entry, folder, problems, f"applications {number}") for number, entry in enumerate(entries or (), 1)
    ]
    return tuple(applications) or None


def loaded(entry: ApplicationPlan, folder: Path, problems: list[Problem], at: str = "") -> ApplicationPlan:
    """Returns a plan's entry merged with the application file that it names, and with the files its command needs.

    Relative paths are resolved against `folder`. The entry's mistakes are appended to `problems`, for the table `at`.
    Raises UsageError for mistakes in the application file that it names.
    """
    folder = Path(_absolute(entry.folder, folder.resolve()))
    if entry.original or entry.files:  # it was loaded before, and comes from a saved plan
        return _with_absolute_files(entry, folder)
    entry = replace(entry, folder="", upload=tuple(_absolute(path, folder) for path in entry.upload))
    if not entry.file:
        entry = replace(entry, folder=str(folder) if entry.command else "")
        return replace(_with_files(entry, folder, problems, at), original=entry.given_keys())

    path = Path(_absolute(entry.file, folder))
    shown, original = Path(os.path.relpath(path)), replace(entry, file=str(path))
    base = _read(shown)
    if base.files:  # a generated test has such a file, next to its copies
        return _with_absolute_files(base, path.parent)
    in_file: list[Problem] = []
    application = _with_files(_merged(base, entry), Path(_absolute(base.folder, path.parent)), in_file, "")
    toml.raise_problems(shown, in_file)
    return replace(application, original=original.given_keys())


def _absolute(path: str, folder: Path) -> str:
    """Returns a normalized absolute path, with `~` expanded. A relative path starts in `folder`."""
    return os.path.normpath(folder / os.path.expanduser(path))


def _with_absolute_files(application: ApplicationPlan, folder: Path) -> ApplicationPlan:
    """Returns the application with each path in `files` made absolute, by resolving it against `folder`."""
    return replace(application, files={name: _absolute(path, folder) for name, path in application.files.items()})


def _read(path: Path) -> ApplicationPlan:
    """Reads an application file. Raises UsageError."""
    document = toml.read(path, noun="application file")
    for noun, keys in _KEYS_OF_OTHER_FILES.items():
        if any(key in document for key in keys) and not is_application_file(document):
            option = Option("plan" if noun == "plan" else "system", str(path))
            remedy = Message("Pass it as ", option, ".")
            raise UsageError(f"this is a {noun}, not an application file", where=str(path), remedy=remedy)
    problems: list[Problem] = []
    application = toml.decode(document, ApplicationPlan, problems)
    if application.file:
        problems.append(Problem("", "file", "an application file cannot include another one; remove this key"))
    toml.raise_problems(path, problems)
    return application


def _merged(base: ApplicationPlan, entry: ApplicationPlan) -> ApplicationPlan:
    """Returns `base`, read from an application file, overridden by the keys that the plan's `entry` sets.

    `upload`, `pypi`, `headers` and `env` are combined instead of replaced.
    """
    changes = entry.given_keys() | {
        "file": "",
        "upload": (*base.upload, *entry.upload),
        "pypi": tuple(dict.fromkeys([*base.pypi, *entry.pypi])),
        "headers": base.headers | entry.headers,
        "env": base.env | entry.env,
    }
    return replace(base, **changes)


def _with_files(application: ApplicationPlan, folder: Path, problems: list[Problem], at: str) -> ApplicationPlan:
    """Returns the application with `files` listing its uploads and the local files that its command needs.

    Paths are resolved against `folder`, and `upload` is cleared. Errors are appended to `problems`, for the table `at`.
    An application without a command is returned unchanged.
    """
    if not application.command or "\0" in application.command:
        return application
    needs, command = RequiredFiles(folder), application.command

    def note(key: str, error: UsageError) -> None:
        problems.append(Problem(at, key, joined(". ", [error.texts["message"], error.texts["remedy"]])))

    try:
        command = needs.add_command(command)
    except UsageError as error:
        note("command", error)
    for path in application.upload:
        try:
            needs.add_path(path)
        except UsageError as error:
            note("upload", error)
    scripts, uploads = split_scripts_and_uploads(needs.paths)
    paths = {name: str(path) for name, path in (scripts | uploads).items()}
    return replace(application, command=command, folder="", upload=(), files=paths)


def relative_to(folder: Path, original: Document) -> Document:
    """Returns a copy of an application's table with relative paths, for a plan that will be saved in `folder`."""
    entry, start = dict(original), original.get("folder", folder.resolve())
    if "upload" in entry:
        entry["upload"] = [os.path.relpath(path, start) for path in entry["upload"]]
    for key in entry.keys() & {"file", "folder"}:
        entry[key] = os.path.relpath(entry[key], folder.resolve())
    return {key: value for key, value in entry.items() if (key, value) != ("folder", ".")}


# ---- copies ----------------------------------------------------------------------------------------------------------


def with_copies(applications: Applications | None, folder: Path) -> Applications | None:
    """Copies the applications' small files into `folder`, and returns applications that use the copies.

    Binaries, large folders and files that may hold a secret stay where they are. The paths of the
    copies start in `folder`, so that it can be moved. Raises OSError.
    """
    return tuple(_with_copies(application, folder) for application in applications or ()) or None


def _with_copies(application: ApplicationPlan, folder: Path) -> ApplicationPlan:
    """Copies an application's small scripts into `folder`, and returns the application with the copies in `files`.

    The copies' paths are relative to `folder`. Files that may hold a secret are not copied.
    """
    scripts, uploads = split_scripts_and_uploads({name: Path(path) for name, path in application.files.items()})
    paths = scripts | uploads
    for name, script in scripts.items():
        # A flat name with a prefix is safe in an archive, and keeps pytest from loading a `conftest.py` in a pack.
        copy = Path(COPIES, quote(f"{application.title}/{name}", safe="", errors="replace"))
        if len(copy.name) > _NAME_BYTES_MAX or masking.has_secret(files.read(script, saved_copies.BYTES_MAX)):
            continue
        (folder / COPIES).mkdir(parents=True, exist_ok=True)
        if not ((folder / copy).exists() and script.samefile(folder / copy)):
            (folder / copy).unlink(missing_ok=True)  # an earlier copy may be read-only
            shutil.copy(script, folder / copy)
        paths[name] = copy
    return replace(application, files={name: str(path) for name, path in paths.items()})


def is_copy(path: str) -> bool:
    """Returns True if the path is directly in a `COPIES` folder, where a run saves its applications' files."""
    return Path(path).parent.name == COPIES


def original_files(application: ApplicationPlan) -> list[Path]:
    """Returns the files that the user's entry names: an application file, uploads, and the files in its command.

    Files that these only import are left out, because a fix may well remove such a module.
    """
    original = application.original
    paths = [Path(path) for path in (original.get("file"), *original.get("upload", ())) if path]
    if folder := original.get("folder"):
        named = [
            Path(folder, name) for name in application.files if name != "." and name in original.get("command", "")
        ]
        paths += [path for path in named if path.exists()] or [Path(folder)]
    return paths


def changed_files(applications: Sequence[ApplicationPlan]) -> Iterator[str]:
    """Yields the names of the user's files that have changed since the applications' copies were made."""
    for application in applications:
        original = application.original
        folder = os.path.dirname(original["file"]) if "file" in original else original.get("folder")
        for name, path in application.files.items():
            current = saved_copies.text_of(Path(folder, name)) if folder and is_copy(path) else ""
            if current and current != saved_copies.text_of(Path(path)):
                yield name
