"""Packs a release of pysyncobj, and our server that uses it, into one archive for hosts."""

from __future__ import annotations

import re
import tarfile
from functools import cache
from pathlib import Path

from onethrone.errors import UsageError
from onethrone.harness.util.formats import pyz
from onethrone.plugins.pypi import pypi

PROJECT = "pysyncobj"
SERVER = Path(__file__).with_name("server_on_host.py")
PINNED = {
    "0.3.11": "63df870de0572fa691c1dce61cda25c2ef6347125418dd2328d70d0d19cebe21",
    "0.3.12": "a4c82f080d3dcbf4a4fd627a6a0c466a60169297d3b7797acff9ff40cc44daf6",
    "0.3.13": "1785930b738fa21af298ebb04c213af25c31af148faa32f53af337ed1492d5a2",
    "0.3.14": "69d34e672257694f83f50dfb5e6e7ce446a68dba09ed48e142c782380d6428d4",
    "0.3.15": "7b98f523bc7810203763f5a6ef569ff2dd5de889fb7f5f0ccc8c8b6c87df9680",
    "0.3.16": "72afd7bbc34c0797d9d635273032e2bcc0aefc8baa553f26f6099e0ce5d620a0",
    "0.3.17": "8aaef68141714d556173778a51bcc4e221b6fd4c971dc1240f3ab4c0d2dfe765",
}
"""SHA-256 of the source archives on PyPI."""


def sha256(version: str) -> str:
    """Returns the hash of a release's archive, downloading the release if it is not pinned. Raises UsageError."""
    return PINNED.get(version) or pypi.fetch_release(PROJECT, version, PINNED).sha256


def option_names(version: str) -> list[str]:
    """Returns the names of the options that `SyncObjConf` accepts in a release. Raises UsageError."""
    source = _library(version).get(f"{PROJECT}/config.py", b"").decode(errors="replace")
    return re.findall(r"""kwargs\.get\(['"](\w+)""", source)


@cache
def server(version: str) -> bytes:
    """Returns an executable zip archive of the test server and this release of the library. Raises UsageError."""
    return pyz.pack({"__main__.py": SERVER.read_bytes(), **_library(version)})


@cache
def _library(version: str) -> dict[str, bytes]:
    """Returns the contents of a release's Python source files, by path. Raises UsageError."""
    release = pypi.fetch_release(PROJECT, version, PINNED)
    files = {}
    try:
        with tarfile.open(release.path) as source:
            for member in source:
                _, _, path = member.name.partition("/")
                file = source.extractfile(member) if path.startswith(f"{PROJECT}/") and path.endswith(".py") else None
                if file is not None:
                    files[path] = file.read()
    except (OSError, EOFError, tarfile.TarError) as error:
        raise UsageError(f"{release.path} cannot be read: {error}; delete it and try again") from None
    if f"{PROJECT}/__init__.py" not in files:
        raise UsageError(f"{release.path} does not contain the {PROJECT} library")
    return files
