"""Runs the injectors and helper processes of a run on Kubernetes, and watches what happens to its pods."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from onethrone.checker.model.schema import RunOp
from onethrone.errors import HostError
from onethrone.harness.hosts.host_clock import TimeUnknown
from onethrone.harness.hosts.injector_client import Line
from onethrone.harness.plan.schema import Plan
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.plugins.attach.deployment import LOG_STREAMER, POLLER, AttachedDeployment
from onethrone.plugins.attach.system import AttachedSystem
from onethrone.plugins.kubernetes.cluster import pods, start_rules
from onethrone.plugins.kubernetes.cluster.kubectl import KubectlFailed, Object
from onethrone.plugins.kubernetes.cluster.kubelet import KubeletLog, ObservedTime
from onethrone.plugins.kubernetes.plan.schema import kubernetes_of
from onethrone.plugins.kubernetes.runs.active_faults import ActiveFaults
from onethrone.plugins.kubernetes.runs.connection import ConnectedPods
from onethrone.plugins.kubernetes.runs.leader_watch import LeaderWatch
from onethrone.plugins.kubernetes.runs.replacements import Replacements
from onethrone.plugins.kubernetes.systems.logged_voters import voter_count


class PodDeployment(AttachedDeployment):
    """An `AttachedDeployment` whose servers run in pods, which Kubernetes may replace at any time."""

    cleanup_advice = "If the pod outlives this run and does not recover, replace it with `kubectl delete pod`"

    def __init__(
        self,
        plan: Plan,
        cluster: ConnectedPods,
        system: AttachedSystem,
        directory: str,
        run: RunOp,
        monitor: ClusterMonitor,
    ) -> None:
        super().__init__(plan, cluster, system, directory, run, monitor)
        self._attached_hosts = cluster.pods.attached
        self._plan = plan
        self._has_one_quorum = run.replication is None and run.groups is None
        self._pods = cluster.pods
        self._active_faults = ActiveFaults(cluster.pods, self.injectors)
        self.faults.send_to_injectors = self._active_faults.send_all
        self._replacements = Replacements(
            cluster,
            self.injectors,
            self._active_faults,
            lambda host: self._attach_to([host], plan.time.request_s),
            self.intake.fail,
        )
        self._pod_listeners: list[Callable[[str, Object], None]] = []
        """Each is called with a host and one of its pods, whenever that pod changes."""
        self._watchers = contextlib.ExitStack()
        self._kubelet_logs: dict[str, KubeletLog] = {}

    def start_servers(self, deadline_s: float) -> None:
        """Attaches to the pods, starts our own services except for applications, and starts to watch Kubernetes."""
        self.installation.unstarted.update(set(self.cluster.services).difference(self._attached_hosts))
        self._open_kubelet_logs()
        super().start_servers(deadline_s)
        self.start(sorted(self.installation.unstarted.difference(self.late_services)), deadline_s)
        self._observe(self._watchers)

    def _open_kubelet_logs(self) -> None:
        """Prepares to record the `kubelet` ops of each pod under test. Raises KubectlFailed."""
        kubectl = self._pods.kubectl
        objects = kubectl.get("statefulsets,services")["items"]
        for pod in kubectl.get("pods")["items"]:
            host = self._pods.host_of(pod["metadata"]["uid"])
            if host in self._attached_hosts:
                container, fail = self._pods.current[host].container, partial(self.intake.fail, host)
                rules = start_rules.rules_of(pod, objects)
                self._kubelet_logs[host] = KubeletLog(host, pod, container, rules, kubectl, self.monitor, fail)
        self._pod_listeners.append(lambda host, pod: self._kubelet_logs[host].on_pod(pod))

    def _observe(self, stack: contextlib.ExitStack) -> None:
        """Starts everything that watches Kubernetes. It all ends when `stack` is closed."""
        stack.enter_context(self._pods.kubectl.watching("pods", self._on_pod_change, self._fail))
        stack.enter_context(self._replacements)
        for host in self._kubelet_logs:
            self._read_node_clock(host, self.injectors[host].clock.first or 0)
        stack.enter_context(self._pods.kubectl.watching("events", self._on_kubernetes_event, self._fail))
        for log in self._kubelet_logs.values():
            stack.callback(log.close)  # before the watches end, because it waits for them
        if kubernetes_of(self._plan).marks_leader:
            detect_s = self._attached.profile().timing.detect_s
            watch = LeaderWatch(self._plan, self._pods, detect_s, self.monitor, self.intake)
            stack.enter_context(watch.running(self._fail))

    def _on_pod_change(self, change: str, pod: Object) -> None:
        """Handles a change to any pod in the namespace under test."""
        self._replacements.on_change(change, pod)
        host = self._pods.host_of(pod["metadata"]["uid"])
        if host in self._attached_hosts:
            for listener in self._pod_listeners:
                listener(host, pod)
        elif host is not None and not pods.is_live(pod):
            self.intake.fail(host, "something deleted the pod that Onethrone had created for this host")

    def _on_kubernetes_event(self, change: str, event: Object) -> None:
        """Handles an Event about any object in the namespace under test."""
        host = self._pods.host_of(event["involvedObject"].get("uid", ""))
        if host in self._kubelet_logs:
            self._kubelet_logs[host].on_event(event)

    def _read_node_clock(self, host: str, host_ns: int) -> ObservedTime:
        """Converts a time on a host's monotonic clock, and tells the host's `KubeletLog` how to read its wall clock."""
        injector = self.injectors[host]
        try:
            moment = ObservedTime(*injector.clock.to_controller_time(host_ns))
        except TimeUnknown:
            return ObservedTime(time.monotonic_ns())
        if (wall_ns := injector.wall_clock.at(host_ns)) is not None:
            self._kubelet_logs[host].wall_offset_ns = wall_ns - moment.ns
        return moment

    def _fail(self, problem: str) -> None:
        """Makes the run incomplete, because of a problem that does not belong to any host."""
        self.intake.fail("Kubernetes", problem)

    def stop_servers(self, deadline_s: float) -> None:
        """Stops watching Kubernetes, and leaves every pod running."""
        self._check_for_new_members()
        self._watchers.close()
        super().stop_servers(deadline_s)

    def _check_for_new_members(self) -> None:
        """Makes the run incomplete if the cluster has gained a member, which we neither observed nor partitioned."""
        try:
            members = pods.members(self._pods.kubectl, kubernetes_of(self._plan))
        except KubectlFailed as error:
            self._fail(str(error))
            return
        for pod in members.values():
            if pod.addresses and self._pods.host_of(pod.uid) is None:
                self._fail(f"the member {pod.name} was added during the run, so Onethrone could not observe it")

    def clean_up(self) -> None:
        """Stops watching Kubernetes, and then cleans up as usual."""
        self._watchers.close()
        super().clean_up()

    def report_leftovers(self, failed: Mapping[str, str]) -> None:
        """Says nothing, because the folders are in our own pods, which are about to be deleted."""

    def run_heal_command(self, host: str) -> dict[str, Any]:
        """Heals from our privileged pod, because no login works once that pod has been killed. Raises HostError."""
        if problem := self._pods.heal(host):
            raise HostError(host, problem)
        self.monitor.announce(f"{host}: lost contact with the fault injector, but all of its faults were undone")
        return {}

    def on_lines(self, host: str, stream: str, lines: list[Line]) -> None:
        """Handles log lines as usual, and records each change that the cluster makes to its own voters."""
        led_before = self.monitor.leader() == host
        super().on_lines(host, stream, lines)
        if not (self._has_one_quorum and host in self.intake.sids):
            return
        is_leader = led_before or self.monitor.leader() == host
        for line in lines:
            if isinstance(line, str) and (count := voter_count(line, is_leader=is_leader)) is not None:
                self.monitor.report("controller", "voters", {"count": count}, controller_ns=time.monotonic_ns())
                self.monitor.log(f"{host} reports that the number of voters is now {count}")

    def on_event(self, host: str, event: dict[str, Any]) -> None:
        """Handles the injector events that are specific to pods, and passes the others on."""
        if event["event"] == "lost":  # otherwise each step of the cleanup would retry `kubectl exec` for a minute
            self.cluster.remotes[host].why_gone = "Onethrone can no longer enter this pod from its privileged pod"
        log = self._kubelet_logs.get(host)
        if log and event["event"] == "container-started":
            log.on_start(self._read_node_clock(host, event["host_time"]))
        elif log and event["event"] == "stopped" and event.get("server") not in (LOG_STREAMER, POLLER):
            log.on_stop(self._read_node_clock(host, event["host_time"]), event["asked"])
            if host not in self.intake.sids:
                return  # otherwise the coordinator would count as a service that has exited for good
        if event["event"] == "sandbox-changed":
            self.intake.fail(host, "the kubelet gave the pod a new network, in which network faults have no effect")
        elif event["event"] == "line-failed" and host in self._active_faults.vacant:
            return  # the network device has vanished with the pod
        elif event["event"] != "container-started":
            super().on_event(host, event)
        elif kubernetes_of(self._plan).marks_leader and host in self.intake.sids:  # no log parser reports the start
            self.monitor.report(host, "started", {"sid": self.intake.sids[host]}, controller_ns=time.monotonic_ns())
