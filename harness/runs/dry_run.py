"""What a run would do, in words: `onethrone run --dry-run`.  Nothing is made, and nothing on a host is changed.

Hosts are only connected to if servers that run there have to be found (`[attach]`), and then only read.
Of a foreign plan (`harness.plan.trust`) nothing is executed, trusted or not, so its hosts are never connected to.
"""

from __future__ import annotations

import shlex
import tomllib
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from onethrone.checker.plural import plural
from onethrone.harness.hosts import reachability
from onethrone.harness.plan import generator, trust
from onethrone.harness.plan.hosts import host_spec
from onethrone.harness.plan.schema import NemesisPlan, Plan, ensemble_of, system_of
from onethrone.harness.runs import scheduling
from onethrone.harness.runs.attach import attach
from onethrone.harness.runs.cluster import Cluster, connected
from onethrone.harness.systems.attached import AttachedSystem
from onethrone.harness.systems.base import Ensemble, Node, SupportsPrepare, SupportsStepDown, System, events_of
from onethrone.nemesis import grudges, storm
from onethrone.nemesis.faults import KINDS, Fault
from onethrone.nemesis.formatting import join_names
from onethrone.nemesis.schedule import Schedule

USUAL = (storm.NFT, storm.TBF, storm.FRAMES, storm.FAKETIME, storm.DUP)
"""Capabilities that most hosts have.  What these hosts have shows when a run tries, also for kinds that are asked
for."""
RUN = "RUN"
"""Stands for the name of the run's folder."""
FOREIGN = f"You did not make this run here. Nothing of this was run, and a real run needs {trust.OPTION}."


class DryRun(NamedTuple):
    """What would be done."""

    schedule: Schedule
    text: str


def dry_run(plan: Plan, *, foreign: bool = False) -> DryRun:
    """`foreign`: the plan brings more than data, and is not this user's.

    Raises UsageError where a run would be refused for what is known by now.
    """
    given, left_out = scheduling.load_schedule(plan)
    directory = f"{plan.hosts.directory}/{RUN}"
    system, ensemble = system_there(plan, directory, connect=not foreign)
    if given is not None:
        generator.check_events(given, events_of(system), plan.nemesis.schedule)
    kinds = plan.nemesis.kinds if given is None else [fault.kind for fault in given.faults]
    assumed = dict.fromkeys([*USUAL, *(KINDS[kind].needs for kind in kinds)], "")
    capabilities = scheduling.usable_capabilities(dict.fromkeys(ensemble.nodes, assumed), system)
    schedule, over_limits = scheduling.choose(plan, system, ensemble, capabilities, given)
    brought = _brought(trust.unsafe_values(tomllib.loads(plan.to_toml())), Path(), foreign)
    lines = [*brought, *_on_hosts(plan, system, ensemble, directory), "", *_in_time(schedule)]
    if left_out or over_limits:
        lines.append(f"Left out: {left_out or over_limits}.")
    if plan.nemesis.max_down is not None:
        most = plural(plan.nemesis.max_down, "server")
        lines.append(f"At most {most} may be down at a time (--max-down): faults wait until servers have rejoined.")
    if given is None:
        lines += ["", "Hosts that cannot do one of these faults get another schedule. To run exactly this one, save it"]
        lines.append("with --dry-run --json, and give the file to --schedule.")
    return DryRun(schedule, "\n".join(lines))


def without_system(plan: Plan, untrusted: trust.Untrusted) -> tuple[Schedule | None, str]:
    """The given schedule, if any, and all that can be said of a foreign plan without making its system."""
    schedule, _ = scheduling.load_schedule(plan.replace(nemesis=NemesisPlan(schedule=plan.nemesis.schedule)))
    lines = _brought(untrusted.brought, untrusted.path.resolve().parent, foreign=True)
    lines.append("The system was not loaded. It may run anything, here as you and on each host as root.")
    return schedule, "\n".join([*lines, *(["", *_in_time(schedule)] if schedule else [])])


def _brought(brought: list[trust.UnsafeValue], folder: Path, foreign: bool) -> list[str]:
    if not brought:
        return []
    return ["The plan brings more than data:", *trust.listing(brought, folder), *([FOREIGN] if foreign else []), ""]


