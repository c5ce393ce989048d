"""What cannot be carried out of a plan, said before anything is made.

A range of a single number stands in its type (`msgspec.Meta`), and `out_of_range` looks at all of them.  What follows
from several keys, or from the system under test, has a function here.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import Path
from typing import TypeVar

import msgspec

from onethrone.checker.plural import plural
from onethrone.harness import UsageError
from onethrone.harness.common.toml import Problem, did_you_mean, out_of_range, refuse
from onethrone.harness.hosts import clock_permission
from onethrone.harness.plan import attach
from onethrone.harness.plan.hosts import address_problems
from onethrone.harness.plan.schema import HostsPlan, Plan, host_names, system_of
from onethrone.harness.systems import registry
from onethrone.harness.systems.attached import SupportsAttach
from onethrone.harness.systems.base import SupportsValidation, System
from onethrone.nemesis.faults import KINDS, conflicts
from onethrone.nemesis.storm import HOST_CLOCK

Server = TypeVar("Server", str, int)

MIN_PARTICIPANTS = 3
"""Two participants tolerate no failure, so there is nothing that a nemesis could leave running."""

MAX_PATH = 60
"""Maximum length of the directory and the name together: a host's injector has its Unix socket below them, whose whole
path may have 107 characters."""

_DIRECTORY = re.compile(r"(/[A-Za-z0-9._-]+)+")


def check(plan: Plan, where: Path | str) -> Plan:
    """Refuse a plan that cannot be run, with every reason, one a line; returns the plan.  Raises UsageError."""
    refuse(where, problems(plan))
    return plan


def problems(plan: Plan) -> list[Problem]:
    """Everything that is wrong with a plan."""
    ensemble = plan.ensemble
    found = [*_wrong_places(plan), *out_of_range(plan), *_wrong_text(plan)]
    found += [
        Problem("nemesis", "kinds", f"there is no {kind!r}{did_you_mean(kind, KINDS)}")
        for kind in plan.nemesis.kinds
        if kind not in KINDS
    ]
    found += [Problem("nemesis", "kinds", what) for what in _wrong_together(plan)]
    try:
        names = host_names(plan)
    except UsageError as error:
        found.append(Problem("hosts", "", f"{error.message}. {error.remedy}".rstrip(". ")))
        plan = plan.replace(hosts=HostsPlan(simulated=MIN_PARTICIPANTS))  # for what does not depend on the hosts
    else:
        found += address_problems(plan.hosts.network, plan.hosts.addresses, names)
        strangers = [host for host in plan.hosts.systems if host not in names]
        found += [Problem("hosts", "systems", f"{host} is not one of the hosts") for host in strangers]
        strangers = [host for host in plan.nemesis.never if host not in names]
        found += [Problem("nemesis", "never", f"{host} is not one of the hosts") for host in strangers]
        found += [
            Problem("ensemble" if key else "", key, what)
            for key, what in voter_problems(names, ensemble.observers, ensemble.groups, ensemble.weights)
        ]
    found += _wrong_attach(plan)
    try:
        system = system_of(plan)
    except UsageError as error:
        table, key = ("hosts", "systems") if plan.hosts.systems else ("", "system")
        return [*found, Problem(table, key, str(error))]
    return [*found, *_wrong_settings(plan), *_wrong_for(system, plan)]


def _wrong_text(plan: Plan) -> Iterator[Problem]:
    """An option may hold bytes that the plan's file cannot."""
    try:
        msgspec.json.encode(plan, enc_hook=str)
    except UnicodeEncodeError as error:
        yield Problem("", "", f"{error.object!r} is not text in UTF-8")


def _wrong_together(plan: Plan) -> Iterator[str]:
    """Kinds that cannot be drawn from on hosts.

    A given schedule may have none of them.  A simulated run can do them all.
    """
    if not plan.nemesis.schedule and not plan.hosts.simulated:
        yield from conflicts(plan.nemesis.kinds)
        for kind in plan.nemesis.kinds:
            if kind in KINDS and KINDS[kind].needs == HOST_CLOCK and not plan.hosts.allow_host_clock:
                yield f"{kind}: {clock_permission.NOT_ALLOWED}"


