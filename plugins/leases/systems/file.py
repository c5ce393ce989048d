"""Reads lease files, which are system files with the key `store`. docs/lease-files.md describes every key.

    store = "zookeeper"                    # or etcd@3.5.9/election_ms=500, or ./my-store.toml
    start = "python3 candidate.py"         # the candidate, which prints ACT while it leads

    [lease]
    duration_s = 10

The rules:

1.  Settings and their timeouts, `[files]`, `[programs]`, `[events]` and placeholders work as in any TOML system.
2.  All mistakes are reported together, each with its line. A key that only applies to servers is a mistake.
3.  A lock service is an installed system or a file, never MODULE:CLASS. So reading the file runs no untrusted code.
4.  The system file of a lock service is copied along with this file, as `thing.files/@store/NAME.toml`.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Annotated, Any

import msgspec
from msgspec import Meta

from onethrone.checker import catalog
from onethrone.checker.model.schema import LookupTimes
from onethrone.harness.systems import notation, registry
from onethrone.harness.util.filesystem import saved_copies
from onethrone.harness.util.formats import toml
from onethrone.harness.util.formats.toml import Document, Problem, out_of_range
from onethrone.plugins.leases.checker.run_part import THROUGH_LEASE
from onethrone.plugins.leases.systems import stores, work_reports
from onethrone.plugins.leases.systems.parts import is_lease
from onethrone.plugins.system_files import commands_on_host, images, placeholders, programs, schema, sources
from onethrone.plugins.system_files.catalog import default_name
from onethrone.plugins.system_files.tables import Patterns, PeersTable, Texts, declared_s
from onethrone.systems import Port

NO_STORE = stores.NONE
CANDIDATES = 3
"""The number of candidates in a run that names no hosts."""
CANDIDATES_MIN = 2
_SPECIAL_VALUES = {"mutual-exclusion": ("always", "strict", "reported"), "failover": ("reported",)}
"""The allowed values of guarantees that differ from "always" and "reported". `failover` also takes a deadline."""

_OF_THE_STORE = (
    "only applies to servers, but this file describes candidates; move it to the lock service's own system file"
)
_FOR_SERVERS = {
    **dict.fromkeys(("init", "join", "after_start", "step_down", "data_dir", "stored", "skew_clock"), _OF_THE_STORE),
    **dict.fromkeys(("id", "aliases", "epoch_word", "leader_word", "follower_word"), _OF_THE_STORE),
    "as_store": _OF_THE_STORE,
    "clients": "only applies to servers; in this file, the candidates are the clients of the lock service",
    "detect_s": "only applies to servers; set the lease duration with duration_s in [lease]",
    "poll": "only applies to servers; to check whether a candidate is working as leader, set `command` in [probe]",
}

Seconds = Annotated[float, Meta(ge=0, le=3600)]


class LeaseTable(msgspec.Struct, frozen=True):
    """The `[lease]` table: the lease that the candidates are configured with. `LeaseTerms` describes the keys."""

    duration_s: Annotated[float, Meta(ge=0.1, le=3600)] | None = None
    grace_s: Seconds | None = None
    tolerance_s: Seconds = 0.0


class LinePatterns(msgspec.Struct, frozen=True):
    """The `[patterns]` table, which matches existing log lines instead of the markers ACT, LEAD and WANT."""

    act: Patterns = ()
    lead: Patterns = ()
    want: Patterns = ()
    error: Patterns = ()

    def by_key(self) -> dict[str, Patterns]:
        """Returns the patterns of each key that has any."""
        return {key: sources for key, sources in msgspec.structs.asdict(self).items() if sources}


class ProbeTable(msgspec.Struct, frozen=True):
    """The `[probe]` table: a command that exits with 0 while its host works as leader. It may print a fencing token."""

    command: str = ""
    every_s: Annotated[float, Meta(ge=0.05, le=60)] = 0.2
    deadline_s: Annotated[float, Meta(ge=0.05, le=60)] = commands_on_host.POLL_DEADLINE_S


class LeaseFile(msgspec.Struct, frozen=True):
    """The top level of a system file with `store`. Keys without a docstring mean the same as in `SystemFile`."""

    store: str = ""
    """The lock service, written as for `--system`. After validation, a file's path is absolute."""
    stores: Annotated[int, Meta(ge=0, le=9)] | None = None
    """The number of hosts that run the lock service. Code should read `store_count`, which applies the default."""
    start: str = ""
    ready: str = ""
    """A health check that succeeds while the candidate is leader or could take over. The next fault waits for it."""
    cleanup: str = ""
    """Runs on each candidate's host at the end of the run, to remove anything that a killed candidate left behind."""
    name: str = ""
    title: str = ""
    user: str = "nobody"
    log_files: Texts = ()
    ports: tuple[Port, ...] = ()
    """The TCP ports that the candidates use to talk to each other."""
    boot_s: Annotated[float, Meta(gt=0, le=3600)] | None = None
    """How many seconds may pass from the start of the candidates until one of them works as leader."""
    lookups: LookupTimes = LookupTimes()
    """The candidates' DNS timeout, and how long they cache DNS answers."""
    settings: dict[str, Any] = msgspec.field(default_factory=dict)
    shortest_timeouts: dict[str, Any] = msgspec.field(default_factory=dict)
    programs: dict[str, Any] = msgspec.field(default_factory=dict)
    files: dict[str, Any] = msgspec.field(default_factory=dict)
    peers: PeersTable = PeersTable()
    events: dict[str, Any] = msgspec.field(default_factory=dict)
    lease: LeaseTable = LeaseTable()
    patterns: LinePatterns = LinePatterns()
    probe: ProbeTable = ProbeTable()
    guarantees: dict[str, Any] = msgspec.field(default_factory=dict)

    @property
    def store_count(self) -> int:
        """The number of hosts that run the lock service, without its supporting services. 0 if there is none."""
        if self.store == NO_STORE:
            return 0
        return self.stores or stores.usual_servers(self.store)

    @property
    def failover_deadline_s(self) -> float | None:
        """The failover deadline that the file declares, in seconds, or None if it declares none."""
        return declared_s(self.guarantees.get("failover"))


