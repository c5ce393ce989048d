"""Several systems in one ensemble, such as Apache ZooKeeper on n1 and our own server on n2: itself a system.

    make("zookeeper", {"n2": "onethrone"}, None, ensemble)       n2 is ours, every other server is ZooKeeper's
    make("nats", {"n3": "nats@2.15.1"}, settings, ensemble)      two releases of one system, as in a rolling upgrade

The rules:

1.  Systems can share an ensemble if their profiles name the same protocol, ports and settings.  Releases of one
    plug-in always can.
2.  A host's own plug-in answers for its server: files, command, reports, id, and faults that make no sense there.
3.  Of each promise the weakest claim counts: reported before within, within before always, the longest bound.
4.  The ensemble can have observers or groups if every system can.
5.  A planted bug is in the servers of the systems that can have it.
6.  A fault can wait for an event that every system has.  Each host watches for the lines of its own system.
7.  Clients are those of the first host's system, since all speak one protocol; there are none if any system has none.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec

from onethrone.harness import UsageError
from onethrone.harness.systems import notation, registry
from onethrone.harness.systems.base import (
    Command,
    Ensemble,
    EventLines,
    LogParser,
    Profile,
    PromiseClaim,
    ReportedError,
    StateReport,
    StoredState,
    SupportsDataDir,
    SupportsInspection,
    SupportsLiveStoredState,
    SupportsPrepare,
    SupportsStepDown,
    SupportsStoredState,
    System,
    events_of,
    status_of,
)
from onethrone.harness.workloads.base import Clients, Connect

_STRENGTH = ("always", "within", "reported")


def name(systems: Iterable[str]) -> str:
    """What an ensemble of these systems is called: "onethrone-zookeeper"."""
    return "-".join(sorted(set(map(notation.name_in, systems))))


def create(default: str, by_host: Mapping[str, str], settings: msgspec.Struct | None, ensemble: Ensemble) -> System:
    """The system of an ensemble in which hosts that are not in `by_host` have the `default`.

    `settings` are those of the `default`; another system takes the keys that it has, too.  Raises UsageError where
    there is no such system, or where systems cannot share an ensemble.
    """
    systems = {host: by_host.get(host, default) for host in ensemble.nodes} or {"": default}
    made = {system: _part(system, settings, ensemble) for system in dict.fromkeys(systems.values())}
    if len(made) == 1:
        return next(iter(made.values()))
    return MixedSystem({host: made[system] for host, system in systems.items()})


def _part(text: str, settings: msgspec.Struct | None, ensemble: Ensemble) -> System:
    name, version, _ = notation.parse_for_host(text)
    settings = registry.convert_settings(settings, name)
    if version:
        settings = registry.with_version(settings, name, version)
    system = registry.create(name, settings, ensemble)
    if ensemble.bug and ensemble.bug not in system.profile().bugs:
        return registry.create(name, settings, dataclasses.replace(ensemble, bug=""))
    return system


class MixedSystem:
    """See `harness.systems.base.System`, and `Life` there."""

    Settings = msgspec.Struct

    def __init__(self, systems: Mapping[str, System]) -> None:
        """`systems`: by host.  Raises UsageError where they cannot share an ensemble."""
        self._systems = systems
        first, *others = dict.fromkeys(systems.values())
        self._profiles = [system.profile() for system in (first, *others)]
        for other, profile in zip(others, self._profiles[1:], strict=True):
            if type(other) is not type(first):
                _refuse(self._profiles[0], profile)

    def profile(self) -> Profile:
        profiles, first = self._profiles, self._profiles[0]
        return Profile(
            name(profile.name for profile in profiles),
            _weakest([profile.claims for profile in profiles]),
            max(profile.detect_s for profile in profiles),
            first.epoch_word,
            observers=all(profile.observers for profile in profiles),
            groups=all(profile.groups for profile in profiles),
            many_leaders=first.many_leaders,
            groups_prepared=first.groups_prepared,
            restart_s=max(profile.restart_s for profile in profiles),
            run_s=max(profile.run_s for profile in profiles),
            bugs=tuple(dict.fromkeys(bug for profile in profiles for bug in profile.bugs)),
            settings=first.settings,
            ports=first.ports,
            protocol=first.protocol,
            boot_bound_s=max(profile.boot_bound_s for profile in profiles),
            detection_s=min(profile.detection_s or profile.detect_s for profile in profiles),
            complete_reports=all(profile.complete_reports for profile in profiles),
            reports_from=" and ".join(dict.fromkeys(one.reports_from for one in profiles if one.reports_from)),
            systems={host: _title(system.profile()) for host, system in self._systems.items()},
        )

    def identity(self, host: str) -> str:
        return self._systems[host].identity(host)

    def log_parser(self, host: str) -> LogParser:
        return self._systems[host].log_parser(host)

    def clients(self) -> Clients | None:
        clients = [system.clients() for system in self._systems.values()]
        return None if None in clients else clients[0]

    def status(self, host: str, connect: Connect, deadline_s: float) -> Iterable[StateReport]:
        return status_of(self._systems[host], host, connect, deadline_s)

    def unsupported_faults(self, host: str) -> Mapping[str, str]:
        return self._systems[host].unsupported_faults(host)

    def events(self) -> Mapping[str, EventLines]:
        return self.events_on(next(iter(self._systems)))

    def events_on(self, host: str) -> Mapping[str, EventLines]:
        """See `harness.systems.base.SupportsPerHostTriggers`."""
        return {
            event: lines
            for event, lines in events_of(self._systems[host]).items()
            if all(event in events_of(system) for system in self._systems.values())
        }

    def lifecycle(self) -> MixedSystem:
        watched = all(isinstance(system.lifecycle(), SupportsLiveStoredState) for system in self._systems.values())
        return _WatchedMixed(self._systems) if watched else self

    def prepare(self, host: str) -> Sequence[str]:
        life = self._systems[host].lifecycle()
        return life.prepare(host) if isinstance(life, SupportsPrepare) else ()

    def logs(self, host: str) -> tuple[str, ...]:
        return self._systems[host].lifecycle().logs(host)

    def files(self, host: str) -> dict[str, bytes]:
        return self._systems[host].lifecycle().files(host)

    def command(self, host: str) -> Command:
        return self._systems[host].lifecycle().command(host)

    def data_dir(self, host: str) -> str:
        life = self._systems[host].lifecycle()
        return life.data_dir(host) if isinstance(life, SupportsDataDir) else ""

    def step_down(self, host: str) -> Sequence[str] | None:
        life = self._systems[host].lifecycle()
        return life.step_down(host) if isinstance(life, SupportsStepDown) else None

    def state_files(self, host: str) -> tuple[str, ...]:
        life = self._systems[host].lifecycle()
        return life.state_files(host) if isinstance(life, SupportsStoredState) else ()

    def parse_state_files(self, host: str, files: Mapping[str, bytes]) -> Iterable[StoredState]:
        life = self._systems[host].lifecycle()
        return life.parse_state_files(host, files) if isinstance(life, SupportsStoredState) else ()

    def inspection_dir(self, host: str) -> str:
        life = self._systems[host].lifecycle()
        return life.inspection_dir(host) if isinstance(life, SupportsInspection) else ""

    def inspect(self, folders: Mapping[str, Path]) -> Iterator[tuple[str, ReportedError]]:
        for plug_in, system in {type(system): system for system in self._systems.values()}.items():
            life = system.lifecycle()
            if isinstance(life, SupportsInspection):
                yield from life.inspect({h: path for h, path in folders.items() if type(self._systems[h]) is plug_in})


class _WatchedMixed(MixedSystem):
    """A mixed ensemble in which every system's files can be read while its server runs."""

    def parse_changed_files(self, host: str, files: Mapping[str, bytes]) -> Iterable[StoredState]:
        life = self._systems[host].lifecycle()
        return life.parse_changed_files(host, files) if isinstance(life, SupportsLiveStoredState) else ()