def system_there(plan: Plan, directory: str, *, connect: bool = True) -> tuple[System, Ensemble]:
    """The system under test, and who takes part.  Servers that run already are looked for on their hosts."""
    spec = host_spec(plan.hosts)
    if not (plan.attach.wanted and connect):
        ensemble = ensemble_of(plan, {name: Node(name, sid, "", directory) for sid, name in enumerate(spec.names, 1)})
        return system_of(plan, ensemble), ensemble
    with connected(spec.names, spec.ssh_config, plan.hosts.ssh) as (remotes, privilege):
        addresses = {name: reachability.own_addresses(remote) for name, remote in remotes.items()}
        return attach(plan, Cluster(remotes, addresses, {}, privilege), directory)


def _on_hosts(plan: Plan, system: System, ensemble: Ensemble, directory: str) -> Iterator[str]:
    spec = host_spec(plan.hosts)
    if spec.provisioned:
        yield f"{spec.text} is made on this machine, and removed at the end."
    for name in ensemble.nodes:
        yield f"{name}:"
        yield f"  makes the folder {directory}, and removes it at the end"
        yield f"  runs an injector as root, which undoes all faults after {plan.nemesis.lease_s:g} s without contact"
        if isinstance(system, AttachedSystem):
            yield from _attached(system, name)
        elif plan.attach.wanted:
            yield "  looks for the server of [attach], follows its log, and starts it again after each fault"
        else:
            ports = [str(port.number) for port in system.profile().ports]
            listens = f", which listens on {join_names(ports)}" if ports else ""
            yield f"  starts a server as root{listens}: {_one_line(system.lifecycle().command(name).argv)}"
            yield from _other_commands(system, name, first=name == spec.names[0])
        if name in plan.nemesis.never:
            yield "  no fault does anything here (--never)"


def _other_commands(system: System, name: str, *, first: bool) -> Iterator[str]:
    life = system.lifecycle()
    if first and isinstance(life, SupportsPrepare) and (words := life.prepare(name)):
        yield f"  prepares the servers with: {_one_line(words)}"
    if isinstance(life, SupportsStepDown) and (step_down := life.step_down(name)):
        yield f"  for the fault step-down, runs: {_one_line(step_down)}"


def _one_line(words: Sequence[str]) -> str:
    return shlex.join(words).replace("\n", "\\n")


def _attached(system: AttachedSystem, name: str) -> Iterator[str]:
    server = system.injector_spec(name)
    yield f"  follows the log of {server['what']}: {' '.join(system.command(name).argv[3:])}"
    if server["hold"]:
        yield f"  when a fault ends the server: SIGKILL to its processes, and {_shown(server['hold'])}"
    if server["start"]:
        yield f"  when the fault is over: {_shown(server['start'])}"
    for kinds, why in _refused(system, name):
        yield f"  never does {join_names(kinds)}: {why}"


def _shown(command: Sequence[str]) -> str:
    """The command as somebody would type it."""
    return command[2] if command[:2] == ["sh", "-c"] else " ".join(command)


def _refused(system: System, name: str) -> Iterator[tuple[list[str], str]]:
    cannot = system.unsupported_faults(name)
    for why in dict.fromkeys(cannot.values()):
        yield [kind for kind, reason in cannot.items() if reason == why], why


def _in_time(schedule: Schedule) -> Iterator[str]:
    faults = plural(len(schedule.faults), "fault")
    yield f"{faults} in {schedule.duration_s:g} s, counted from the first leader on:"
    for fault in schedule.faults:
        yield f"  {fault.at_s:6.1f} s  {fault.id:<4} {_words(schedule, fault)}"
    yield ""
    for kind in dict.fromkeys(fault.kind for fault in schedule.faults):
        yield f"{kind}: {KINDS[kind].doc}"
    for shape in dict.fromkeys(fault.shape for fault in schedule.faults if fault.shape):
        yield f"{shape}: {(grudges.SHAPES[shape].__doc__ or '').strip().splitlines()[0]}"


def _words(schedule: Schedule, fault: Fault) -> str:
    whom = f" ({fault.targets})" if fault.targets else ""
    params = "".join(f", {name} {value}" for name, value in fault.params.items())
    waits = "" if fault.when is None else f', when it reports "{fault.when.event}"'
    lasts = f"for {fault.for_s:.1f} s" if fault.for_s is not None else f"until {schedule.everyone_at_s:g} s"
    return f"{fault.kind}{' ' * bool(fault.shape)}{fault.shape}{whom} {lasts}{params}{waits}"
