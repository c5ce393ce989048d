"""The `[files]` table of a TOML system, and how the files that it names with `from` are copied into a run's folder.

A run's folder gets a copy of `thing.toml`, and a folder `thing.files` with a copy of each such file. That folder is
searched first, so the TOML file needs no change, wherever its files came from. The folder is ignored if it is itself
a run. Otherwise a pack named `thing.files.zip` could replace the files of your own `thing.toml`.

Uploads are not copied, and neither is a file that contains a secret (`harness.util.masking`). The copy of the system
file finds them through `thing.files/@uploads`, which holds the path of the original folder. A pack contains neither
that path nor secret files (`harness.reproduce.pack`).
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

from onethrone.harness.util import masking
from onethrone.harness.util.filesystem import files, provenance
from onethrone.harness.util.formats import toml
from onethrone.harness.util.formats.toml import Problem
from onethrone.plugins.system_files import placeholders

SUFFIX = ".files"
ORIGIN, ORIGINAL = "@uploads", "@original"
"""The file with the original folder's path, and the file of `harness.plan.original_system`.

The names of copies are percent-encoded, so none clashes.
"""
_PATH_BYTES_MAX = 4096
BYTES_MAX = 1 << 20
"""Maximum size of one file in `[files]`. Larger files must be uploads in `[programs]`."""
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
"""Folders that are not searched for secrets. They hold third-party code, whose tests are full of keys."""


def decode(table: Mapping[str, Any], path: Path, problems: list[Problem]) -> dict[str, str | Path]:
    """Returns the entries of `[files]` by name: each is the file's content, or the path to copy it from.

    `path` is the system file. Each mistake, including a file that cannot be read, is appended to `problems`.
    """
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
    """Returns the path in an entry `{ from = PATH }`, or None for any other entry."""
    source = entry["from"] if isinstance(entry, dict) and entry.keys() == {"from"} else None
    return source if isinstance(source, str) and "\0" not in source else None


def names(document: toml.Document, settings: Mapping[str, placeholders.Value] | None = None) -> list[str]:
    """Returns the `from` path of each entry of `[files]`, as written in a document that may be invalid."""
    table = placeholders.with_settings(document, settings).get("files")
    return list(filter(None, map(_source, table.values()))) if isinstance(table, dict) else []


def compose_name(document: toml.Document, settings: Mapping[str, placeholders.Value] | None = None) -> str:
    """Returns the `compose` path as written in a document that may be invalid, or "" if there is none."""
    name = placeholders.with_settings(document, settings).get("compose")
    return name if isinstance(name, str) and "\0" not in name else ""


def is_below(name: str) -> bool:
    """Returns True if `name` is a relative path that stays inside the directory that it is relative to."""
    path = PurePosixPath(name)
    return bool(path.parts) and not path.is_absolute() and ".." not in path.parts and "\0" not in name


def may_be_secret(path: Path) -> bool:
    """Returns True if a file's name suggests a secret, or it contains a private key. Certificates never count.

    >>> [may_be_secret(Path(name)) for name in (".env", "prod.env", "secrets", "token.txt", "tokens.py", "app.yaml")]
    [True, True, True, True, False, False]
    """
    return (has_secret_name(path.name) and not is_public_key(path)) or has_private_key(path)


def has_secret_name(name: str) -> bool:
    """Returns True if the name of a file or folder suggests a secret. Source code counts only if it is a dotfile."""
    if name.endswith(SOURCE_CODE):
        return name.startswith(".")
    return bool(_SECRET_NAME.search(name))


def has_private_key(path: Path) -> bool:
    """Returns True if a small file contains a private key. Source code never counts, since it may only mention keys."""
    try:
        return not path.name.endswith(SOURCE_CODE) and bool(_PRIVATE_KEY.search(files.read(path, BYTES_MAX)))
    except (OSError, ValueError):
        return False


def is_public_key(path: Path) -> bool:
    """Returns True if a file consists only of certificates or public keys, and comments."""
    rest, count = PUBLIC_KEY.subn("", text_of(path))
    # OpenSSL describes each certificate in front of it, and bundles have comments.
    return count > 0 and not re.sub(r"(?m)^(#|subject=|issuer=|Bag Attributes| +\w+: ).*", "", rest).strip()


def secret_files(path: Path) -> Iterator[Path]:
    """Yields the files that may be secrets, at `path` or below it. Only the first few thousand files are checked."""
    is_secret_folder = path.name in SECRET_FOLDERS or path.parent.name in SECRET_FOLDERS
    for file in itertools.islice(_files_to_search(path), _SEARCHED_FILES_MAX):
        if is_secret_folder or file.parent.name in SECRET_FOLDERS or may_be_secret(file):
            yield file


def _files_to_search(path: Path) -> Iterator[Path]:
    """Yields `path` if it is a file, or else the files below it, without folders such as `node_modules` and `.git`."""
    if os.path.isfile(path):
        yield path
    if path.name in _NOT_SEARCHED:
        return
    for parent, folders, names in os.walk(path):
        folders[:] = sorted(set(folders) - set(_NOT_SEARCHED))
        yield from (Path(parent, name) for name in sorted(names))


def text_of(path: Path) -> str:
    """Returns the content of a small text file, or "" if the file is binary, too large or unreadable.

    An empty file gives a newline, so that the result is truthy for every text file.
    """
    with contextlib.suppress(OSError, UnicodeDecodeError):
        text = files.read(path, BYTES_MAX).decode()
        if "\0" in text:
            return ""
        return text or "\n"
    return ""


def folder_of(system_file: Path) -> Path:
    """Returns the path of the folder `NAME.files`, which holds the copied files of the system file `NAME.toml`."""
    return system_file.parent / f"{system_file.stem}{SUFFIX}"


def has_copies(system_file: Path) -> bool:
    """Returns True if the system file's `NAME.files` folder exists, and is not a run that happens to have that name."""
    folder = folder_of(system_file)
    return os.path.isdir(folder) and not provenance.is_run(folder)


