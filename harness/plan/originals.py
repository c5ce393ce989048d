"""Where the live code is, of which a run holds a copy.

The model.  A run copies its system's files, and so does each rerun, campaign and search that comes from it.  Each copy
of `thing.toml` gets a note, `thing.files/@original`, of what the user first named: a file, or a candidate's options.
A rerun uses the copy, and says so.  A generated test uses the original.

The rules:

1.  A note counts only with this user's seal.  So somebody else's run has no original, nor has any run made from it:
    its sender cannot choose which of your files a test runs.
2.  A file outside any run is its own original, unless we put it there ourselves.
3.  If a run has moved together with the project around it, its original is in the project's new place.

Example: `--store redis --candidate 'python3 billing.py'` in /srv/shop has the folder /srv/shop, those two options, and
the file billing.py.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import shlex
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import msgspec

from onethrone.checker.plural import join_with_and
from onethrone.harness import Message, Option, Text, joined, masking
from onethrone.harness.common import files, provenance
from onethrone.harness.plan import custom
from onethrone.harness.plan.schema import Plan, host_names, system_of
from onethrone.harness.systems import notation
from onethrone.harness.systems.compose import file as compose_file
from onethrone.harness.systems.lease.file import store_file
from onethrone.harness.systems.toml_system import schema, sources


class Original(msgspec.Struct, frozen=True):
    """A system as the user named it.  All paths but `folder` are relative to that."""

    folder: str
    options: dict[str, Any]
    """Keywords of `onethrone.run`: `system`, or `candidate` and its companions."""
    needed: list[str]
    """The files whose absence nothing else would report clearly."""
    digests: dict[str, str]
    """Of each file that was copied, at that time."""
    environment: dict[str, str]
    """The harmless variables that a Compose file took from the shell, or from settings."""


class _Note(msgspec.Struct, frozen=True):
    original: Original | None
    copy: str
    """The real path of the system file for which it was written."""
    seal: str = ""

    def sealed(self) -> _Note:
        seal = provenance.seal(msgspec.json.encode(["original", self.original, self.copy]))
        return msgspec.structs.replace(self, seal=seal.hex())


def of(
    system: Path, settings: Mapping[str, Any] | None = None, variables: Mapping[str, str] | None = None
) -> Original | None:
    """The original of a system file; None if it has none on this machine.  Raises UsageError.

    `variables` are those of its Compose file that the user has set.
    """
    note = files.read_record(sources.folder_of(system) / sources.ORIGINAL, _Note)
    note = note if note and note == note.sealed() else None
    if note and note.copy == os.path.realpath(system):
        return note.original
    if not provenance.in_run(system):
        return described(system, system.parent.resolve(), {"system": system.name}, [system.name], settings, variables)
    return _after_move(note.original, Path(note.copy), system.resolve()) if note and note.original else None


def noted_folder(system: Path) -> Path | None:
    """The folder in which the user named the system of this copy.  The note may be forged, so only show this path."""
    note = files.read_record(sources.folder_of(system) / sources.ORIGINAL, _Note)
    return Path(note.original.folder) if note and note.original else None


def _after_move(original: Original, old: Path, new: Path) -> Original:
    """Where the original is, now that its run has moved from `old` to `new` (rule 3)."""
    below = old.relative_to(os.path.commonpath([old, original.folder])).parts
    folder = Path(os.path.normpath(new / os.path.relpath(original.folder, old)))
    paths = [folder / name for name in original.needed]
    if new.parts[-len(below) :] == below and all(path.exists() and not provenance.in_run(path) for path in paths):
        return msgspec.structs.replace(original, folder=str(folder))
    return original


def described(
    system: Path,
    folder: Path,
    options: dict[str, Any],
    needed: list[str],
    settings: Mapping[str, Any] | None = None,
    variables: Mapping[str, str] | None = None,
) -> Original:
    """The original for which these options, given in `folder`, yield this system file.  Raises UsageError."""
    system = system.parent.resolve() / system.name
    descriptions = {system: settings}
    if store := store_file(schema.document_of(system), system, settings):
        descriptions[Path(store.name)] = notation.settings_table(store.settings)
    copied = [path for path in descriptions if path != system or "system" in options]
    environment: dict[str, str] = {}
    for path, values in descriptions.items():
        copied += [sources.find(path, name) for name in sources.names(schema.document_of(path), values)]
        if compose := schema.compose_file_of(path, values):
            project = compose_file.read(compose, variables)
            copied += [compose, *(Path(source, name) for source, tree in project.copy.trees.items() for name in tree)]
            # Compose mounts an empty folder in place of a file that is gone.
            needed = needed + [os.path.relpath(each, folder) for each in project.copy.trees if os.path.isfile(each)]
            environment |= {**project.from_shell, **(variables or {})}
    digests = {os.path.relpath(path, folder): _digest(path) for path in copied}
    return Original(str(folder), options, needed, digests, environment)


def _digest(path: Path) -> str:
    """Empty for a file with a secret, which its digest would let anybody guess."""
    try:
        content = files.read(path, sources.BYTES_MAX)
    except OSError:
        return ""
    return "" if masking.has_secret(content) else hashlib.sha256(content).hexdigest()[:16]


def note(original: Original | None, copy: Path) -> None:
    """Record the original of the system file `copy`.  Raises OSError."""
    with contextlib.suppress(UnicodeEncodeError):  # a path that is not UTF-8; the copy then has no original
        content = msgspec.json.encode(_Note(original, os.path.realpath(copy)).sealed())
        sources.folder_of(copy).mkdir(exist_ok=True)
        files.write_atomically(sources.folder_of(copy) / sources.ORIGINAL, content)


def notices(plan: Plan) -> Iterator[Text]:
    """Says which of the user's code runs, for a checked plan that comes from an earlier run."""
    live = list(map(str, custom.files_of(plan)))
    if not notation.is_file(plan.system):
        live += [plan.system] if ":" in plan.system else []
    elif provenance.in_run(copy := Path(plan.system)):
        yield f"using the saved copy of {copy.name} and its files, from {copy.parent}"
        if original := of(copy):
            yield from _changes(original)
        system = system_of(plan)
        live += [
            each.upload for host in host_names(plan) for each in system.server(host).needed_programs if each.upload
        ]
    if live:
        yield f"using the current version of {join_with_and(list(dict.fromkeys(live)))}, because the run saved no copy"


def _changes(original: Original) -> Iterator[Text]:
    folder = Path(original.folder)
    if changed := [name for name, digest in original.digests.items() if _digest(folder / name) != digest]:
        options = [
            Message(Option(keyword), f" {shlex.quote(str(item))}")
            for keyword, value in original.options.items()
            for item in (value if isinstance(value, list) else [value])
        ]
        yield Message(
            f"warning: the saved copy does not include your changes to {join_with_and(changed)}; ",
            "to test them, repeat the run ",
            "with " if folder == Path.cwd() else f"in {folder} with ",
            joined(" ", options),
        )
