"""A cluster whose hosts run different systems, such as Apache ZooKeeper on n1 and the built-in server on n2.

    create("zookeeper", {"n2": "onethrone"}, None, ensemble)       n2 runs the built-in server, and the others ZooKeeper
    create("nats", {"n3": "nats@2.15.1"}, settings, ensemble)      two releases of one system, as in a rolling upgrade

The mixed cluster is a system itself:

1.  Systems can share a cluster if their profiles have the same protocol, ports and settings. Releases of one plug-in
    always can.
2.  Each host's own plug-in says how its server runs.
3.  Each guarantee gets its weakest form (`reported`, then `within`, then `always`), and the longest deadline.
4.  The cluster supports observers or hierarchical quorums if every system does.
5.  A bug is planted in the servers whose system has that bug.
6.  A fault can be triggered by an event that every system has. Each host watches for its own system's log lines.
7.  All systems speak one protocol, so the first host's clients are used. There are no clients if any system has none.
8.  Membership changes are possible if every system supports them.
9.  Services, such as Sentinels, run the release that is named for the whole cluster.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterable, Mapping, Sequence
from functools import cached_property
from typing import Any

from onethrone.checker import catalog
from onethrone.harness import UsageError
from onethrone.harness.systems import notation, registry
from onethrone.harness.systems.interface import (
    Ensemble,
    GuaranteeSpec,
    Profile,
    ServerSpec,
    System,
    SystemSettings,
    longest_lookups,
)
from onethrone.harness.systems.services import unwrapped

_STRENGTH = ("always", "within", "reported")


def name(systems: Iterable[str]) -> str:
    """Returns the name of a cluster that mixes these systems, such as "onethrone-zookeeper"."""
    return "-".join(sorted(set(map(notation.name_in, systems))))


def create(default: str, by_host: Mapping[str, str], settings: SystemSettings | None, ensemble: Ensemble) -> System:
    """Creates the system for a cluster, mixed if necessary. Hosts that are not in `by_host` run `default`.

    `settings` belong to `default`, and other systems take the fields that they share.  Raises UsageError if a system
    does not exist, or if the systems cannot share an ensemble.
    """
    systems = {host: by_host.get(host, default) for host in ensemble.nodes} or {"": default}
    if len(set(systems.values())) > 1:
        _require_mixable(systems.values())
    if any(notation.name_in(system) != default for system in systems.values()):
        settings = settings or registry.load(default).Settings()  # the other systems have defaults of their own
    instances = {system: _create_one(system, settings, ensemble) for system in dict.fromkeys(systems.values())}
    if len(instances) == 1:
        return next(iter(instances.values()))
    return MixedSystem({host: instances[system] for host, system in systems.items()}, instances.get(default))


def _require_mixable(systems: Iterable[str]) -> None:
    for text in systems:
        loader = registry.loader_of(notation.name_in(text))
        if loader and loader.why_unmixable:
            problem, remedy = loader.why_unmixable
            raise UsageError(problem, remedy=remedy)


def _create_one(text: str, settings: SystemSettings | None, ensemble: Ensemble) -> System:
    """Creates the system that `text` names, such as "nats@2.15.1", with those of the settings that apply to it.

    The planted bug in `ensemble` is left out if this system does not have it.
    """
    name, version, _ = notation.parse_for_host(text)
    settings = registry.convert_settings(settings, name)
    if version:
        settings = registry.with_version(settings, name, version)
        for problem in settings.problems():
            raise UsageError(problem, where=text)
    system = registry.create(name, settings, ensemble)
    if ensemble.bug and ensemble.bug not in system.profile().features.bugs:
        return registry.create(name, settings, dataclasses.replace(ensemble, bug=""))
    return system


class MixedSystem:
    """A cluster whose hosts run different systems, or different releases of one system."""

    Settings = SystemSettings

    def __init__(self, systems: Mapping[str, System], default: System | None = None) -> None:
        """Combines the systems, which are given by host. Raises UsageError if they cannot run in the same cluster.

        The services are those of `default`, or else of the first host's system.
        """
        self._systems = systems
        first, *others = dict.fromkeys(systems.values())
        self._default = default or first
        self._profiles = [system.profile() for system in (first, *others)]
        for other, profile in zip(others, self._profiles[1:], strict=True):
            if type(other) is not type(first):
                _check_compatible(self._profiles[0], profile)

    def profile(self) -> Profile:
        """Returns a profile with only the guarantees, timing and features that hold for all of the systems."""
        profiles, weakest = self._profiles, weakest_of(self._profiles)
        timings, features = [profile.timing for profile in profiles], [profile.features for profile in profiles]
        return dataclasses.replace(
            weakest,
            name=name(profile.name for profile in profiles),
            title="",
            timing=dataclasses.replace(
                weakest.timing,
                detect_s=max(timing.detect_s for timing in timings),
                typical_boot_s=max(timing.typical_boot_s for timing in timings),
                restart_s=max(timing.restart_s for timing in timings),
                run_s=max(timing.run_s for timing in timings),
            ),
            features=dataclasses.replace(
                weakest.features,
                simulated=False,
                observers=all(one.observers for one in features),
                groups=all(one.groups for one in features),
                survives_power_cut=all(one.survives_power_cut for one in features),
                step_down_loses_writes=any(one.step_down_loses_writes for one in features),
                automatic_handover=any(one.automatic_handover for one in features),
                bugs=tuple(dict.fromkeys(bug for one in features for bug in one.bugs)),
            ),
            clients=weakest.clients if all(profile.clients for profile in profiles) else None,
            reports_from=" and ".join(dict.fromkeys(filter(None, (profile.reports_from for profile in profiles)))),
            services=self._default.profile().services,
            systems={host: _title(system.profile()) for host, system in self._systems.items()},
        )

    def server(self, host: str) -> ServerSpec:
        """Returns the spec from the host's own system, without events or membership changes that another cannot do."""
        server = self._systems[host].server(host)
        events = {name: lines for name, lines in server.events.items() if name in self._shared_events}
        return dataclasses.replace(
            server, events=events, membership=server.membership if self._all_support_membership else None
        )

    @cached_property
    def _all_support_membership(self) -> bool:
        """Whether every host's system supports membership changes."""
        return all(system.server(host).membership for host, system in self._systems.items())

    @cached_property
    def _shared_events(self) -> set[str]:
        """The names of the trigger events that every host's system has."""
        return set.intersection(*(set(system.server(host).events) for host, system in self._systems.items()))

    def on(self, host: str) -> System:
        """Returns the system that a host runs, or to which the service on that host belongs."""
        return self._systems.get(host, self._default)


