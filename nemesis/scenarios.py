"""Scenarios: short sequences of faults, waits and load that expose consensus bugs (docs/scenarios.md).

A consensus bug typically needs three or four events in the right order, on the right servers. Faults at random times
rarely produce that, so each known pattern is a function here. It picks its details at random, and so differs each time.
`nemesis.script` defines the language, and `nemesis.generator` builds a schedule from many scenarios.

The rules:

1.  A scenario uses only roles, timeouts and events. It knows nothing about any particular system.
2.  A correct system keeps its guarantees in every scenario.
3.  A scenario may miss its target situation. It counts as a hit only if the history has the signs listed in `shows`.
4.  A scenario is for servers that vote, for a primary that coordinators replace, or for both.
    Plug-ins add their own (`nemesis.scenario.ScenarioSet`).

Example: this is all that a new scenario takes.  Its name is `restart-of-all`.

    @scenario(Sign.CONTESTED)
    def restart_of_all(script: ScenarioScript) -> None:
        "All servers crash at once."
        script.hit(CRASH, "all", 0.5)
"""

from __future__ import annotations

import itertools
from collections.abc import Collection, Mapping

from msgspec.structs import replace

from onethrone.nemesis import templates
from onethrone.nemesis.dns_rounds import DNS_FAULT_TYPES
from onethrone.nemesis.extensions import NameTable, inserted, scenario_owners
from onethrone.nemesis.fault_types.interface import FaultSpec, FaultTemplate, When, log_uniform
from onethrone.nemesis.fault_types.members import VIA
from onethrone.nemesis.faults import CORE_FAULT_TYPES, FAULT_TYPES, WHEN_RANGES
from onethrone.nemesis.grudges import FROM_PEERS, FROM_STORE, SINGLE_LINK
from onethrone.nemesis.member_rounds import ADD, MEMBERSHIP_FAULT_TYPES, REMOVE
from onethrone.nemesis.scenario import Scenario, ScenarioSign, scenario, scenario_sets, scenarios_in
from onethrone.nemesis.script import (
    CRASH,
    DELAY,
    DETECTED,
    ELECTED,
    GAP,
    LOAD,
    LOOKING,
    PARTITION,
    QUIET,
    VOTED,
    Among,
    Context,
    GeneratorRules,
    Impossible,
    ScenarioScript,
    all_but,
    several,
)
from onethrone.nemesis.target_lists import HOST_PREFIX
from onethrone.nemesis.targets import REPORTER, SPARE, STORE

WRITERS = 15
"""Number of writers in a burst of load."""
WRITES_PER_S, BUSY_WRITES_PER_S = 500, 100
"""About how many writes a second such a burst commits: at best, and on a busy machine or a cold JVM."""
IDLE_WRITES = 10
"""The writes of a burst that only has to leave a server behind, in a run whose clients are nearly idle."""
BRIEF = 0.15
"""The downtime of a quick restart, in election timeouts."""
REACTION_S = 0.04
"""About how long a fault takes to follow its event on a busy machine."""
TRIP_MAX_S = 0.2
"""The longest network delay with which servers must connect. Their handshake timeouts may not scale."""
STEP_DOWN = ("step-down",)
SILENT_PARTITION = ("partition", "refuse")
"""Prefers dropping packets, so that requests hang. `refuse` would fail them at once."""
PARTITION_SETUP_S = 0.2
"""How long busy hosts take to put a partition into effect."""
REJECTED_WRITES_S = 5.0
"""How long clients get to try writes that a primary must not acknowledge. One such write may hang for seconds."""
ONE_SERVER = ("leader", "elected", "previous-leader", "follower", "random")
LONG_PARTITION_S = (27.0, 33.0)
"""TCP retransmits 25 s into a partition, and then not for 26 s. These durations leave the longest silence."""


