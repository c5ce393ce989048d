"""Keeps compiled page templates in the user's cache folder, as `__pycache__` does for Python modules.

Each run of a campaign writes its report in a new process, and compiling the templates costs more CPU time than the rest
of the report. The cache has one file for each template of each page, so it does not grow. A file that is out of date,
damaged or inaccessible only means that its template is compiled again.
"""

from __future__ import annotations

import contextlib
import os
import pickle
from pathlib import Path

import jinja2
from jinja2.bccache import Bucket

from onethrone.harness import UsageError
from onethrone.harness.util.filesystem import files, user_dirs


class TemplateCache(jinja2.BytecodeCache):
    """The compiled templates of one page.

    Args:
        page: A name that no other page has. Pages cannot share a compiled template, because their filters differ.
        version: Onethrone's version. Jinja builds some knowledge of our filters into a compiled template.
    """

    def __init__(self, page: str, version: str) -> None:
        self._page = page
        self._version = version

    def get_cache_key(self, name: str, filename: str | None = None) -> str:
        """Returns the name of a template's cache file, which is the same wherever Onethrone is installed."""
        return super().get_cache_key(f"{self._page}/{name}")

    def get_source_checksum(self, source: str) -> str:
        """Returns a hash of everything that the compiled template depends on. Jinja checks Python's version itself."""
        return super().get_source_checksum(f"{jinja2.__version__} {self._version} {source}")

    def load_bytecode(self, bucket: Bucket) -> None:
        """Loads the compiled template into `bucket`, unless the cache has no usable copy."""
        unusable = (OSError, UsageError, EOFError, pickle.UnpicklingError)
        with contextlib.suppress(*unusable), _path(bucket).open("rb") as file:
            # The file holds code, and sudo may have left us with another user's home directory.
            if os.fstat(file.fileno()).st_uid == os.geteuid():
                bucket.load_bytecode(file)

    def dump_bytecode(self, bucket: Bucket) -> None:
        """Writes the compiled template from `bucket` to its cache file. Does nothing if the cache is not writable."""
        with contextlib.suppress(OSError, UsageError):
            _path(bucket).parent.mkdir(0o700, parents=True, exist_ok=True)
            files.write_atomically(_path(bucket), bucket.bytecode_to_string())


def _path(bucket: Bucket) -> Path:
    """Returns the path of a template's cache file. Raises UsageError if the user has no home directory."""
    return user_dirs.cache() / "templates" / bucket.key