def _wrong_attach(plan: Plan) -> list[Problem]:
    """What is wrong with servers that run already, and what cannot be asked of them."""
    found = attach.attach_problems(plan.attach)
    if plan.attach.wanted:
        if plan.hosts.make or plan.hosts.simulated:
            found.append(
                Problem("attach", "", "hosts that are made for a run have no servers yet; name hosts that exist")
            )
        found += [
            Problem("ensemble", key, "leave it out, as [attach] takes servers as they are")
            for key in plan.ensemble.__struct_fields__
            if getattr(plan.ensemble, key)
        ]
        if plan.hosts.systems:
            found.append(Problem("hosts", "systems", "leave it out, as [attach] takes servers of one system"))
        if not issubclass(registry.load(plan.system), SupportsAttach):
            found.append(Problem("attach", "", f"{plan.system} cannot be attached; a system in a TOML file can"))
    return found


# ---- hosts, voters ---------------------------------------------------------------------------------------------------


def _wrong_places(plan: Plan) -> list[Problem]:
    found, directory = [], plan.hosts.directory
    if not _DIRECTORY.fullmatch(directory) or ".." in directory:
        found.append(
            Problem("hosts", "directory", f"an absolute path of letters, digits, '.', '_', '-', not {directory!r}")
        )
    if len(directory) + len(plan.name) > MAX_PATH:
        found.append(
            Problem("", "name", f"at most {MAX_PATH} characters together with [hosts] directory; take a shorter name")
        )
    return found


def voter_problems(
    servers: Sequence[Server],
    observers: Collection[Server],
    groups: Sequence[Sequence[Server]],
    weights: Mapping[Server, int],
) -> Iterator[tuple[str, str]]:
    """What is wrong with who votes: the key that it is about ("" for none), and why.  Servers are hosts, or sids."""
    voters = [server for server in servers if server not in observers]
    grouped = [server for group in groups for server in group]
    for key, listed in (("observers", observers), ("groups", grouped), ("weights", weights)):
        yield from ((key, f"{_named(server)} is not one of the servers") for server in listed if server not in servers)
    if servers and len(voters) < MIN_PARTICIPANTS:
        yield (
            "",
            f"an election needs at least {MIN_PARTICIPANTS} participants, and "
            f"{plural(len(voters), 'server has', 'servers have')} a vote",
        )
    if groups and sorted(grouped) != sorted(voters):
        yield "groups", "each of the participants belongs to exactly one group"
    if weights and not groups:
        yield "weights", "they count within groups only; give groups"
    elif grouped:
        yield from (
            ("weights", f"{_named(server)} is in no group")
            for server in weights
            if server in servers and server not in grouped
        )
        if not any(weights.get(server, 1) for server in grouped):
            yield "weights", "all are 0, so no server can be elected"


def _named(server: str | int) -> str:
    return server if isinstance(server, str) else f"server {server}"


# ---- the system ------------------------------------------------------------------------------------------------------


def _wrong_settings(plan: Plan) -> list[Problem]:
    settings, at = plan.system_settings, f"system.{plan.system}"
    if settings is None:
        return []
    found = out_of_range(settings, at)
    return found + [
        Problem(at, "", what) for what in (settings.problems() if isinstance(settings, SupportsValidation) else ())
    ]


def _wrong_for(system: System, plan: Plan) -> list[Problem]:
    """What this system cannot be or do."""
    found, profile, bug = [], system.profile(), plan.ensemble.bug
    if plan.ensemble.observers and not profile.observers:
        found.append(Problem("ensemble", "observers", f"{profile.name} has none"))
    if plan.ensemble.groups and not profile.groups:
        found.append(Problem("ensemble", "groups", f"{profile.name} counts majorities only"))
    refused = {kind: why for host in host_names(plan) for kind, why in system.unsupported_faults(host).items()}
    found += [Problem("nemesis", "kinds", f"{kind}: {refused[kind]}") for kind in plan.nemesis.kinds if kind in refused]
    if bug and not profile.bugs:
        found.append(Problem("ensemble", "bug", f"no bug can be planted in {profile.name}, so not {bug} either"))
    elif bug and bug not in profile.bugs:
        found.append(Problem("ensemble", "bug", f"there is no {bug!r}{did_you_mean(bug, profile.bugs)}"))
    return found
