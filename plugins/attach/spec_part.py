"""What attaching to a running server adds to its `ServerSpec`."""

from __future__ import annotations

from dataclasses import replace
from typing import NamedTuple

from onethrone.systems import ServerSpec


class _Poller(NamedTuple):
    spec: ServerSpec


def with_poller(spec: ServerSpec, poller: ServerSpec) -> ServerSpec:
    """Returns a server's spec with a program that polls the server from the same host."""
    return replace(spec, parts=spec.parts.including(_Poller(poller)))


def poller_of(spec: ServerSpec) -> ServerSpec | None:
    """Returns the program that polls a server whose log does not show its state, or None."""
    part = spec.parts.get(_Poller)
    return part.spec if part else None
