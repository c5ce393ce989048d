"""Marks a run as one on Kubernetes (`harness.runs.activity`)."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from onethrone.checker.model.schema import RunOp
from onethrone.extension import installed
from onethrone.harness import Message, Option, Text
from onethrone.harness.plan import keys
from onethrone.harness.runs.activity import Activity
from onethrone.plugins.kubernetes.plan.schema import kubernetes_of


class KubernetesActivity(Activity):
    """Tells the checker that the servers run in pods. `PodDeployment` records what happens to them."""

    def run_fields(self) -> Mapping[str, object]:
        """Returns the field `kubernetes`."""
        return {"kubernetes": True} if kubernetes_of(self.plan).enabled else {}

    def notices(self, run: RunOp, *, is_live: bool) -> Iterator[Text]:
        """Suggests --application for a cluster that is only known by its leader's label."""
        could_add = "applications" in installed() and "applications" not in keys.values_in(self.plan.parts)
        if could_add and kubernetes_of(self.plan).leader_label:
            option = Option("application", "http://SERVICE:PORT/PATH")
            yield Message("a label does not show whether the cluster serves requests; to check that, add ", option)
