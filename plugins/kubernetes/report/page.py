"""Adds the states of the pods to a run's report."""

from __future__ import annotations

from dataclasses import replace

from onethrone.harness.report.extension import PageExtension, ReportedRun, TimelineLayer
from onethrone.harness.report.page_labels import PageLabels
from onethrone.plugins.kubernetes.report.chart import pod_data, pod_notes
from onethrone.plugins.kubernetes.report.tracker import kubelet_ops

_LEGEND = {
    "check-passes": "pod ready",
    "check-fails": "pod not ready",
    "check-unhealthy": "kubelet stops the container",
    "check-starting": "container not running",
}


class PodsPage(PageExtension):
    """Shows what the kubelet did."""

    def layer(self, run: ReportedRun) -> TimelineLayer:
        """Returns a strip below each pod's lane, and marks for kills and exits."""
        return TimelineLayer(strips=pod_data(run.timeline), marks=pod_notes(run.timeline))

    def relabel(self, run: ReportedRun, labels: PageLabels) -> PageLabels:
        """Says that the strips and the marks are about pods."""
        if not kubelet_ops(run.timeline):
            return labels
        return replace(labels, place="on Kubernetes", notes_title="Probe kills, exits and notes", strip_legend=_LEGEND)
