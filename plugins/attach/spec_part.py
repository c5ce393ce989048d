"""What attaching to a running server adds to its `ServerSpec`."""

from __future__ import annotations

from onethrone.harness.systems.interface import ServerSpec


def poller_of(spec: ServerSpec) -> ServerSpec | None:
    """Returns the program that polls a server whose log does not show its state, or None."""
    return spec.poller
