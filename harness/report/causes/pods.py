"""Explains what Kubernetes contributed to a finding: a probe that killed a server, or a pod that lost its data."""

from __future__ import annotations

from onethrone.checker.history import Op
from onethrone.checker.kubelet_op import TEMPORARY_VOLUMES
from onethrone.checker.results import ViolationRecord
from onethrone.harness.report.causes.lines import Diagnosis, ExplanationLine, Scope, in_quotes
from onethrone.harness.report.causes.record import Group
from onethrone.nemesis.formatting import join_names

_OF_ONE_SERVER = ("crash", "cannot-start", "not-following", "not-caught-up", "did-not-rejoin")
"""The codes of findings that only the loss of that server's own data can explain."""
_NEED_DATA = ("durability", "linearizable", "linearizable-reads", "leader-history", "epochs", "votes", "availability")
"""The guarantees that the loss of any server's data can break."""
_APPLICATION_LOSS = "application-write-lost-by-cluster"
_NEED_PEERS = ("cannot-start", "no-leader", "not-following", "pod-stuck")
"""The codes of findings that a pod without a DNS name can explain."""
_DELETION_NS = 3 * 10**9
"""How far apart a fault and the pod's report of its deletion may be."""


def probe_kill(group: Group, violation: ViolationRecord, proof: list[Op]) -> Diagnosis:
    """Explains a running server that a probe killed, and quotes the probe's last failure."""
    host = violation.servers[0]
    ops = [op for op in group.record.timeline.kubelet if op.value.host == host]
    cited = [op for op in ops if op.index in violation.ops]
    kill = next(op for op in cited if op.value.event != "probe-failed")
    probe = kill.value.probe
    lines = [
        _line(op, f"{host} fails its {probe.name} probe: {in_quotes(op.value.message)}") for op in cited if op != kill
    ]
    killing = _line(kill, f"the kubelet kills {host} for failing its {probe.describe()}")
    lines.append(killing._replace(inferred=kill.value.event != "killing"))
    lines += [_line(op, op.value.describe()) for op in ops if op.value.event == "started" and op.time > kill.time][:1]
    since = kill.time - round((probe.threshold * probe.period_s + kill.value.grace_s) * 1e9)
    why = f"{host}'s server was running, but failed its {probe.name} probe, so the kubelet killed it"
    if violation.code != "probe-kill":
        why += " again and again, even after all faults had ended"
    return Diagnosis(why, lines, (max(0, since), kill.time), scope=Scope([host], since, kill.time))


def stuck(group: Group, violation: ViolationRecord, proof: list[Op]) -> Diagnosis:
    """Explains a pod that did not come back, and quotes the last probe that any pod failed meanwhile."""
    since = proof[0].time
    ops = [op for op in group.record.timeline.kubelet if since <= op.time <= violation.time]
    cited = [op for op in ops if op.index in violation.ops]
    failures = [op for op in ops if op.value.event == "probe-failed"]
    lines = [_line(op, op.value.describe()) for op in (*cited, *failures[-1:])]
    scope = Scope(violation.servers, since - _DELETION_NS, since + _DELETION_NS)
    return Diagnosis(violation.message, lines, (since, violation.time), scope=scope)


def with_pod_events(cause: Diagnosis, group: Group, violation: ViolationRecord) -> Diagnosis:
    """Adds the kills by probes during a finding to its diagnosis, and the pods that had come back without data."""
    ops = [op for op in group.record.timeline.kubelet if op.time <= max(violation.time, cause.moment[1])]
    if not ops or violation.code == "probe-kill":
        return cause
    since = cause.scope.since if cause.scope else cause.moment[0]
    kills = [_line(op, op.value.describe()) for op in ops if op.value.event == "killing" and op.time >= since]
    kills = [line for line in kills if line not in cause.lines]
    emptied = {op.value.host: op for op in ops if _is_emptied(op) and _may_explain(op, violation)}
    if not emptied:
        hint = _dns_hint(ops, violation) or _mount_hint(ops, violation)
        return cause._replace(why=f"{cause.why}. {hint}" if hint else cause.why, lines=[*cause.lines, *kills])
    lines = [_line(op, f"{host} gets a new pod, {_describe_volumes(op)}") for host, op in emptied.items()]
    why = (
        f"{cause.why}. Earlier, {join_names(sorted(emptied))} had come back in a new pod without a persistent volume, "
        "and so without any data. Keep the data on a PersistentVolumeClaim"
    )
    return cause._replace(why=why, lines=[*lines[-2:], *cause.lines, *kills])


def _dns_hint(ops: list[Op], violation: ViolationRecord) -> str | None:
    """Returns advice if new pods had not become ready, and therefore had no DNS names. Otherwise returns None."""
    latest = {op.value.host: op.value for op in ops if op.value.event in ("replaced", "ready")}
    nameless = sorted(host for host, value in latest.items() if value.dns_needs_ready)
    if not nameless or violation.code not in _NEED_PEERS:
        return None
    return (
        f"{join_names(nameless)} had no DNS name, because the headless Service lists only ready pods. "
        "If the members find each other by name, set publishNotReadyAddresses: true"
    )


def _mount_hint(ops: list[Op], violation: ViolationRecord) -> str | None:
    """Returns advice if a volume at the wrong path could explain a failure. Otherwise returns None."""
    new = [op.value for op in ops if op.value.event == "replaced" and _may_explain(op, violation)]
    if not new or violation.level != "failure" or "killed_by_probe" in violation.numbers:
        return None
    kept = sorted({path for one in new for path, kind in one.volumes.items() if kind not in TEMPORARY_VOLUMES})
    return (
        f"Earlier, {join_names(sorted({one.host for one in new}))} had come back in a new pod, which kept only "
        f"{join_names(kept)}. Check that the server stores its data there, and does not rely on a pod's IP address"
    )


def _is_emptied(op: Op) -> bool:
    """Returns True if the op is about a new pod, none of whose volumes has outlived the old pod."""
    return op.value.event == "replaced" and TEMPORARY_VOLUMES.issuperset(op.value.volumes.values())


def _may_explain(op: Op, violation: ViolationRecord) -> bool:
    """Returns True if the loss of this pod's data can lead to a finding of this type."""
    if violation.code in _OF_ONE_SERVER:
        return op.value.host in violation.servers
    return violation.guarantee in _NEED_DATA or violation.code in ("two-leaders", "epoch-reused", _APPLICATION_LOSS)


def _describe_volumes(op: Op) -> str:
    """Returns a phrase such as "with nothing in /data (emptyDir)"."""
    mounts = [f"{path} ({volume_type})" for path, volume_type in op.value.volumes.items()]
    return f"with nothing in {join_names(mounts)}" if mounts else "which has no volume for its data"


def _line(op: Op, text: str) -> ExplanationLine:
    """Returns a line of an explanation for a `kubelet` op."""
    return ExplanationLine(op.time, text, op.index, op.value.host)
