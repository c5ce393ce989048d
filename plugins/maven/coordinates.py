"""Parses Maven coordinates.

They may come from an untrusted run, and end up in a POM and in paths. So the patterns admit no XML, no `${property}`,
no version range, and no version whose contents can change, such as LATEST or a snapshot.
"""

from __future__ import annotations

import re
from typing import NamedTuple

_NAME = r"\w[\w-]{0,99}(?:\.[\w-]{1,99}){0,19}"
_VERSION = r"(?![\w.+-]*SNAPSHOT)\d[\w+-]{0,39}(?:\.[\w+-]{1,39}){0,9}"
VERSION = re.compile(_VERSION, re.ASCII)
ORIGIN = re.compile(rf"\s*{_NAME}:{_NAME}(?:\s+{_NAME}:{_NAME}:{_VERSION}){{0,99}}\s*", re.ASCII)


class Artifact(NamedTuple):
    """A library in a Maven repository. An empty `version` means its newest release."""

    group: str
    name: str
    version: str = ""

    @property
    def project(self) -> str:
        """GROUP:ARTIFACT, which is the same for all releases."""
        return f"{self.group}:{self.name}"

    def __str__(self) -> str:
        return f"{self.project} {self.version}".strip()


def parse(origin: str, version: str) -> list[Artifact]:
    """Returns the artifacts of an origin that matches ORIGIN. The first one gets `version`.

    >>> [str(artifact) for artifact in parse("org.example:server org.example:logging:1.2", "3.0")]
    ['org.example:server 3.0', 'org.example:logging 1.2']
    """
    first, *others = (Artifact(*word.split(":")) for word in origin.split())
    return [first._replace(version=version), *others]