def weakest_of(profiles: Sequence[Profile]) -> Profile:
    """Returns the first profile, weakened so that its guarantees and timing hold for all of the profiles.

    This suits both a mixed cluster and servers that are upgraded from one release to another.
    """
    return dataclasses.replace(
        profiles[0],
        guarantees=_weakest([profile.guarantees for profile in profiles]),
        timing=dataclasses.replace(
            profiles[0].timing,
            availability_s=max(profile.timing.availability_s for profile in profiles),
            boot_deadline_s=max(profile.timing.boot_deadline_s for profile in profiles),
            lookups=longest_lookups(profile.timing.lookups for profile in profiles),
            detection_s=min(profile.timing.silence_s for profile in profiles),
            snapshot_writes=max(profile.timing.snapshot_writes for profile in profiles),
        ),
        known_limits=tuple(dict.fromkeys(limit for profile in profiles for limit in profile.known_limits)),
        binding_reports=all(profile.binding_reports for profile in profiles),
        complete_reports=all(profile.complete_reports for profile in profiles),
    )


def why_no_upgrade(system: System, host: str) -> str | None:
    """Returns why the host's server cannot be restarted with another release, or None if it can."""
    system = unwrapped(system)
    own = system.on(host) if isinstance(system, MixedSystem) else system
    if why := own.profile().why_no_upgrade:
        return why
    has_version = "version" in getattr(getattr(own, "Settings", None), "__struct_fields__", ())
    return None if has_version else f"{own.profile().name} has no `version` setting to select a release"


def _title(profile: Profile) -> str:
    """Returns the system's display name."""
    return profile.title or profile.name


def _check_compatible(one: Profile, other: Profile) -> None:
    """Raises UsageError if the two systems cannot run in the same cluster."""
    names = f"{one.name} and {other.name} cannot run in the same cluster"
    solitary = [profile.name for profile in (one, other) if not profile.features.protocol]
    if solitary:
        raise UsageError(f"{names}: {' and '.join(solitary)} cannot be mixed with other systems")
    for difference, ours, theirs in (
        ("speak different protocols", one.features.protocol, other.features.protocol),
        ("listen on different ports", set(one.ports), set(other.ports)),
        ("have different settings", *_common(one.settings, other.settings)),
    ):
        if ours != theirs:
            raise UsageError(f"{names}: they {difference}")


def _common(one: Mapping[str, Any], other: Mapping[str, Any]) -> tuple[dict[str, Any], dict[str, Any]]:
    """Returns both mappings, reduced to the keys that they have in common."""
    keys = one.keys() & other.keys()
    return {key: one[key] for key in keys}, {key: other[key] for key in keys}


def _weakest(guarantees: Sequence[Sequence[GuaranteeSpec]]) -> tuple[GuaranteeSpec, ...]:
    """Merges the guarantees of several systems. Each guarantee gets its weakest form and its longest deadline."""
    by_guarantee: list[dict[str, GuaranteeSpec]] = [
        {spec.guarantee: spec for spec in system_specs} for system_specs in guarantees
    ]
    combined = []
    for guarantee in dict.fromkeys(guarantee for system_specs in by_guarantee for guarantee in system_specs):
        unmentioned = GuaranteeSpec(guarantee)
        if catalog.is_opt_in(guarantee):
            unmentioned = GuaranteeSpec(guarantee, "reported", why="not every system in the cluster guarantees it")
        candidates = [system_specs.get(guarantee, unmentioned) for system_specs in by_guarantee]
        weakest = max(candidates, key=lambda spec: (_STRENGTH.index(spec.kind), spec.deadline_s))
        longest = max(candidates, key=lambda spec: spec.deadline_s)
        combined.append(dataclasses.replace(weakest, deadline_s=longest.deadline_s, formula=longest.formula))
    return tuple(combined)
