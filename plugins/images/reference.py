"""The name of an image, as Docker reads it: `[REGISTRY/]REPOSITORY[:TAG][@sha256:HASH]`.

A name that passes here is safe as an argument: it cannot be an option, or choose one of skopeo's transports.
"""

from __future__ import annotations

import ipaddress
import re
from typing import NamedTuple

DOCKER_HUB = "docker.io"
DIGEST = r"sha256:[0-9a-f]{64}"
_LENGTH_MAX = 512
_REGISTRY = re.compile(r"(?:[A-Za-z0-9][A-Za-z0-9.-]*|\[[0-9A-Fa-f:]+\])(?::[0-9]{1,5})?")
_PART = r"[a-z0-9]+(?:(?:[._]|__|-+)[a-z0-9]+)*"
_REST = re.compile(rf"({_PART}(?:/{_PART})*)(?::(\w[\w.-]{{0,127}}))?(?:@({DIGEST}))?", re.ASCII)


class Reference(NamedTuple):
    """An image in a registry.  It has either a tag or a digest."""

    registry: str
    repository: str
    tag: str
    digest: str

    def __str__(self) -> str:
        return f"{self.registry}/{self.repository}" + (f"@{self.digest}" if self.digest else f":{self.tag}")

    def at(self, digest: str) -> Reference:
        """Returns the reference to the image with this digest in the same repository."""
        return self._replace(tag="", digest=digest)

    @property
    def is_on_loopback(self) -> bool:
        """Whether its registry is on this machine, where Docker allows plain HTTP."""
        host = re.sub(r":[0-9]+\Z", "", self.registry).strip("[]")
        try:
            return ipaddress.ip_address(host).is_loopback
        except ValueError:
            return host == "localhost"


def parse(text: str) -> Reference | None:
    """Parses an image name and fills in Docker's defaults. Returns None if the text is not a valid name.

    >>> str(parse("redis")), str(parse("localhost:5000/a/b:1"))
    ('docker.io/library/redis:latest', 'localhost:5000/a/b:1')
    """
    registry, slash, rest = text.partition("/")
    if not (slash and (registry == "localhost" or re.search(r"[.:A-Z]", registry))):
        registry, rest = DOCKER_HUB, text
    if len(text) > _LENGTH_MAX or not _REGISTRY.fullmatch(registry) or not (match := _REST.fullmatch(rest)):
        return None
    repository, tag, digest = match.groups("")
    if registry in (DOCKER_HUB, "index.docker.io"):
        registry, repository = DOCKER_HUB, repository if "/" in repository else f"library/{repository}"
    return Reference(registry, repository, "" if digest else tag or "latest", digest)
