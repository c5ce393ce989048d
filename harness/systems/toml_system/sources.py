"""The table `[files]` of a TOML system, and how the files that it names with `from` travel with its runs.

A run's folder gets a copy of `thing.toml`, and beside it a folder `thing.files` with a copy of each such file.  That
folder is searched first, so the TOML file needs no change, wherever its files came from.  It is ignored if it is itself
a run: otherwise a pack named `thing.files.zip` could replace the files of your own `thing.toml`.

Uploads stay behind, and so does a file that contains a secret (`harness.masking`).  The copy finds them through a note
of the original's folder: `thing.files/@uploads`.
"""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Iterable, Mapping
from pathlib import Path, PurePosixPath
from typing import Any
from urllib.parse import quote

from onethrone.harness import masking
from onethrone.harness.common import files, provenance, toml
from onethrone.harness.common.toml import Problem
from onethrone.harness.systems.toml_system import placeholders

SUFFIX = ".files"
ORIGIN, ORIGINAL = "@uploads", "@original"
"""That note, and the one of `harness.plan.originals`.  The names of copies are percent-encoded, so none clashes."""
_PATH_BYTES_MAX = 4096
BYTES_MAX = 1 << 20
"""Maximum size of one file.  Larger ones are programs."""
JAVASCRIPT = (".js", ".mjs", ".cjs", ".ts", ".mts")
_SECRET_NAME = re.compile(
    r"^\.|^id_[a-z]+\d*$|\.(env|key|pem|p12|pfx|jks|keystore|keytab|tfvars|tfstate)$"
    r"|secret|credential|passw(or)?d|token|api.?key|kubeconfig",
    re.IGNORECASE,
)
_SOURCE_CODE = (".py", ".rb", ".sh", ".pl", ".php", ".lua", ".java", ".class", ".jar", *JAVASCRIPT)
_PRIVATE_KEY = re.compile(r"^-----BEGIN [A-Z ]*PRIVATE KEY|\"private_key\" *:|client-key-data *:", re.MULTILINE)


def decode(table: Mapping[str, Any], path: Path, problems: list[Problem]) -> dict[str, str | Path]:
    """The valid entries of `[files]`.  Each other one adds to `problems`."""
    entries: dict[str, str | Path] = {}
    for name, entry in table.items():
        if not is_below(name):
            problems.append(Problem("", "files", f"needs names below the working directory, not {name!r}"))
        elif isinstance(entry, str):
            entries[name] = entry
        elif (source := _source(entry)) is None:
            message = f'needs a text, or {{ from = "FILE" }}, not {toml.describe_value(entry)}'
            problems.append(Problem("files", name, message))
        else:
            entries[name] = found = find(path, source)
            try:
                files.read(found, BYTES_MAX)
            except OSError as error:
                problems.append(Problem("files", name, f"{found} cannot be read: {error.strerror}"))
    return entries


def _source(entry: Any) -> str | None:
    """The path in an entry `{ from = PATH }`; None for any other entry."""
    source = entry["from"] if isinstance(entry, dict) and entry.keys() == {"from"} else None
    return source if isinstance(source, str) and "\0" not in source else None


def names(document: toml.Document, settings: Mapping[str, placeholders.Value] | None = None) -> list[str]:
    """The path of each file that `[files]` copies, as the document gives it.  The document may be invalid."""
    table = placeholders.with_settings(document, settings).get("files")
    return list(filter(None, map(_source, table.values()))) if isinstance(table, dict) else []


def compose_name(document: toml.Document, settings: Mapping[str, placeholders.Value] | None = None) -> str:
    """The path of the Compose file that a document names, as it gives it, or "".  The document may be invalid."""
    name = placeholders.with_settings(document, settings).get("compose")
    return name if isinstance(name, str) and "\0" not in name else ""


def is_below(name: str) -> bool:
    """Whether a path stays below the directory that it is relative to."""
    path = PurePosixPath(name)
    return bool(path.parts) and not path.is_absolute() and ".." not in path.parts and "\0" not in name


def may_be_secret(path: Path) -> bool:
    """A guess, from its name and from a private key in it.

    >>> [may_be_secret(Path(name)) for name in (".env", "prod.env", "secrets", "token.txt", "tokens.py", "app.yaml")]
    [True, True, True, True, False, False]
    """
    if path.suffix in _SOURCE_CODE:
        return path.name.startswith(".")
    return bool(_SECRET_NAME.search(path.name) or _PRIVATE_KEY.search(text_of(path)))


def text_of(path: Path) -> str:
    """The content of a small text file; empty for any other."""
    with contextlib.suppress(OSError, UnicodeDecodeError):
        text = files.read(path, BYTES_MAX).decode()
        return "" if "\0" in text else text or "\n"
    return ""


def folder_of(system_file: Path) -> Path:
    """The folder with the copies that belong to a TOML system."""
    return system_file.parent / f"{system_file.stem}{SUFFIX}"


def has_copies(system_file: Path) -> bool:
    """Whether `folder_of` it exists, and is not somebody's run of that name."""
    folder = folder_of(system_file)
    return os.path.isdir(folder) and not provenance.is_run(folder)


def find(system_file: Path, source: str) -> Path:
    """The absolute path of the file that `from = source` names.  It may not exist."""
    copied = copy_path(system_file, source)
    return (copied if has_copies(system_file) and os.path.isfile(copied) else origin(system_file) / source).absolute()


def origin(system_file: Path) -> Path:
    """The folder with the files that stayed behind.  On another machine, that is the folder of the copy."""
    folder = ""
    with contextlib.suppress(OSError):
        if has_copies(system_file):
            folder = os.fsdecode(files.read(folder_of(system_file) / ORIGIN, _PATH_BYTES_MAX))
    return Path(folder if os.path.isdir(folder) else system_file.parent).absolute()


def note_origin(system_file: Path, target: Path) -> None:
    """Let the copy `target` of a TOML system find the files that stay behind.  Raises OSError."""
    folder_of(target).mkdir(exist_ok=True)
    files.write_atomically(folder_of(target) / ORIGIN, os.fsencode(origin(system_file)))


def copy(sources: Iterable[str], system_file: Path, target: Path) -> None:
    """Copy the files that a TOML system names, for its copy `target`.  Raises OSError."""
    for source in sources:
        folder_of(target).mkdir(exist_ok=True)
        content = files.read(find(system_file, source), BYTES_MAX)
        if masking.has_secret(content):
            note_origin(system_file, target)
        else:
            copy_path(target, source).write_bytes(content)


def copy_path(system_file: Path, source: str) -> Path:
    """Where the copy of a TOML system has its copy of this file."""
    return folder_of(system_file) / quote(source, safe="", errors="replace")