class Sign(ScenarioSign):
    """The signs of the core's scenarios."""

    FAILOVER = "another server took over from the leader"
    LEADERS_IN_A_ROW = "two consecutive leaders were isolated with unacknowledged writes"
    TAIL = "an isolated leader left writes unacknowledged"
    RESTART_IN_ELECTION = "a server went down and restarted during an election"
    STALE_VOTER = "a server that had missed writes came back while there was no leader"
    CONTESTED = "an election had rival candidates, or took several rounds"
    ABSENTEE_LED = "a server that had been down or isolated became the leader"
    HELD_SYNC = "a sync was in progress when the power failed"
    RECOVERING = "a fault began before a restarted server had rejoined"
    HANDOVER = "a leader was asked to step down, and a fault began before its successor took over"
    SNAPSHOT = "a server installed a snapshot"
    LONG_PARTITION = "a server was isolated until TCP had backed off"
    WHOLE_DEADLINE = "a fault lasted for the whole failover deadline"
    DNS_FAULT = "a server changed its address, or a DNS fault affected a lookup"
    MEMBER_CHANGE = "a membership change took effect"
    OVERLAPPING_CHANGES = "a membership change was requested while another was pending"
    CHANGE_AT_DEPOSED = "a membership change was sent to an isolated leader"
    COORDINATOR_LOST = "a replica took over while a coordinator was down or isolated"
    COORDINATORS_OUT = "most coordinators were down, paused or partitioned from the primary until they timed out"
    COORDINATOR_WITH_PRIMARY = "the primary was partitioned from most coordinators, but still reached at least one"
    LAGGING_REPLICA = "the primary died while replication to a replica was blocked"

    @property
    def key(self) -> str:
        """The sign's name in a history, and in `checker.conclusions.scenario_evidence`."""
        return _KEYS_IN_HISTORY.get(self, super().key)


_KEYS_IN_HISTORY = {
    Sign.WHOLE_DEADLINE: "whole-bound",
    Sign.COORDINATORS_OUT: "deciders-out",
    Sign.COORDINATOR_WITH_PRIMARY: "decider-with-primary",
    Sign.COORDINATOR_LOST: "decider-lost",
}
"""The signs that histories record under an older name."""


def _coordinators(context: Context) -> int:
    """Returns the number of coordinators on their own hosts, which is 0 if the servers vote."""
    return context.primary.apart if context.primary else 0


# ---- any fault type --------------------------------------------------------------------------------------------------


@scenario(among=Among.ANY, is_sequence=False)
def random_faults(script: ScenarioScript) -> None:
    """A fault forces a leader change, and a few random faults overlap with the election."""
    script.context.rules(RandomFaults).write(script)


class RandomFaults(GeneratorRules):
    """Writes the scenario `random-faults`."""

    def write(self, script: ScenarioScript) -> None:
        """Adds one round of random faults to the script. Raises Impossible if no fault type is available."""
        rng, timeout_s = script.rng, script.context.timeout_s
        if not (first := next(script.deposing, None) or next(script.others, None)):
            raise Impossible(CRASH)
        for_s = DETECTED * timeout_s + rng.uniform(0, min(1.0, timeout_s))
        script.add(_pick_fault(script, first, for_s))
        for template in itertools.islice(script.others, rng.randint(4, 6)):
            fault = _pick_fault(script, template, max(0.05, 0.7 * for_s * rng.uniform(template.low, template.high)))
            may_wait = fault.targets in ONE_SERVER and not fault.shape and script.context.events
            if may_wait and rng.random() < 0.3:
                script.add(replace(fault, targets=REPORTER, when=_any_event(script, for_s)))
            else:
                script.add(replace(fault, at_s=rng.uniform(0, 0.5 * for_s)))


@scenario(Sign.FAILOVER, among=Among.SERVERS)
def failover(script: ScenarioScript) -> None:
    """The leader is down, paused or isolated until a new leader takes over. This happens twice in a row."""
    separating = list(itertools.islice(script.separating, 2))
    if not separating:
        raise Impossible(CRASH)
    for template in separating:
        old = script.add(_pick_fault(script, template._replace(targets="leader")))
        script.converge()
        script.stop(old)
        script.converge()


# ---- elections -------------------------------------------------------------------------------------------------------


@scenario(Sign.RESTART_IN_ELECTION, is_race=True)
def restart_in_election(script: ScenarioScript) -> None:
    """Servers restart right after voting. Then a rival candidate that missed that term asks for their votes."""
    _require_quick_restarts(script)
    trip = _trip(script)
    _slow_links(script, trip)
    rivals = script.start(CRASH, several(script.minority, "follower"))
    script.hit(CRASH, all_but(rivals), BRIEF)
    winner = _isolate_winner(script, trip, 0)
    voters = script.start(hard_crash(script), all_but(rivals, winner))
    script.stop(rivals)
    script.sleep(script.rng.uniform(BRIEF, 0.4))  # a head start, so that a rival times out first
    script.stop(voters)
    script.converge()


