"""Puts the `[kubernetes]` table into the pytest file of a shrunk failure."""

from __future__ import annotations

import msgspec

from onethrone.harness.plan.schema import Plan
from onethrone.harness.reproduce.shrink_on_hosts.extension import (
    RegressionDraft,
    RegressionTests,
)
from onethrone.plugins.kubernetes.plan import copies as kubernetes_copies
from onethrone.plugins.kubernetes.plan.schema import kubernetes_of

_WARN_OF_MANIFEST_COPY = """\
    remedy = "To test your current manifests, set `plan` in this test's marker to your own plan."
    warnings.warn(f"This test installs saved copies of the manifests, in {HERE}. {remedy}", stacklevel=1)
"""


class KubernetesTests(RegressionTests):
    """Saves the manifests next to the test. Whoever runs it names their own context."""

    consent_option = "--onethrone-allow-context"
    consent_placeholder = "YOUR_CONTEXT"

    def consent(self, plan: Plan) -> str:
        """Returns the plan's context."""
        return kubernetes_of(plan).context

    def add_to(self, test: RegressionDraft, plan: Plan) -> None:
        """Adds the table, without the cluster and without any consent."""
        table = kubernetes_copies.with_copies(kubernetes_of(plan), test.folder)
        if table != kubernetes_of(plan):
            test.preparation += _WARN_OF_MANIFEST_COPY
        table = msgspec.structs.replace(table.without_cluster(), allow_writes=False)
        test.tables["kubernetes"] = msgspec.to_builtins(table)
