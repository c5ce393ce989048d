"""What the verdict says about the pods."""

from __future__ import annotations

import msgspec

from onethrone.checker.checks import VerdictPart
from onethrone.checker.verdict import Verdict


class PodVerdict(VerdictPart):
    """The key `kubernetes` of `results.json`."""

    kubernetes: list[str] = msgspec.field(default_factory=list)
    """What Kubernetes did to the pods, in a few clauses."""

    def caveat(self) -> str:
        """Says what happened to the pods."""
        return f"The cluster ran on Kubernetes: {'; '.join(self.kubernetes)}."


def pod_summary_of(verdict: Verdict) -> list[str]:
    """Returns clauses on what Kubernetes did to the pods. The list is empty unless the run was on Kubernetes."""
    part = verdict.parts.get(PodVerdict)
    return part.kubernetes if part else []