@scenario(Sign.STALE_VOTER)
def stale_voter(script: ScenarioScript) -> None:
    """A minority misses a term and its writes, then returns just as the leader dies and the other servers restart."""
    _require_quick_restarts(script)
    stale = script.start(CRASH, several(script.minority, "follower"))
    script.hit(CRASH, all_but(stale), BRIEF)
    script.converge()
    _slow_links(script, _trip(script))  # the others crash before they hear of the last commits
    load = script.maybe(LOAD, "leader", writers=2)
    script.sleep(0.5)
    gone = script.start(CRASH, _leader_and(script.minority - 1, f"follower except {stale}"))
    others = script.start(hard_crash(script), all_but(stale, gone))
    script.stop(load, stale)
    script.sleep(script.rng.uniform(BRIEF, 0.5))
    script.stop(others)
    script.converge()


@scenario(Sign.CONTESTED)
def split_vote(script: ScenarioScript) -> None:
    """All servers restart together on a slow network, three times, so that several become candidates at once."""
    _require_quick_restarts(script)
    script.start(DELAY, shape="shatter", delay_ms=script.ms(script.rng.uniform(0.06, 0.14)))
    winner = ""
    for _ in range(3):
        script.hit(CRASH, "all", BRIEF)
        script.stop(winner)
        winner = script.on(ELECTED, CRASH, after=0.2)
    script.sleep(BRIEF)


@scenario(Sign.CONTESTED)
def slow_election(script: ScenarioScript) -> None:
    """Network latency is close to the election timeout, so votes arrive after the candidate has moved on."""
    script.start(DELAY, shape="shatter", delay_ms=script.ms(script.rng.uniform(0.3, 0.5)))
    script.hit(("pause", *PARTITION, *CRASH), "leader", 1.5)
    script.sleep(4)


@scenario(Sign.CONTESTED, is_race=True)
def late_votes(script: ScenarioScript) -> None:
    """The votes for one candidate are delayed until the other servers have elected a different leader."""
    script.start(DELAY, shape="shatter", delay_ms=script.ms(_trip(script)))
    for _ in range(3):
        script.converge()
        quiet = script.maybe(QUIET, "all")  # all logs are then equal, and anybody can win
        script.sleep(0.3)
        old = script.start(("pause", *CRASH), "leader")
        candidate = script.on(LOOKING, ("hold",), "deaf")
        script.stop(old)
        script.sleep(0.2)
        mute = script.start(("partition",), candidate, "mute")  # its next candidacy must get no votes
        script.sleep(script.rng.uniform(0.6, 0.9))
        script.stop(candidate)
        script.sleep(0.3)
        script.stop(mute, quiet)