def find(system_file: Path, source: str) -> Path:
    """Returns the absolute path of the file that `from = source` names: its copy if there is one, or else the original.

    The original may not exist.
    """
    copied = copy_path(system_file, source)
    if has_copies(system_file) and os.path.isfile(copied):
        return copied.absolute()
    return (origin(system_file) / source).absolute()


def origin(system_file: Path) -> Path:
    """Returns the absolute folder of the original system file, which has the files that were not copied.

    If no such folder is recorded, or it does not exist on this machine, returns the folder of `system_file` itself.
    """
    folder = ""
    with contextlib.suppress(OSError):
        if has_copies(system_file):
            folder = os.fsdecode(files.read(folder_of(system_file) / ORIGIN, _PATH_BYTES_MAX))
    return Path(folder if os.path.isdir(folder) else system_file.parent).absolute()


def note_origin(system_file: Path, target: Path) -> None:
    """Records the original's folder for the copy `target`, so that it finds files that are not copied.

    Raises OSError.
    """
    folder_of(target).mkdir(exist_ok=True)
    files.write_atomically(folder_of(target) / ORIGIN, os.fsencode(origin(system_file)))


def copy(sources: Iterable[str], system_file: Path, target: Path) -> None:
    """Copies the files `sources` of a system file into the `NAME.files` folder of its copy `target`. Raises OSError.

    A file that contains a secret is not copied. The original folder is recorded instead.
    """
    for source in sources:
        folder_of(target).mkdir(exist_ok=True)
        content = files.read(find(system_file, source), BYTES_MAX)
        if masking.has_secret(content):
            note_origin(system_file, target)
        else:
            copy_path(target, source).write_bytes(content)


def copy_path(system_file: Path, source: str) -> Path:
    """Returns the path at which a copied system file keeps its copy of the file `source`."""
    return folder_of(system_file) / quote(source, safe="", errors="replace")
