"""Scenarios that expose mistakes in how a system is deployed on Kubernetes (docs/scenarios.md).

They apply to servers that vote and to a primary with replicas. Their partitions never separate a pod from its clients
or from the kubelet, so probes and Services behave as they would in a real network failure between the pods.
"""

from __future__ import annotations

from collections.abc import Collection

from onethrone.nemesis import scenarios
from onethrone.nemesis.grudges import FROM_PEERS, FROM_STORE
from onethrone.nemesis.scenarios import SILENT_PARTITION, Among, Scenario, Sign, scenario
from onethrone.nemesis.script import DETECTED, GAP, LOAD, Context, Impossible, ScenarioScript
from onethrone.nemesis.target_lists import name_of
from onethrone.plugins.kubernetes.nemesis.pod_faults import DELETE_POD

DELETE = (DELETE_POD,)
OBSERVE_S = 6.0
"""How long a partition stays after the cluster has reacted, so that clients get to write to the wrong pod."""


@scenario(Sign.LEADER_POD_REPLACED, among=Among.PODS)
def replaced_leader_pod(script: ScenarioScript) -> None:
    """The leader's pod is deleted, and its replacement starts at once, possibly before any failover."""
    script.hit(DELETE, "leader", 0)


@scenario(Sign.LEADER_POD_REPLACED, Sign.FAILOVER, among=Among.PODS)
def deleted_leader_pod(script: ScenarioScript) -> None:
    """The leader's pod is deleted, and its replacement starts only after another pod has taken over."""
    script.start(DELETE, "leader")
    script.converge()


@scenario(Sign.FAILOVER, among=Among.PODS)
def isolated_leader_pod(script: ScenarioScript) -> None:
    """The leader loses its peers and coordinators, but not its clients, for longer than its liveness probe allows."""
    assert script.context.pods is not None
    _isolate_leader(script)
    # A probe that needs a quorum only starts to fail when the server has noticed the partition.
    script.sleep(DETECTED - GAP, seconds=max(0.0, script.context.pods.liveness_s - OBSERVE_S))
    _observe(script)


@scenario(Sign.REPLACED_IN_PARTITION, Sign.FAILOVER, among=Among.PODS)
def deleted_in_partition(script: ScenarioScript) -> None:
    """The leader is isolated and its pod is deleted. The replacement starts without reaching any peer."""
    old = _isolate_leader(script)
    script.sleep(script.rng.uniform(0, GAP), seconds=scenarios.PARTITION_SETUP_S)
    deletion = script.start(DELETE, old)
    # An isolated server may need its whole grace period to exit, which must not use up the time for observing.
    if script.rng.random() < 0.5 or not script.available(LOAD):
        script.converge()
    script.stop(deletion)
    _observe(script)
    script.sleep(seconds=script.context.settle_s)  # the wait ends when an isolated container runs, before it has booted


@scenario(Sign.ALL_PODS_REPLACED, among=Among.PODS)
def all_pods_deleted(script: ScenarioScript) -> None:
    """All members' pods are deleted at once, so the cluster must form again from its volumes, at new addresses."""
    if DELETE_POD not in script.context.fault_types:  # in the user's own namespace, it is only a supporting type
        raise Impossible(DELETE)
    script.hit(DELETE, "all", 0)


def opening(context: Context, possible: Collection[Scenario]) -> list[Scenario]:
    """Returns the `possible` scenarios that a run on Kubernetes begins with. A default run has only these.

    The deletions come first, while pod 0 is probably still the leader, because startup scripts often treat it
    specially.
    """
    ordered = [
        replaced_leader_pod,
        deleted_leader_pod,
        isolated_leader_pod,
        deleted_in_partition,
        scenarios.primary_loses_coordinators,
        all_pods_deleted,
        scenarios.primary_loses_replicas,
        scenarios.only_ineligible_left,
    ]
    if not context.primary:  # a primary's rounds take too long for more
        ordered += [scenarios.uncommitted_tail, scenarios.random_faults]
    return [each for each in ordered if each in possible]


def _isolate_leader(script: ScenarioScript) -> str:
    """Partitions the leader from the other members and the coordinators, and returns a reference to that server."""
    assert script.context.pods is not None
    leader, primary = "leader", script.context.primary
    if primary and primary.coordinators:
        # This partition comes first. Replicas that lose a working primary may be stale, so no failover would be due.
        leader = script.start(SILENT_PARTITION, leader, FROM_STORE)
    leader = script.start(SILENT_PARTITION, leader, FROM_PEERS)
    for host in script.context.pods.operators:
        script.start(SILENT_PARTITION, f"{leader}, {name_of(host)}", "link")
    return leader


def _observe(script: ScenarioScript) -> None:
    """Waits for the failover and for pods that are starting, and gives clients `OBSERVE_S` to write to every pod.

    A schedule can only wait before a fault starts or stops. In a run without `load`, the wait therefore comes last.
    """
    script.converge()
    script.maybe(LOAD, "all", writers=1, writes=30)
    script.sleep(seconds=OBSERVE_S)
