"""The sweep: every single fault, on every role, with one fixed probe after it (docs/scenarios.md, "The sweep").

Many bugs do their damage silently. A follower skips a log entry while its disk is full, and looks healthy until it is
next restarted. Random faults get there by luck. So each round of the sweep goes on to depend on the server that the
fault hit, the *affected server*:

    the affected server   |-- fault --|  heal  ........ must lead ........ |- restart -|  clients read from it
    the other servers                          |---- a minority is out ----------------------------|

The rules:

1.  A `Probe` fixes only a fault and a role. The server, the fault's parameters and the times vary with each attempt.
    So does the fault's length: under a timeout, until the cluster has reacted, or many timeouts. If the cluster can
    spare one, another follower may be down meanwhile, and then has to catch up from the affected server. A faulty
    disk or clock may also have to go through an election, which stores other things and uses other timers.
2.  The faults come from the run's fault types, so a new fault type joins the sweep without a change here. Left out are
    the types that affect no one server, that change the members, or that destroy data for good. Servers look up names
    only when they connect, so the affected server also restarts during a DNS fault.
3.  The probe begins only when the cluster has converged, or has missed its deadline. Otherwise the probe's own faults
    could repair the damage that it is looking for.
4.  No step reads. The workload asks each server for the latest acknowledged write whenever that server is elected or
    restarts (`harness.workloads.registers`), and the probe waits for the cluster to converge after both.
5.  With `max_down`, the failover only takes out the leader. A role whose hosts the run cannot restart has no probes.

Example: a probe for three servers that can only be killed. The fault is s1, and s4 is the restart.

    >>> import random
    >>> script = ScenarioScript(random.Random(1), Context(3, ("kill",)))
    >>> [(fault.id, fault.targets) for fault in Probe("kill", "", FOLLOWER).scenario.generate(script)]
    [('s1', 'follower'), ('s2', 'follower except @s1'), ('s3', 'all except @s1 and @s2'), ('s4', '@s1')]
"""

from __future__ import annotations

import functools
import re
from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from onethrone.nemesis import scenarios, templates
from onethrone.nemesis.dns_rounds import DNS, MOVE
from onethrone.nemesis.fault_types.dns import SLOW, STALE
from onethrone.nemesis.fault_types.interface import FaultSpec, FaultTemplate
from onethrone.nemesis.faults import FAULT_TYPES
from onethrone.nemesis.grudges import FROM_PEERS, FROM_STORE
from onethrone.nemesis.pairs import COORDINATORS, FOLLOWER, LEADER
from onethrone.nemesis.scenario import Scenario
from onethrone.nemesis.script import (
    CRASH,
    DETECTED,
    LOAD,
    PARTITION,
    Among,
    Context,
    GeneratorRules,
    Impossible,
    ScenarioScript,
    ScriptRules,
    several,
)

ROLES = {LEADER: 1.0, FOLLOWER: 0.9, COORDINATORS: 0.7}
"""The roles that the sweep hits, with their weights in the order of probes."""
PARTIAL_SHAPES = ("deaf", "mute", "link", "split", FROM_STORE, FROM_PEERS)
"""The shapes in which a partition counts as a fault of its own, besides isolating its target."""
EFFECTS = {"drops": 1.0, "disk": 1.0, "clock": 1.0, "down": 0.9, "paused": 0.8}
OTHER_EFFECTS = 0.5
"""The weight of a fault in the order of probes, by its effect. The others only degrade a server or a link."""
VARIANT = 0.7
"""A factor for the weight of a partial partition, and of a fault that every probe injects anyway, such as `kill`.

There are so many of them that a short campaign would otherwise not get to each of the really different faults."""
PRIMARY_WITH_REPLICA = 2.0
"""The weight of a partition that leaves a primary with one replica. No scenario or pair has that split brain."""
TAKES_SERVER_OUT = ("down", "paused", "drops")
"""The effects to which the cluster has to react, for example with a failover."""
WRITES = 200
"""The number of extra writes during a fault. They are enough to need new disk blocks, and to leave a server behind."""
SHORT_CHANCE, SHORT_TIMEOUTS = 0.15, (0.3, 0.7)
"""How often a fault ends before the cluster can react to it, and how long it then lasts."""
SECOND_FOLLOWER_CHANCE = 0.5
ELECTION_CHANCE = 0.5
"""How often the leader is isolated during a disk or clock fault."""
REPLICA_REJOIN_S = 12.0
"""About how long a replica has to follow its primary again before it can be promoted."""

