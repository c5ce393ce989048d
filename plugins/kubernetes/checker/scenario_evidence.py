"""Checks for evidence that a scenario for pods hit its target situation (`checker.conclusions.scenarios`)."""

from __future__ import annotations

from onethrone.checker.analysis.occurrences import EvidenceCheck, Occurrence
from onethrone.checker.facts.intervals import FOREVER


def _replacements(occurrence: Occurrence) -> dict[str, int]:
    """Maps each member that a scenario took down, by deleting its pod, to when its new container started, in ns."""
    starts: dict[str, int] = {}
    for op in occurrence.during(occurrence.table.ops("kubelet")):
        if op.value.event != "started":
            continue
        for absence in occurrence.absences:
            if absence.how == "down" and absence.host == op.value.host and absence.fault.since < op.time:
                starts.setdefault(absence.host, op.time)
    return starts


def _leader_pod_replaced(occurrence: Occurrence) -> bool:
    """Returns True if the leader's pod was deleted, and its server started in a new pod."""
    return any(old.host in _replacements(occurrence) for old in occurrence.deposed)


def _replaced_in_partition(occurrence: Occurrence) -> bool:
    """Returns True if a server started in a new pod while it was isolated."""
    starts = _replacements(occurrence)
    return any(
        absence.how == "isolated" and absence.since < starts.get(absence.host, FOREVER) < absence.until
        for absence in occurrence.absences
    )


def _all_pods_replaced(occurrence: Occurrence) -> bool:
    """Returns True if every member's pod was deleted, and its server started in a new pod."""
    return _replacements(occurrence).keys() == occurrence.table.run.ensemble.keys()


EVIDENCE_CHECKS = {
    "leader-pod-replaced": EvidenceCheck(
        _leader_pod_replaced, "the deleted pod was not the leader, or its replacement did not start"
    ),
    "replaced-in-partition": EvidenceCheck(
        _replaced_in_partition, "the deleted pod's replacement did not start during the partition"
    ),
    "all-pods-replaced": EvidenceCheck(_all_pods_replaced, "not every member's pod was deleted and replaced"),
}