@scenario(Sign.FAILOVER, may_overlap=False)
def unreachable_leader(script: ScenarioScript) -> None:
    """The leader keeps its link to only one follower, which the other followers need for a majority."""
    servers = script.context.servers
    if servers < 4:
        raise Impossible(needs="four or more voters, because two of three are a majority")
    # With a follower to spare, the others would elect a leader before the old one could run again.
    spare = servers - 1 - (servers // 2 + 1)
    neighbor = "follower"
    if spare:
        neighbor += f" except {script.start(CRASH + PARTITION, several(spare, 'follower'))}"
    script.start(SILENT_PARTITION, f"leader, {neighbor}", SINGLE_LINK)
    script.sleep(DETECTED)
    script.converge()


@scenario(Sign.HANDOVER)
def interrupted_handover(script: ScenarioScript) -> None:
    """The leader tries to hand over to an isolated follower, and is then isolated too. Later, each server must lead."""
    lagging = script.start(SILENT_PARTITION, several(script.minority, "follower"))
    _write(script, "leader", 0.3, writers=2)
    hand_over(script, script.minority)  # the system chooses the successor, so the lead may have to go round first
    for _ in range(4):  # an impatient operator
        script.hit(STEP_DOWN, "leader", script.rng.uniform(0.4, 0.6))
    script.hit(STEP_DOWN, "leader", script.rng.uniform(0, 0.3))
    old = script.start(SILENT_PARTITION, "leader")
    script.stop(lagging)
    script.sleep(DETECTED)  # it returns while its requests still hang
    script.stop(old)
    hand_over(script, script.context.servers)


# ---- logs ------------------------------------------------------------------------------------------------------------


@scenario(Sign.TAIL, Sign.FAILOVER)
def uncommitted_tail(script: ScenarioScript) -> None:
    """An isolated leader logs writes that it cannot commit. It rejoins just after its successor has failed."""
    quiet = script.maybe(QUIET, "followers")
    old = script.start(PARTITION, "leader")
    load = script.maybe(LOAD, old, writers=WRITERS)
    successor = script.on(ELECTED, CRASH + PARTITION, after=0.3)
    others = script.maybe(("pause",), all_but(old, successor))  # so the old leader is the first candidate
    script.stop(load, old)
    script.sleep(script.rng.uniform(0.3, 1))
    script.stop(others, quiet)
    script.converge()


@scenario(Sign.LEADERS_IN_A_ROW, is_race=True)
def leaders_in_a_row(script: ScenarioScript) -> None:
    """Two leaders alternate, and each is isolated before it has replicated its log (Figure 8 of the Raft paper)."""
    _require_quick_restarts(script)
    trip = _trip(script)
    if script.minority > 1:  # with a bare majority, no leader can do without the server that returns
        script.start(CRASH + PARTITION, several(script.minority - 1, "follower"))
    slow = _slow_links(script, trip)
    leader = script.start(PARTITION, "leader")
    _write(script, leader, BRIEF)
    # A new leader needs up to three round trips to connect and find where a log differs, and only then sends its tail.
    for trips in (0, *(script.rng.uniform(3, 7) for _ in range(script.rng.choice((1, 1, 2))))):
        successor = _isolate_winner(script, trip, trips)
        script.stop(leader)
        leader = successor
    script.converge()
    script.stop(slow)
    # With one more follower out, no write commits until the deposed leader has dropped its uncommitted tail.
    script.start(CRASH + PARTITION, f"follower except {leader}")
    script.stop(leader)
    script.sleep(1)
    script.converge()


@scenario(Sign.ABSENTEE_LED)
def lagging_leader(script: ScenarioScript) -> None:
    """A follower falls behind, and must become leader as soon as it has caught up."""
    lagging = script.start([*script.any_of("kill", "pause", "refuse"), *PARTITION, *CRASH], "follower")
    _write(script, "leader", 0.4)
    script.stop(lagging)
    script.converge()
    make_leader(script, lagging)


@scenario(Sign.TAIL, Sign.ABSENTEE_LED)
def leads_again(script: ScenarioScript) -> None:
    """A leader's last writes reach only a minority, and are discarded in a failover. It is then made leader again."""
    old = script.start(PARTITION, _leader_and(script.minority - 1, "follower"), "split")
    _write(script, f"{old}.1", BRIEF)
    quiet = script.maybe(QUIET, all_but(old))
    script.sleep(3)  # until the writes have timed out, so that nobody passes them on to the new leader
    script.stop(quiet, old)
    script.converge()
    make_leader(script, f"{old}.1")


@scenario(Sign.SNAPSHOT)
def snapshot(script: ScenarioScript) -> None:
    """A follower misses so many writes that it needs a snapshot, and then crashes or must become leader."""
    writes = max(100, round(1.2 * script.context.snapshot_writes) or 200)
    if writes > 20 * WRITES_PER_S:
        raise Impossible(needs="a lower snapshot threshold")
    behind = script.start(
        [*script.any_of("kill", "refuse"), *CRASH, *PARTITION], script.rng.choice(("follower", "leader"))
    )
    script.converge()
    load = script.start(LOAD, "leader", writers=4, writes=writes)  # on a busy machine, more would only time out
    script.sleep(seconds=1 + min(writes / BUSY_WRITES_PER_S, 6 + writes / WRITES_PER_S))
    script.stop(load, behind)
    if script.available(CRASH) and script.rng.random() < 0.5:
        # Installing a snapshot takes several syncs. On a fast disk, a crash would hardly ever fall between them.
        sync = 0.3
        disk = script.maybe(("disk-slow",), behind, delay_ms=script.ms(sync))
        crash = script.on("snapshot", hard_crash(script), of=behind, after=sync * script.rng.choice((0, 0.5, 1.5)))
        script.sleep(BRIEF)
        script.stop(disk, crash)
    script.converge()
    make_leader(script, behind)


# ---- a primary and its coordinators ----------------------------------------------------------------------------------


@scenario(Sign.FAILOVER, among=Among.REPLICAS)
def dead_primary(script: ScenarioScript) -> None:
    """The primary is down until a replica has replaced it, and then has to rejoin."""
    script.start(CRASH, "leader")
    script.converge()


@scenario(Sign.COORDINATORS_OUT, among=Among.REPLICAS)
def primary_loses_coordinators(script: ScenarioScript) -> None:
    """The primary is partitioned from the DCS or the Sentinels, but can still reach its replicas and clients."""
    _require_coordinators(script, 1)
    script.start(SILENT_PARTITION, "leader", FROM_STORE)
    outlast_failover(script)


@scenario(Sign.COORDINATORS_OUT, among=Among.REPLICAS)
def coordinators_down(script: ScenarioScript) -> None:
    """A majority of the DCS servers or Sentinels is down or paused for longer than the failure detection timeout."""
    _require_coordinators(script, 1)
    if not script.context.allows("kill", STORE):  # they must keep running, so they only seem down
        script.hit(SILENT_PARTITION, STORE, DETECTED, "split")
        return
    script.hit([*script.any_of("kill", "pause"), *CRASH], "majority", DETECTED)


@scenario(Sign.FAILOVER, among=Among.REPLICAS)
def frozen_agent(script: ScenarioScript) -> None:
    """The primary's agent, such as Patroni, is paused until a replica is promoted, while its database keeps running."""
    if not (agent := script.context.primary and script.context.primary.agent):
        raise Impossible(needs="an agent, such as Patroni, on each server (`agent` under [replication])")
    script.start(("pause",), "leader", process=agent)
    outlast_failover(script)


@scenario(Sign.COORDINATOR_LOST, among=Among.REPLICAS)
def failover_without_coordinator(script: ScenarioScript) -> None:
    """The primary dies while a minority of the DCS servers or Sentinels is down or isolated."""
    _require_coordinators(script, 3)
    script.start([*script.any_of("kill", "pause", "partition"), *CRASH], "minority")
    script.sleep(script.rng.uniform(0, 0.5))
    script.start(CRASH, "leader")
    script.converge()


@scenario(Sign.COORDINATOR_WITH_PRIMARY, among=Among.REPLICAS)
def coordinator_beside_primary(script: ScenarioScript) -> None:
    """A partition leaves the primary with a minority of the DCS servers or Sentinels, which still see it as healthy."""
    _require_coordinators(script, 3)
    script.start(SILENT_PARTITION, "leader, minority", "split")
    outlast_failover(script)


@scenario(Sign.LAGGING_REPLICA, among=Among.REPLICAS)
def lagging_replica(script: ScenarioScript) -> None:
    """Replication stops while the primary accepts writes, and then the primary's host crashes."""
    partition = script.start(PARTITION, script.rng.choice(("follower", "followers")), FROM_PEERS)
    script.maybe(LOAD, "leader", writers=1, writes=200)
    script.sleep(script.rng.uniform(0.1, 0.4))
    script.start(("host-kill", *CRASH), "leader")  # its kernel would deliver what a killed server has left to send
    script.sleep(seconds=PARTITION_SETUP_S)
    script.stop(partition)
    # If no failover is required, the wait below would end before the coordinators have noticed the crash.
    script.sleep(DETECTED)
    script.converge()


@scenario(Sign.FAILOVER, among=Among.REPLICAS)
def returning_primary(script: ScenarioScript) -> None:
    """A primary is paused or isolated until it is replaced, and returns just as its successor dies."""
    old = script.start([*script.any_of("pause", "partition"), *PARTITION], "leader")
    script.converge()
    script.maybe(LOAD, f"leader except {old}", writers=1, writes=30)
    script.sleep(BRIEF)
    script.start(CRASH, f"leader except {old}")
    script.stop(old)
    script.sleep(DETECTED)


@scenario(among=Among.REPLICAS, has_setting=lambda primary: primary.needs_replicas_s is not None)
def primary_loses_replicas(script: ScenarioScript) -> None:
    """A primary that needs replicas to acknowledge writes loses all of them, while clients keep writing."""
    primary = script.context.primary
    assert primary is not None
    # A silent standby blocks commits in any synchronous mode. Only a closed connection shows if the mode is strict.
    script.start(CRASH + PARTITION if primary.is_synchronous else SILENT_PARTITION + CRASH, "followers", FROM_PEERS)
    script.sleep(seconds=(primary.needs_replicas_s or 0) + REJECTED_WRITES_S)


@scenario(among=Among.REPLICAS, has_setting=lambda primary: primary.skips_sync, is_essential=True)
def last_replica(script: ScenarioScript) -> None:
    """A primary that does not sync to disk loses its replicas, then loses power, and is the first to return."""
    # The replicas must not crash. A system cannot know what a crashed replica still has, and may rightly distrust it.
    script.start(("pause", *SILENT_PARTITION), "followers")
    script.sleep(DETECTED)
    script.hit(("power-cut",), "leader", BRIEF)
    script.sleep(DETECTED, seconds=script.context.settle_s)


@scenario(among=Among.REPLICAS, has_setting=lambda primary: bool(primary.ineligible))
def only_ineligible_left(script: ScenarioScript) -> None:
    """The primary and all eligible replicas are down, so only a replica that must never be promoted could take over."""
    assert script.context.primary is not None
    ineligible = [f"{HOST_PREFIX}{host}" for host in script.context.primary.ineligible]
    script.hit(CRASH, f"leader, {all_but(*ineligible)}", DETECTED + GAP)


def _require_coordinators(script: ScenarioScript, count: int) -> None:
    """Raises Impossible unless at least `count` coordinators run on their own hosts."""
    if _coordinators(script.context) < count:
        raise Impossible(needs=f"{count} or more coordinators (DCS servers or Sentinels) on separate hosts")


def outlast_failover(script: ScenarioScript) -> str:
    """Waits for a failover if one is required, and then gives the clients time to write to both primaries.

    Returns the reference of that burst of writes, or "" if the run has no `load`.
    """
    script.sleep(DETECTED - GAP)
    script.converge()
    load = script.maybe(LOAD, "all", writers=1, writes=30)
    script.sleep(GAP)
    return load


# ---- disks and restarts ----------------------------------------------------------------------------------------------


@scenario(Sign.HELD_SYNC, among=Among.SERVERS)
def power_cut_in_sync(script: ScenarioScript) -> None:
    """All hosts lose power during slow disk syncs, and the servers with the slow disks restart first."""
    slow = script.rng.choice(("followers", "followers", "leader" if script.context.primary else "majority-with-leader"))
    sync = script.rng.uniform(0.15, 0.3)
    disks = script.start(("disk-slow",), slow, delay_ms=script.ms(sync))
    load = script.maybe(LOAD, "leader", writers=2)
    script.sleep(sync * script.rng.uniform(4, 6))  # a write may queue behind one sync, and then need two
    first = script.start(("power-cut",), disks)
    script.start(("power-cut",), all_but(disks))
    script.stop(load)
    script.sleep(0.3)
    script.stop(disks, first)
    script.converge()


@scenario(Sign.RECOVERING, among=Among.SERVERS)
def crash_in_recovery(script: ScenarioScript) -> None:
    """A server crashes repeatedly while it recovers, and finally the leader crashes too."""
    _require_quick_restarts(script)
    victim = crash = script.start(hard_crash(script), script.rng.choice(("leader", "follower")))
    script.converge()
    script.maybe(LOAD, "leader", writers=WRITERS, writes=300)
    script.sleep(0.3)
    for target in (victim, victim, "leader"):
        script.stop(crash)
        script.sleep(seconds=log_uniform(script.rng, 30, 500 * script.context.settle_s) / 1000)
        crash = script.start(hard_crash(script), target)
        script.sleep(BRIEF)
    script.converge()


# ---- faults that last ------------------------------------------------------------------------------------------------


@scenario(Sign.LONG_PARTITION, lasts_long=True, among=Among.SERVERS)
def long_partition(script: ScenarioScript) -> None:
    """A partition lasts until TCP and the servers' retries have backed off, even with shortened timeouts."""
    targets, shape = script.rng.choice((("leader", "isolate"), ("follower", "isolate"), ("", "shatter")))
    script.start(("partition",), targets, shape)
    script.sleep(seconds=max(script.rng.uniform(*LONG_PARTITION_S), 3 * script.context.detect_s))


@scenario(Sign.WHOLE_DEADLINE, lasts_long=True, among=Among.SERVERS)
def gray_failure(script: ScenarioScript) -> None:
    """One server or link is degraded for longer than the failover deadline, while a majority stays healthy."""
    general = templates.others(script.context.fault_types)
    possible = script.suited(general)  # two servers have no bridge, for example
    gray = [template for template in general if _is_gray(template) and template in possible]
    if not (template := next(templates.pool(script.rng, gray, script.context.independent_fault_types), None)):
        raise Impossible(("partition",))
    script.add(_pick_fault(script, template))
    script.sleep(seconds=script.context.recovery_s)
    script.converge()


# ---- DNS, membership and data ----------------------------------------------------------------------------------------


@scenario(Sign.DNS_FAULT, introduces=DNS_FAULT_TYPES, among=Among.ANY)
def dns_fault(script: ScenarioScript) -> None:
    """DNS lookups fail or a server changes its address, just when servers need to reconnect."""
    if not (faults := script.names.next()):
        raise Impossible(DNS_FAULT_TYPES)
    for fault in faults:
        script.add(templates.scale_to_timeout(fault, script.context.detect_s))


@scenario(Sign.MEMBER_CHANGE, introduces=MEMBERSHIP_FAULT_TYPES)
def member_change(script: ScenarioScript) -> None:
    """A server joins or leaves during a fault. If that leaves an even number of voters, they are split in half."""
    if not (faults := script.members.next()):
        raise Impossible(MEMBERSHIP_FAULT_TYPES)
    for fault in faults:
        script.add(fault)
    half, is_odd = divmod(script.members.voters, 2)
    if script.available(PARTITION) and not is_odd:
        script.sleep(seconds=max(fault.at_s + (fault.for_s or 0) for fault in faults))
        script.converge()
        script.start(PARTITION, _leader_and(half - 1, "follower"), "split")
        _write(script, "all", 3, writers=1)


@scenario(Sign.CHANGE_AT_DEPOSED, introduces=MEMBERSHIP_FAULT_TYPES)
def change_at_deposed_leader(script: ScenarioScript) -> None:
    """An isolated leader receives a membership change, during or after the election of its successor."""
    old = _isolate_leader(script)
    script.sleep(script.rng.choice((0, script.rng.uniform(0, DETECTED))))
    if not (change := script.members.change()):
        raise Impossible(MEMBERSHIP_FAULT_TYPES)
    script.add(replace(change, params=change.params | {VIA: f"{old}.1"}))
    _write(script, "all", 2, writers=1)


@scenario(Sign.OVERLAPPING_CHANGES, introduces=MEMBERSHIP_FAULT_TYPES)
def overlapping_changes(script: ScenarioScript) -> None:
    """An isolated leader is asked to remove two members at once, which would give its side a majority."""
    changes, left = script.context.changes, script.members.voters - 2
    old = _isolate_leader(script)
    removals = [script.start((REMOVE,), f"voter except {old}", via=f"{old}.1", min_voters=left) for _ in range(2)]
    _write(script, "all", 3, writers=1)
    script.stop(old)
    for removal in removals:  # a correct system makes both changes in the end
        script.start((ADD,), removal if changes.same_host else SPARE)
    if not changes.removes_leader:  # either of the two may be elected
        raise Impossible(needs="a leader that can be removed")
    if not (changes.same_host or script.members.take_spares(2)):
        raise Impossible(needs="two spare hosts")


@scenario(
    introduces=tuple(name for name, fault_type in CORE_FAULT_TYPES.items() if fault_type.permanent_damage),
    among=Among.ANY,
)
def damaged_data(script: ScenarioScript) -> None:
    """One server's data is lost or corrupted. It is always the same server, so a quorum keeps intact data."""
    if not (template := next(script.damaging, None)):
        raise Impossible(SCENARIOS["damaged-data"].introduces)
    script.add(_pick_fault(script, template, DETECTED * script.context.timeout_s))


# ---- steps that scenarios share --------------------------------------------------------------------------------------


def _require_quick_restarts(script: ScenarioScript) -> None:
    """Raises Impossible where a restart takes seconds and cannot be timed."""
    for environment in script.context.environments:
        if environment.quick_restarts_need:
            raise Impossible(needs=environment.quick_restarts_need)


def make_leader(script: ScenarioScript, server: str, absent: str = "") -> None:
    """Forces `server` to become leader.

    This leaves a bare majority in which only that server has the latest writes, without knowing that they committed.
    `absent` is the reference of a fault that keeps a follower out. It ends here, and that follower joins the majority.
    """
    voters = script.context.servers // 2  # together with `server`, they are a quorum, also in a cluster of four
    if absent:
        voters -= 1
    followers = f"follower except {server} and {absent}" if absent else f"follower except {server}"
    # Prefer a crash: isolated servers would raise their terms, and then disrupt one election after another.
    behind = script.start(CRASH + PARTITION, several(voters, followers), "split")
    slow = _slow_links(script, _trip(script))
    limit = {"writes": IDLE_WRITES} if script.context.is_idle else {}
    load = script.maybe(LOAD, "leader", "", writers=1, **limit)
    script.sleep(0.5)
    script.start(PARTITION + CRASH, all_but(server, behind, absent))
    script.sleep(0.5)  # a head start
    script.stop(load, behind, absent)
    script.sleep(1)
    script.converge()
    script.stop(slow)
    script.converge()


def hand_over(script: ScenarioScript, times: int) -> None:
    """Asks the leader to step down this many times, waiting for the cluster to converge each time."""
    for _ in range(times):
        request = script.start(STEP_DOWN, "leader")
        script.converge()
        script.stop(request)


def _isolate_leader(script: ScenarioScript) -> str:
    """Partitions the leader together with the largest possible minority, and returns the partition's reference.

    It first waits until the system accepts membership changes again.
    """
    script.sleep(seconds=script.context.changes.settle_s)
    side = script.start(SILENT_PARTITION, _leader_and((script.members.voters - 3) // 2, "follower"), "split")
    script.sleep(seconds=PARTITION_SETUP_S)
    return side


def _isolate_winner(script: ScenarioScript, trip: float, trips: float) -> str:
    """Isolates the next election's winner after `trips` message delays, and returns that fault's reference.

    `trip` is one message delay, in timeouts. A partition involves every host and may come too late. So, where possible,
    the voters crash first, which their own hosts can time exactly.
    """
    if VOTED in script.context.events and script.available(CRASH) and script.available(DELAY):
        voters = script.on(VOTED, CRASH, after=(trips + 1) * trip)
        script.sleep(trip)  # until their last answers have reached the winner
        winner = script.start(PARTITION + CRASH, "elected")
    else:
        voters, winner = "", script.on(ELECTED, PARTITION + CRASH, after=trips * trip)
    _write(script, winner, BRIEF, writers=1)
    script.stop(voters)
    return winner


def _write(script: ScenarioScript, targets: str, timeouts: float, writers: int = WRITERS) -> None:
    """Sends a burst of writes to the targets for this many timeouts. Only sleeps if the run has no `load`."""
    load = script.maybe(LOAD, targets, writers=writers)
    script.sleep(timeouts)
    script.stop(load)


def _trip(script: ScenarioScript) -> float:
    """Picks a one-way message delay, in timeouts: enough for a trigger to react, if elections can still succeed."""
    detect_s = script.context.detect_s
    return min(0.17, TRIP_MAX_S / detect_s, max(script.rng.uniform(0.04, 0.08), REACTION_S / detect_s))


def _slow_links(script: ScenarioScript, timeouts: float) -> str:
    """Delays all links, so that an election lasts long enough to hit. Returns the reference, or "" if unavailable."""
    delay = script.maybe(DELAY, shape="shatter", delay_ms=script.ms(timeouts))
    script.sleep(timeouts)
    return delay


def hard_crash(script: ScenarioScript) -> list[str]:
    """Returns fault types for a crash, ordered so that half of the time the server also loses unsynced data."""
    return [*script.any_of("power-cut", "kill"), *CRASH]


def _leader_and(count: int, target: str) -> str:
    """Returns a target list that selects the leader and `count` different servers of `target`."""
    return ", ".join(["leader", *[target] * count])


def _pick_fault(script: ScenarioScript, template: FaultTemplate, for_s: float | None = None) -> FaultSpec:
    """Generates a fault from a template, with random parameters scaled to the cluster's timeout."""
    return templates.generate_fault(script.rng, template, script.context.detect_s, for_s)


def _any_event(script: ScenarioScript, within_s: float) -> When:
    """Returns a trigger for a random event of the system, which must occur within `within_s` seconds."""
    rng = script.rng
    after_ms = float(rng.choice((0, 0, log_uniform(rng, 1, 200))))
    within_s = round(min(within_s, WHEN_RANGES["within_s"][1]), 3)
    whose = ("",) if script.context.primary else ("", "voter")
    return When(rng.choice(script.context.events), rng.choice(whose), after_ms=after_ms, within_s=within_s)


def _is_gray(template: FaultTemplate) -> bool:
    """Returns True if the template is a gray failure: one server is degraded or partially partitioned."""
    effect = FAULT_TYPES[template.type].effect
    is_partial_partition = effect == "drops" and template.shape != "isolate"
    return template.targets in ONE_SERVER and (is_partial_partition or effect in ("degraded", "disk", "cpu"))


# ---- all scenarios by name -------------------------------------------------------------------------------------------

CORE_SCENARIOS = scenarios_in(globals())


def scenarios_of(plugins: Collection[str]) -> Mapping[str, Scenario]:
    """Returns the scenarios of the core and of these plug-ins by name. Their order decides a seed's schedule."""
    found = CORE_SCENARIOS
    for added in scenario_sets(plugins):
        found = inserted(found, added.scenarios, added.scenarios_after)
    return found


SCENARIOS: Mapping[str, Scenario] = NameTable(CORE_SCENARIOS, scenario_owners, scenarios_of)
"""Every scenario of the core and of the installed plug-ins. A run iterates over `scenarios_of` instead."""
