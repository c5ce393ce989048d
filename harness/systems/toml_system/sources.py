"""The table `[files]` of a TOML system, and how the files that it names with `from` travel with its runs.

A run's folder gets a copy of `thing.toml`, and beside it a folder `thing.files` with a copy of each such file.  That
folder is searched first, so the TOML file needs no change, wherever its files came from.  It is ignored if it is itself
a run: otherwise a pack named `thing.files.zip` could replace the files of your own `thing.toml`.

Uploads stay behind, and so does a file that contains a secret (`harness.masking`).  The copy finds them through a note
of the original's folder: `thing.files/@uploads`.  A pack has neither that note nor secret files (`harness.pack`).
"""

from __future__ import annotations

import contextlib
import itertools
import os
import re
from collections.abc import Iterable, Iterator, Mapping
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
    r"^\.|^id_[a-z]+\d*$|\.(env|key|pem|p12|pfx|ppk|jks|keystore|keytab|creds|tfvars|tfstate)$"
    r"|secret|credential|passw(or)?d|token|api.?key|key.?file|kubeconfig",
    re.IGNORECASE,
)
SECRET_FOLDERS = ("secrets", ".secrets", "credentials", ".ssh", ".aws", ".kube", ".gnupg", ".docker")
"""Folders in which every file is a secret, whatever its name."""
SOURCE_CODE = (".py", ".rb", ".sh", ".pl", ".php", ".lua", ".java", ".class", ".jar", *JAVASCRIPT)
KEY_BLOCK = (
    r"-----BEGIN [A-Z0-9 ]{0,30}PRIVATE KEY[A-Z ]{0,9}-----(?=[\s\S]{0,300}?[A-Za-z0-9+/]{20})"
    r"[\s\S]{1,20000}?-----END [A-Z0-9 ]{1,50}-----"
)
"""A regular expression for a private key in PEM."""
PUBLIC_KEY = re.compile(
    r"-----BEGIN (CERTIFICATE(?: REQUEST)?|(?:RSA )?PUBLIC KEY|X509 CRL|DH PARAMETERS)-----[\w\s+/=]*-----END \1-----"
    r"|^(?:ssh|ecdsa)-[\w-]+ AAAA.*",
    re.MULTILINE,
)
_PRIVATE_KEY = re.compile(
    rb"-----BEGIN [A-Z0-9 ]*(PRIVATE KEY|NKEY SEED)|\"private_key\" *:|client-key-data *:|PuTTY-User-Key-File"
    rb"|AGE-SECRET-KEY-1|UFJJVkFURSBLRVkt|BSSVZBVEUgS0VZL|QUklWQVRFIEtFWS"  # "PRIVATE KEY-" in Base64, at each offset
    rb"|\A\x30(\x82..|\x81.|[\x20-\x7f])\x02\x01[\x00\x01\x03][\x02\x04\x30]|\A\xfe\xed\xfe\xed",  # DER, PKCS 12, JKS
    re.DOTALL,
)
_SEARCHED_FILES_MAX = 5000
_NOT_SEARCHED = ("node_modules", "site-packages", ".git", ".venv", "__pycache__")
"""Folders of other people's code, whose tests are full of keys."""


def decode(table: Mapping[str, Any], path: Path, problems: list[Problem]) -> dict[str, str | Path]:
    """The valid entries of `[files]`.  Each other one adds to `problems`."""
    entries: dict[str, str | Path] = {}
    for name, entry in table.items():
        if not is_below(name):
            problems.append(
                Problem("", "files", f"each name must be a relative path inside the working directory, not {name!r}")
            )
        elif isinstance(entry, str):
            entries[name] = entry
        elif (source := _source(entry)) is None:
            message = (
                f'must be a string with the file\'s content, or {{ from = "FILE" }}, not {toml.describe_value(entry)}'
            )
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
    """A guess, from its name and from a private key in it.  A certificate is no secret, whatever its name.

    >>> [may_be_secret(Path(name)) for name in (".env", "prod.env", "secrets", "token.txt", "tokens.py", "app.yaml")]
    [True, True, True, True, False, False]
    """
    return (has_secret_name(path.name) and not is_public_key(path)) or has_private_key(path)


def has_secret_name(name: str) -> bool:
    """Whether the name of a file or a folder suggests a secret.  Source code may only be about secrets."""
    if name.endswith(SOURCE_CODE):
        return name.startswith(".")
    return bool(_SECRET_NAME.search(name))


def has_private_key(path: Path) -> bool:
    """Whether a small file is or contains a private key.  Source code may only mention one, so it never counts."""
    try:
        return not path.name.endswith(SOURCE_CODE) and bool(_PRIVATE_KEY.search(files.read(path, BYTES_MAX)))
    except (OSError, ValueError):
        return False


def is_public_key(path: Path) -> bool:
    """Whether a file has certificates or public keys, and no secret beside them."""
    rest, count = PUBLIC_KEY.subn("", text_of(path))
    # OpenSSL describes each certificate in front of it, and bundles have comments.
    return count > 0 and not re.sub(r"(?m)^(#|subject=|issuer=|Bag Attributes| +\w+: ).*", "", rest).strip()


def secret_files(path: Path) -> Iterator[Path]:
    """The files that may be secrets, of a file or below a folder.  Only the first few thousand are looked at."""
    is_secret_folder = path.name in SECRET_FOLDERS or path.parent.name in SECRET_FOLDERS
    for file in itertools.islice(_own_files(path), _SEARCHED_FILES_MAX):
        if is_secret_folder or file.parent.name in SECRET_FOLDERS or may_be_secret(file):
            yield file


def _own_files(path: Path) -> Iterator[Path]:
    if os.path.isfile(path):
        yield path
    for parent, folders, names in () if path.name in _NOT_SEARCHED else os.walk(path):
        folders[:] = sorted(set(folders) - set(_NOT_SEARCHED))
        yield from (Path(parent, name) for name in sorted(names))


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