_ONE_OF_MANY = ("follower", "followers", "minority", "random", "previous-leader")
_NAME = re.compile(rf"(?:(partition)-({'|'.join(PARTIAL_SHAPES)})|(.+))-({'|'.join(ROLES)})-probe")


class Probe(NamedTuple):
    """One round of the sweep.

    Attributes:
        fault_type: The type of its single fault.
        shape: One of `PARTIAL_SHAPES`, or "" for any other fault.
        role: One of `ROLES`.
    """

    fault_type: str
    shape: str
    role: str

    @property
    def fault(self) -> str:
        """The fault's label in a report, such as "kill" or "partition (deaf)"."""
        return f"{self.fault_type} ({self.shape})" if self.shape else self.fault_type

    @property
    def name(self) -> str:
        """The probe's name as a scenario, such as "disk-full-follower-probe"."""
        return "-".join(filter(None, [*self, "probe"]))

    @property
    def scenario(self) -> Scenario:
        """The fault and its probe as a scenario that the generator can schedule."""
        write = functools.partial(_write, self)
        return Scenario(self.name, "A single fault, and then a probe.", write, among=Among.ANY, may_overlap=False)


def probe_named(name: str) -> Probe | None:
    """Returns the probe with this name, or None if it is the name of something else.

    >>> probe_named("partition-deaf-leader-probe"), probe_named("stale-voter")
    (Probe(fault_type='partition', shape='deaf', role='leader'), None)
    """
    if not (match := _NAME.fullmatch(name)):
        return None
    probe = Probe(match[1] or match[3], match[2] or "", match[4])
    return probe if probe.fault_type in FAULT_TYPES else None


class SweepOptions(NamedTuple):
    """What a campaign needs to know to plan the sweep of one cluster.

    Attributes:
        weights: The possible probes by name. Those with a high weight are more likely to come early.
        probe_s: About how many seconds one probe takes, with its fault.
        has_opening: Whether a plug-in has scenarios that test what the run was set up for, and so go before the sweep.
    """

    weights: dict[str, float]
    probe_s: float
    has_opening: bool


