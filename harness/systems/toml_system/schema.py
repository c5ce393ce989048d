"""The TOML file that describes a system under test.  docs/writing-a-system.md walks through one.

    id = "{host}"                                 # how the servers call each other
    start = "thingd --me {id} --peers {peers}"    # runs for as long as the server does

    [peers]
    each = "{id}={address}:7000"
    between = ","

    [says]                                        # of what `start` prints, or of the answers to [ask]
    leads = 'became leader of term (?P<epoch>\\d+)'
    follows = '(?P<leader>\\w+) leads term (?P<epoch>\\d+)'
    looks = 'election begins'

    [claims]
    unique-leader = "always"
    convergence = "10s"

The rules:

1.  What the file does not claim is reported, and not judged.
2.  `{host}`, `{sid}`, `{address}`, `{id}`, `{first}` (the address of server 1), `{peers}` and `{others}` stand for
    their values.  Any other brace is left as it is.
3.  Every mistake is reported at once, with its line.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path, PurePosixPath
from typing import Annotated, Any

import msgspec
from msgspec import Meta

from onethrone.checker.catalog import MEASURED_ONLY, PROMISE_NAMES
from onethrone.harness.common import durations, toml
from onethrone.harness.common.toml import Problem, out_of_range
from onethrone.harness.systems.base import BOOT_BOUND_S
from onethrone.harness.systems.toml_system import patterns

Port = Annotated[int, Meta(gt=0, le=65_535)]
Texts = tuple[str, ...]

WITHIN = ("convergence", "stepping-down")
"""Promises that are claimed with a bound."""
CLAIMABLE = ("unique-leader", "votes", "durability", *WITHIN)
"""A file can make servers say enough for these."""

_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,30}")


class PeersTable(msgspec.Struct, frozen=True):
    """What `{peers}` and `{others}` list."""

    each: str = "{address}"
    between: str = ","


class AskTable(msgspec.Struct, frozen=True):
    """A command that is asked again and again what its server is; empty: what `start` prints says it."""

    command: str = ""
    every_s: Annotated[float, Meta(ge=0.05, le=60)] = 0.5


class SaysTable(msgspec.Struct, frozen=True):
    """Patterns: what a line, or an answer, says of its server.  Several patterns of one key are alternatives."""

    leads: Texts = ()
    follows: Texts = ()
    looks: Texts = ()
    votes: Texts = ()
    complains: Texts = ()


class ClientsTable(msgspec.Struct, frozen=True):
    """Commands of clients, run on the host of the server that they ask.  `{value}` is a whole number."""

    write: str = ""
    read: str = ""
    read_all: str = ""
    not_written: tuple[int, ...] = ()
    """Exit codes of `write` after which the value surely was not written.  After any other but 0 nobody knows."""
    port: Port = 7099
    """A free port, on 127.0.0.1 of each host, at which the commands are asked for."""


class SystemFile(msgspec.Struct, frozen=True):
    """The whole file."""

    start: str = ""
    ready: str = ""
    """A server takes part from when this command succeeds; empty: from when it first says what it is."""
    name: str = ""
    """By default that of the file."""
    id: str = "{host}"
    epoch_word: str = "epoch"
    user: str = "nobody"
    """As whom all commands run."""
    ports: tuple[Port, ...] = ()
    """TCP ports on which the servers reach each other."""
    detect_s: Annotated[float, Meta(gt=0, le=3600)] = 5.0
    """Seconds until the servers notice that their leader is gone."""
    boot_s: Annotated[float, Meta(gt=0, le=3600)] = BOOT_BOUND_S
    """Maximum seconds from a server's start until it first says what it is."""
    files: dict[str, str] = msgspec.field(default_factory=dict)
    """By name: files that are in the working directory when a server first starts."""
    peers: PeersTable = PeersTable()
    ask: AskTable = AskTable()
    says: SaysTable = SaysTable()
    clients: ClientsTable | None = None
    claims: dict[str, Any] = msgspec.field(default_factory=dict)

    def bound_s(self, promise: str) -> float | None:
        """The bound that is claimed for a promise; None where none is."""
        return _bound_s(self.claims[promise]) if promise in self.claims else None


def read(path: Path) -> SystemFile:
    """Raises UsageError, with everything that is wrong."""
    document = toml.read(path, noun="system")
    says = document.get("says")
    if isinstance(says, dict):
        document["says"] = {key: [value] if isinstance(value, str) else value for key, value in says.items()}
    problems: list[Problem] = []
    clients = document.pop("clients", None)
    found = toml.decode(document, SystemFile, problems)
    if isinstance(clients, dict):
        found = msgspec.structs.replace(found, clients=toml.decode(clients, ClientsTable, problems, "clients"))
    elif clients is not None:
        problems.append(Problem("", "clients", "needs a table"))
    found = msgspec.structs.replace(found, name=found.name or path.stem)
    toml.refuse(path, [*problems, *_wrong(found, document)])
    return found


def _wrong(found: SystemFile, document: dict[str, Any]) -> Iterator[Problem]:
    yield from out_of_range(found)
    if found.clients is not None:
        yield from out_of_range(found.clients, "clients")
        yield from (
            Problem("clients", key, "is missing; leave out [clients], or give write, read and read_all")
            for key in ("write", "read", "read_all")
            if not getattr(found.clients, key)
        )
    if not _NAME.fullmatch(found.name):
        yield Problem("", "name", f"needs up to 31 letters, digits, '_' and '-', not {found.name!r}")
    if "start" not in document:
        yield Problem("", "start", "is missing: the command that runs a server, and ends with it")
    if "says" not in document:
        yield Problem("", "says", "is missing: the patterns that show who leads")
    elif isinstance(document["says"], dict) and not document["says"].get("leads"):
        yield Problem("says", "leads", "is missing: without it, nobody knows who leads")
    for name in found.files:
        if not name or PurePosixPath(name).is_absolute() or ".." in PurePosixPath(name).parts or "\0" in name:
            yield Problem("", "files", f"needs names below the working directory, not {name!r}")
    for key in found.says.__struct_fields__:
        for pattern in getattr(found.says, key):
            yield from (Problem("says", key, why) for why in patterns.wrong(key, pattern))
    yield from _wrong_claims(found)


def _wrong_claims(found: SystemFile) -> Iterator[Problem]:
    for promise, claim in found.claims.items():
        if promise in PROMISE_NAMES and promise not in CLAIMABLE:
            why = (
                "is never judged" if promise in MEASURED_ONLY else "needs a plug-in: a file cannot say what it rests on"
            )
            yield Problem("claims", promise, why)
        elif promise not in CLAIMABLE:
            yield Problem("claims", promise, f"there is no such promise{toml.did_you_mean(promise, CLAIMABLE)}")
        elif promise in WITHIN and not 0 < (_bound_s(claim) or 0) <= 86_400:
            yield Problem("claims", promise, f'needs the longest time that it may take, as in "10s", not {claim!r}')
        elif promise not in WITHIN and claim != "always":
            yield Problem("claims", promise, f'needs "always", not {claim!r}')
    if "votes" in found.claims and not found.says.votes:
        yield Problem("claims", "votes", "needs [says] votes, which shows them")
    if "durability" in found.claims and found.clients is None:
        yield Problem("claims", "durability", "needs [clients], who write and read")
    if "stepping-down" in found.claims and not found.says.looks:
        yield Problem("claims", "stepping-down", "needs [says] looks, which shows that a server leads no more")


def _bound_s(claim: Any) -> float | None:
    if isinstance(claim, str):
        return durations.seconds(claim)
    return float(claim) if isinstance(claim, int | float) and not isinstance(claim, bool) else None
