"""Identifies the server's code, so that a replay can tell if other code wrote a journal."""

from __future__ import annotations

import hashlib
import os

from onethrone import node


def code_version() -> str:
    """Returns a digest of the server's source files. In a zip archive, returns the digest stored there."""
    loader = vars(node)["__loader__"]
    if hasattr(loader, "archive"):
        return str(loader.get_data("digest").decode())
    digest = hashlib.blake2b(digest_size=8)
    folder = os.path.dirname(os.path.abspath(node.__file__))
    sources = [os.path.join(at, name) for at, _, names in os.walk(folder) for name in names if name.endswith(".py")]
    for path in sorted(sources):
        with open(path, "rb") as file:
            digest.update(file.read())
    return digest.hexdigest()