class SweepRules(GeneratorRules):
    """Decides which host each role means, and how the probe makes a server necessary."""

    def fault_types(self, context: Context) -> list[str]:
        """Returns the fault types to sweep, without an address change that DNS caches would hide for too long."""
        of_names = [DNS, MOVE] if STALE in context.answers else [DNS]
        swept = [name for name in of_names if name in context.fault_types and context.answers]
        return [*context.independent_fault_types, *context.supporting, *swept]

    def target(self, context: Context, role: str) -> str | None:
        """Returns the target word for one host of this role, or None if the cluster has no such role."""
        if role == COORDINATORS:
            return "voter" if context.primary and context.primary.apart else None
        return role

    def faults(self, script: ScenarioScript, probe: Probe) -> list[FaultTemplate]:
        """Returns the templates from which a probe's fault is picked, or [] if the run cannot inject it on its role."""
        target = self.target(script.context, probe.role)
        if not (target and script.available([probe.fault_type], target) and _suits_shape(script.context, probe)):
            return []
        usable = aimed_templates(probe, target)
        suited = script.suited(usable)
        if probe.shape == "split":
            target += ", follower"  # the first host of a list is the affected server
        variant = FAULT_TYPES[probe.fault_type].probe_variant
        if probe.fault_type == DNS:  # a slow answer is still right, so it leaves no damage behind
            variant = script.rng.choice([answer for answer in script.context.answers if answer != SLOW] or [SLOW])
        return [each._replace(targets=target, variant=variant or each.variant) for each in usable if each in suited]

    def weight(self, context: Context, probe: Probe) -> float:
        """Returns a rough guess at how likely the probe is to expose a bug. It only decides which come first."""
        if context.primary and probe.shape == "split":
            return PRIMARY_WITH_REPLICA
        weight = ROLES[probe.role] * EFFECTS.get(FAULT_TYPES[probe.fault_type].effect, OTHER_EFFECTS)
        is_variant = probe.shape or probe.fault_type in (CRASH[0], PARTITION[0])
        return VARIANT * weight if is_variant else weight

    def probe_s(self, context: Context) -> float:
        """Returns about how many seconds a probe takes: a few failure detections, and the waits for restarts."""
        rejoining_s = 2 * REPLICA_REJOIN_S if context.primary else 0.0
        return 5 * context.timeout_s + 2 * context.settle_s + rejoining_s

    def hold_and_heal(self, script: ScenarioScript, probe: Probe, fault: str) -> None:
        """Keeps the single fault, whose reference is `fault`, active until the cluster has reacted, and stops it."""
        effect = FAULT_TYPES[probe.fault_type].effect
        writes = scenarios.IDLE_WRITES if script.context.is_idle and effect != "disk" else WRITES
        load = script.maybe(LOAD, "leader", writers=2, writes=writes)
        script.maybe_linger()
        if effect not in TAKES_SERVER_OUT:
            script.sleep(DETECTED, seconds=writes / scenarios.WRITES_PER_S)  # a degraded cluster need not converge
            if effect in ("disk", "clock") and _has_voters(script.context) and script.rng.random() < ELECTION_CHANCE:
                script.stop(load)
                isolation = script.maybe(PARTITION, LEADER)
                script.sleep(DETECTED)
                script.converge()
                script.stop(isolation)
        elif script.rng.random() < SHORT_CHANCE:
            script.sleep(script.rng.uniform(*SHORT_TIMEOUTS))
        elif script.context.primary and probe.role == LEADER:
            script.stop(scenarios.outlast_failover(script))
        else:
            script.sleep(DETECTED / 2)
            script.converge()
        script.stop(fault, load)

    def force_failover(self, script: ScenarioScript, probe: Probe, affected: str) -> None:
        """Adds the steps that make a cluster without a spare voter depend on the server with the reference `affected`.

        The hosts that this takes out stay out during the restart, so the cluster needs that server again afterward.
        The exception is a primary that needs replicas to acknowledge a write, which gets them back first.
        """
        # The stand-ins go first. Once the leader is down, "follower" could mean that server too.
        others, primary = "", script.context.primary
        if stand_ins := _stand_ins(script.context, probe.role, affected):
            others = self.take_out(script, COORDINATORS if probe.role == COORDINATORS else FOLLOWER, stand_ins)
        leader = self.take_out(script, LEADER, "leader")
        script.sleep(DETECTED / 2)
        if primary and primary.needs_replicas_s is not None and probe.role != COORDINATORS:
            # Alone, the new primary would accept no write, and its restart would only test the loss of all servers.
            script.converge()
            script.stop(others or leader)
            script.sleep(seconds=REPLICA_REJOIN_S)

    def take_out(self, script: ScenarioScript, role: str, targets: str) -> str:
        """Crashes or isolates `targets`, which have this role. Returns the fault's reference, or "" if it cannot."""
        return self._start(script, CRASH + PARTITION, role, targets)

    def restart(self, script: ScenarioScript, probe: Probe, affected: str) -> None:
        """Restarts the affected server. Raises Impossible if the run has no fault type for that."""
        if not (restart := self._start(script, scenarios.hard_crash(script), probe.role, affected)):
            raise Impossible(CRASH)
        script.sleep(scenarios.BRIEF)
        script.stop(restart)

    def _start(self, script: ScenarioScript, fault_types: Sequence[str], role: str, targets: str) -> str:
        """Like `ScenarioScript.maybe`, for targets with references, which do not tell the script their role."""
        for name in fault_types:
            if usable := self.faults(script, Probe(name, "", role)):
                return script.add(FaultSpec("", name, 0.0, None, targets, usable[0].shape))
        return ""