def _title(profile: Profile) -> str:
    return profile.title or profile.name


def _refuse(one: Profile, other: Profile) -> None:
    """Raises UsageError where the two cannot share an ensemble."""
    names = f"{one.name} and {other.name} cannot share an ensemble"
    silent = [profile.name for profile in (one, other) if not profile.protocol]
    if silent:
        raise UsageError(f"{names}: {' and '.join(silent)} can only be tested alone")
    for what, mine, its in (
        ("speak different protocols", one.protocol, other.protocol),
        ("listen on different ports", set(one.ports), set(other.ports)),
        ("have different settings", *_common(one.settings, other.settings)),
    ):
        if mine != its:
            raise UsageError(f"{names}: they {what}")


def _common(one: Mapping[str, Any], other: Mapping[str, Any]) -> tuple[dict[str, Any], dict[str, Any]]:
    """The settings that both have, by one and by the other."""
    keys = one.keys() & other.keys()
    return {key: one[key] for key in keys}, {key: other[key] for key in keys}


def _weakest(claims: Sequence[Sequence[PromiseClaim]]) -> tuple[PromiseClaim, ...]:
    """Of each promise the weakest claim, with the longest bound.  Who is silent about a promise claims it always."""
    by_promise: list[dict[str, PromiseClaim]] = [{claim.promise: claim for claim in of_one} for of_one in claims]
    found = []
    for promise in dict.fromkeys(promise for of_one in by_promise for promise in of_one):
        all_of_it = [of_one.get(promise, PromiseClaim(promise)) for of_one in by_promise]
        weakest = max(all_of_it, key=lambda claim: (_STRENGTH.index(claim.kind), claim.bound_s))
        longest = max(all_of_it, key=lambda claim: claim.bound_s)
        found.append(dataclasses.replace(weakest, bound_s=longest.bound_s, formula=longest.formula))
    return tuple(found)