def parse(document: Document, path: Path, settings: Mapping[str, placeholders.Value] | None = None) -> LeaseFile:
    """Validates the document of the file `path` with these settings, and returns it as a `LeaseFile`.

    Raises one UsageError that lists every mistake.
    """
    problems = [Problem("", key, why) for key, why in _FOR_SERVERS.items() if key in document]
    document = placeholders.with_settings(document, settings, problems)
    document = {key: value for key, value in document.items() if key not in _FOR_SERVERS}
    if isinstance(table := document.get("patterns"), dict):
        document["patterns"] = {key: value if isinstance(value, list) else [value] for key, value in table.items()}
    file = toml.decode(document, LeaseFile, problems)
    file = msgspec.structs.replace(
        file,
        name=file.name or default_name(path),
        store=notation.with_files(file.store, lambda name: str(_find_store(path, name))),
        files=sources.decode(file.files, path, problems),
        programs=programs.decode(file.programs, path, problems),
        events=schema.decode_events(file.events, problems),
    )
    if images.image_of(file.programs) and "user" not in document:
        file = msgspec.structs.replace(file, user="")  # the default is the image's own user
    problems += [*_problems(file, document), *_probe_and_pattern_problems(file, document), *_guarantee_problems(file)]
    if isinstance(document.get("store"), str) and (problem := store_problem(file.store)):
        problems.append(Problem("", "store", problem))
    toml.raise_problems(path, problems)
    return file


def _problems(file: LeaseFile, document: Document) -> Iterator[Problem]:
    """Yields the general mistakes in a lease file, such as an invalid name, `start` command or number of servers."""
    yield from out_of_range(file)
    yield from schema.file_clashes(file.files)
    yield from schema.null_characters({"": file, "probe": file.probe})
    yield from schema.name_problems(file.name)
    yield from schema.timeout_problems(file.shortest_timeouts, file.settings)
    yield from images.problems(file.programs, file.log_files)
    if isinstance(document.get("start", ""), str) and not (file.start.strip() or images.image_of(file.programs)):
        yield Problem("", "start", "must be the command that runs a candidate in the foreground")
    if problem := count_problem(file.store, file.stores):
        yield Problem("", "stores", problem)


def _probe_and_pattern_problems(file: LeaseFile, document: Document) -> Iterator[Problem]:
    """Yields the mistakes in `[probe]` and `[patterns]`, which say how to tell that a candidate works as leader."""
    if isinstance(table := document.get("probe"), dict) and not str(table.get("command", "")).strip():
        yield Problem(
            "probe", "command", "is missing; set it to a command that exits with 0 while its host is working as leader"
        )
    if file.probe.command and file.patterns.act:
        yield Problem(
            "patterns",
            "act",
            "cannot be combined with [probe], which already detects who is working as leader; remove one of the two",
        )
    for key, alternatives in file.patterns.by_key().items():
        for source in alternatives:
            yield from (Problem("patterns", key, text) for text in work_reports.pattern_problems(key, source))


