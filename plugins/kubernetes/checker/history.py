"""Lists what this plug-in adds to a history (`checker.model.extensions`)."""

from __future__ import annotations

from onethrone.checker.facts.sources import FactSource, UncertaintySource
from onethrone.checker.live.recovery_conditions import (
    RecoveryRule,
)
from onethrone.checker.model.extensions import HistoryExtension, RunKeys
from onethrone.checker.model.op_types import OpType
from onethrone.plugins.kubernetes.checker import kubelet, pod_restarts, voter_counts, watch
from onethrone.plugins.kubernetes.checker.kubelet_op import KubeletOp, VotersOp, check_host
from onethrone.plugins.kubernetes.checker.run_part import KubernetesRunPart

EXTENSIONS: tuple[HistoryExtension, ...] = (
    RunKeys(KubernetesRunPart),
    OpType("kubelet", KubeletOp, check=check_host),
    OpType("voters", VotersOp),
    FactSource(kubelet.facts, rank=150),
    FactSource(kubelet.supervisor_facts, rank=160),
    UncertaintySource(kubelet.uncertainties),
    UncertaintySource(voter_counts.uncertainties),
    *pod_restarts.RULES,
    RecoveryRule(watch.recovery_condition),
)
