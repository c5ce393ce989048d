"""Extends the guarantee `no-crash` to servers that the kubelet runs.

An exit that a probe or the deletion of the pod caused is not a crash (`plugins.kubernetes.checker.kubelet`). A system
that is only known by a label or a Lease may exit during any fault, and soon after it.
"""

from __future__ import annotations

from onethrone.checker.facts.intervals import FOREVER, Intervals
from onethrone.checker.facts.table import Table
from onethrone.checker.guarantees import no_crash
from onethrone.checker.guarantees.no_crash import Exit, ExitRules
from onethrone.checker.history import Op
from onethrone.checker.model.schema import Stopped
from onethrone.checker.violations.findings import Findings
from onethrone.plugins.kubernetes.checker import kubelet, marked_leaders, pod_restarts, stuck_pods


class PodExits(ExitRules):
    """Takes the exits of containers, and their causes, from the kubelet's reports."""

    counted = no_crash.COUNTED | {"kubernetes": "exits caused by Kubernetes"}
    unclear = no_crash.UNCLEAR | {
        "oom": ("killed", "because it ran out of memory (OOMKilled); check the container's memory limit"),
        "maybe-sidecar": ("killed", "and another container in its pod may have told it to shut down"),
        "maybe-probe": ("maybe-probe", "and Kubernetes did not report whether a probe had killed it"),
    }
    restarts_promptly = False  # the kubelet backs off

    def exits(self, table: Table, host: str) -> list[Exit]:
        """Returns the exits of a pod's container, and those of a server that was restarted inside it, in order."""
        ending, reports = table.when("stopping", "restarting", of=host).may, no_crash.exit_reports(table, host)
        repeated = {same[0].index for same in reports if ending.touches(same[0].earliest, same[-1].latest)}
        exits = [one for one in super().exits(table, host) if one.op.index not in repeated]
        previous_at = -FOREVER
        for container in kubelet.containers(table, host):
            if container.end:
                exits.append(Exit(container.as_stopped(), _cause_in_pod(table, container, previous_at, self)))
                previous_at = container.end.latest
        return sorted(exits, key=lambda one: one.op.time)

    def may_exit(self, table: Table, stopped: Stopped) -> Intervals:
        """Returns when a server that is only known by a label or a Lease may exit on purpose."""
        return marked_leaders.may_exit(table, stopped)

    def proof_of_crash_loop(self, table: Table, failed: list[Op], healed_at: int) -> Op | None:
        """Returns the best-documented exit of a container that still kept exiting at the end of the run."""
        host, since = str(failed[0].process), table.stopping_at - table.run.boot_ns
        is_backing_off = table.when("restarting", of=host).may.overlapping(since, FOREVER)
        # A server that has not yet installed its handler for SIGTERM may exit with an error when a probe kills it.
        may_be_probe = any(op.value.probe and op.time > healed_at for op in kubelet.ops_of(table, host, "exited")[-1:])
        is_looping = is_backing_off and len(failed) > 1 and healed_at < FOREVER and kubelet.keeps_exiting(table, host)
        if may_be_probe or not is_looping:
            return None
        # In a fast crash loop, the kubelet removes some containers before we can read their status or their log.
        return max(failed, key=lambda op: (bool(op.value.last_lines), op.value.code is not None))

    def add_findings(self, table: Table, findings: Findings) -> None:
        """Adds the probes that killed a server, and the pods that their manifests kept from coming back."""
        pod_restarts.check_probes(table, findings)
        pod_restarts.check_probe_loops(table, findings, no_crash.CANNOT_START)
        stuck_pods.check(table, findings)


def _cause_in_pod(table: Table, container: kubelet.ContainerRun, previous_at: int, rules: ExitRules) -> str:
    """Classifies the exit of a container. `previous_at` is when the pod's previous container ended."""
    op, ended_by = container.as_stopped(), kubelet.ended_by(table, container)
    if ended_by == "fault":
        return "ours"
    if ended_by in ("probe", "deletion"):
        return "kubernetes"
    if container.end and container.end.value.reason == "OOMKilled":
        return "oom"
    if any(fault.value.process and container.host in fault.value.hosts for fault in table.faults_at(op.latest)):
        return "explained"  # a container ends if the program that the fault has hit is its main one
    started_at = max(previous_at, container.since - kubelet.NOTICE_NS)
    is_rejoining = previous_at > -FOREVER and op.time <= no_crash.rejoined_at(table, container.host, started_at)
    cause = no_crash.cause_of(table, op, previous_at, is_rejoining, rules)
    has_sidecars = container.end is not None and container.end.value.has_sidecars
    if cause == "crash" and ended_by == "itself" and op.value.is_graceful and has_sidecars:
        return "maybe-sidecar"
    return "maybe-probe" if ended_by == "maybe-probe" and cause in ("crash", "killed") else cause
