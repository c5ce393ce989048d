"""Servers that run already: what their hosts show of them, and what a system can tell from that.

The model.  A plan with the table `[attach]` says how a server is found on its host.  `harness.runs.discovery` finds it,
as a `RunningServer`.  A system that is `Attachable` reads the rest (who takes part, at which addresses, with which
limits) from the servers' own configuration, and nothing of theirs is ever written.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol, runtime_checkable

from onethrone.harness.systems.base import Life, Said


@dataclass(frozen=True)
class RunningServer:
    """A server's process, as its host shows it."""

    host: str
    what: str
    """What people call it: "zookeeper.service"."""
    pid: int
    argv: tuple[str, ...]
    listens: frozenset[int]
    """The TCP ports at which the process, or one below it, listens."""
    read: Callable[[str], bytes]
    """The first megabyte of a file as the server sees it, relative to its working directory.  Raises HostError."""
    ask: Callable[[int, str], str]
    """What the server answers to a text that is sent to one of its ports; empty where it says nothing."""
    log: Sequence[str]
    """The command that prints the server's log from now on, and does not end."""
    backlog: Callable[[], Sequence[str]]
    """The last lines of the log until now."""
    attach: Mapping[str, Any]
    """What the host's injector is told (`nemesis.injector.attached`)."""
    cannot: Mapping[str, str] = field(default_factory=dict)
    """What cannot be done to it, and undone again: "start" or "network", with the reason."""


@dataclass(frozen=True)
class ConfiguredServers:
    """An ensemble as its servers are configured."""

    settings: Any
    """Of the system, for the bounds: an instance of its `Settings`."""
    sids: Mapping[str, int]
    """By host."""
    addresses: Mapping[str, str]
    """By host, the name or address at which the other servers reach it; empty where none is configured."""
    observers: Sequence[str] = ()
    groups: Sequence[Sequence[str]] = ()
    weights: Mapping[str, int] = field(default_factory=dict)
    said: Mapping[str, Said] = field(default_factory=dict)
    """What servers said of themselves when they were asked just now."""


@runtime_checkable
class Attachable(Protocol):
    """A system that understands the configuration of servers that somebody else started."""

    @classmethod
    def configured(cls, servers: Mapping[str, RunningServer]) -> ConfiguredServers:
        """Raises UsageError where these servers are no ensemble, or not all of it."""


@runtime_checkable
class Questioned(Protocol):
    """A system whose servers are asked what they are, or whether they are ready, where their log does not say it."""

    def beside(self) -> Life | None:
        """The program of ours that asks a server, and runs beside it; None: the log says it."""