def _guarantee_problems(file: LeaseFile) -> Iterator[Problem]:
    """Yields the mistakes in `[guarantees]`, such as unknown names and invalid values."""
    guarantees = catalog.guarantees_of(THROUGH_LEASE, ["leases"])
    for guarantee, value in file.guarantees.items():
        allowed = _SPECIAL_VALUES.get(guarantee, ("always", "reported"))
        if guarantee not in guarantees:
            yield Problem(
                "guarantees",
                guarantee,
                f"unknown guarantee for lease candidates{toml.did_you_mean(guarantee, guarantees)}",
            )
        elif value not in allowed and not (guarantee == "failover" and 0 < (file.failover_deadline_s or 0) <= 86_400):
            words = [f'"{word}"' for word in allowed]
            if guarantee == "failover":
                words.insert(0, 'a deadline such as "20s"')
            yield Problem("guarantees", guarantee, f"must be {' or '.join(words)}, not {toml.describe_value(value)}")
    if file.store == NO_STORE and file.guarantees.get("lease-expiry") == "always":
        yield Problem(
            "guarantees",
            "lease-expiry",
            "needs a lock service, because it is tested by isolating a candidate from that service",
        )


def count_problem(store: str, count: int | None) -> str | None:
    """Returns why `count` is not a valid number of hosts for the lock service `store`, or None if it is valid."""
    if store == NO_STORE:
        return "has no effect without a lock service; leave it out" if count else None
    known = stores.without_servers(store) if count else None
    if known and known.system and (members := known.system.profile().fixed_hosts):
        return None if count == members else f"must be left out, because the Compose file has {members} members"
    if count == 0 or (count == 2 and not (known and known.has_primary)):
        return f"must be 1, or at least 3 for a lock service that survives a failure, not {count}"
    return None


def store_problem(text: str) -> str | None:
    """Returns why `text` does not name a usable lock service, or None if it does."""
    name = notation.name_in(text)
    if notation.is_file(name):
        if not os.path.isfile(name):
            return f"the file {name} does not exist"
        return f"{name} describes candidates, not a lock service" if is_lease(name) else None
    if name == NO_STORE and text != name:
        return f'"{NO_STORE}" takes no version and no settings'
    if name in (*stores.names(), *registry.names()):
        return None
    known = ", ".join(stores.names())
    return (
        f"unknown lock service {name!r} (available: {known}; you can also name any other system, or a file such as "
        "./my-store.toml or compose.yaml)"
    )


# ---- a lock service given as a file ----------------------------------------------------------------------------------


def _find_store(path: Path, name: str) -> Path:
    """Returns the absolute path of the lock service's file `name` for the lease file `path`, preferring its copy."""
    copied = store_copy(path, name)
    if saved_copies.has_copies(path) and os.path.isfile(copied):
        return copied.absolute()
    return (path.parent / name).absolute()


def store_copy(path: Path, name: str) -> Path:
    """Returns the path at which a copied lease file `path` keeps its copy of the lock service's file `name`."""
    return saved_copies.folder_of(path) / saved_copies.NESTED / Path(name).name


def store_of(document: Document, settings: Mapping[str, placeholders.Value] | None = None) -> str:
    """Returns the value of `store` in a document that may be invalid, with these settings, or "" if it has none."""
    text = placeholders.with_settings(document, settings).get("store")
    return text if isinstance(text, str) else ""


def store_file(
    document: Document, path: Path, settings: Mapping[str, placeholders.Value] | None = None
) -> notation.SystemSpec | None:
    """Returns the lock service of a document, with an absolute path, if it is a system file. Otherwise returns None.

    `path` is the file that the document came from. The document may be invalid.
    """
    text = store_of(document, settings)
    if not notation.is_file(notation.name_in(text)):
        return None
    store = notation.parse(text)
    return store._replace(name=str(_find_store(path, store.name)))


def with_store(path: Path, store: notation.SystemSpec) -> Document:
    """Returns the TOML data of the lease file `path`, with `store` as its lock service and with absolute paths."""
    document = schema.document_of(path)
    file = parse(document, path)
    schema.make_paths_absolute(document, file.files, file.programs)
    return document | {"store": str(store)}


# ---- for the command line --------------------------------------------------------------------------------------------


def setting_in(value: object) -> str:
    """Returns the name of the setting if a value is only its placeholder, such as "{lease_s}", and "" otherwise."""
    match = re.fullmatch(r"\{([a-z][a-z0-9_]*)\}s?", value) if isinstance(value, str) else None
    return match[1] if match else ""