def aimed_templates(probe: Probe, target: str) -> list[FaultTemplate]:
    """Returns a template for each variant of a probe's fault type, or [] if the type cannot be aimed at one server."""
    fault_type = FAULT_TYPES[probe.fault_type]
    usual = fault_type.deposing + fault_type.others
    roles = (LEADER, *_ONE_OF_MANY) if probe.role == LEADER else _ONE_OF_MANY
    if not (fault_type.shaped or any(template.targets in roles for template in usual)):
        return []
    shape = (probe.shape or "isolate") if fault_type.shaped else ""
    variants = dict.fromkeys(template.variant for template in usual)
    return [FaultTemplate(fault_type.name, target, shape, variant=variant) for variant in variants]


def sweep_options(context: Context) -> SweepOptions:
    """Returns the probes that can run on this cluster, with its fault types and limits."""
    rules = context.rules(SweepRules)
    probes = [
        Probe(name, shape, role)
        for name in dict.fromkeys(rules.fault_types(context))
        for shape in ("", *PARTIAL_SHAPES)
        for role in ROLES
        if name == "partition" or not shape
    ]
    weights = {probe.name: rules.weight(context, probe) for probe in probes if not probe.scenario.why_not(context)}
    has_opening = any(each.basic or each.opening(context) for each in context.environments)
    return SweepOptions(weights, rules.probe_s(context), has_opening)


def _write(probe: Probe, script: ScenarioScript) -> None:
    """Adds a probe's single fault to the script, heals it, and adds the probe. Raises Impossible."""
    rules, context = script.context.rules(SweepRules), script.context
    if not (usable := rules.faults(script, probe)):
        raise Impossible(needs=f"the fault {probe.fault} to be possible on the role {probe.role}")
    spec = templates.generate_fault(script.rng, script.rng.choice(usable), context.detect_s)
    if len(FAULT_TYPES[spec.type].parts(spec, context.servers)) > 1:
        raise Impossible(needs="a fault that hits a single server")
    has_voters, absent = _has_voters(context), ""
    # A partial partition picks its other end itself, and could pick the follower that is down.
    if has_voters and script.minority > 1 and not probe.shape and script.rng.random() < SECOND_FOLLOWER_CHANCE:
        absent = rules.take_out(script, FOLLOWER, FOLLOWER)
    if absent:
        script.sleep(DETECTED / 2)  # so that the two followers lack different writes
        spec = replace(spec, targets=f"{spec.targets} except {absent}")
    fault = script.add(spec)
    if probe.fault_type == DNS:
        script.sleep(scenarios.BRIEF)
        rules.restart(script, probe, fault)
        script.sleep(seconds=context.settle_s)
    rules.hold_and_heal(script, probe, fault)
    script.converge()
    affected = f"{fault}.1" if probe.shape == "split" else fault
    if has_voters and script.minority:
        scenarios.make_leader(script, affected, absent)
    elif context.max_down is None:
        rules.force_failover(script, probe, affected)
    else:  # one server at a time is within any limit
        leader = rules.take_out(script, LEADER, str(rules.target(context, LEADER)))
        script.converge()
        script.stop(leader)
    script.converge()
    rules.restart(script, probe, affected)
    script.converge()


def _has_voters(context: Context) -> bool:
    """Returns True if the servers elect their leader themselves, and any number of them may be out at once."""
    return context.rules(ScriptRules).cluster_type(context) == Among.VOTERS and context.max_down is None


def _suits_shape(context: Context, probe: Probe) -> bool:
    """Returns False if the probe's partition is impossible in this cluster, or is the same as another one."""
    has_coordinators = bool(context.primary and context.primary.apart)
    if probe.shape in (FROM_STORE, FROM_PEERS):
        return has_coordinators and probe.role != COORDINATORS
    if probe.shape == "split":  # two of three voters are a majority, so that would only isolate the third
        return probe.role == LEADER and context.servers >= (3 if has_coordinators else 5)
    if probe.shape == "link":  # the other end is random, and between roles it could be a link that nobody uses
        return not has_coordinators
    return True


def _stand_ins(context: Context, role: str, affected: str) -> str:
    """Returns the hosts besides the leader that must be out for a failover to need the affected server, or ""."""
    if not context.primary or context.primary.are_members:
        return ""
    if role == COORDINATORS:
        return several((context.primary.apart - 1) // 2, f"voter except {affected}")
    return several(context.servers - 2, f"follower except {affected}")
