"""What the conclusion of a run says about Kubernetes."""

from __future__ import annotations

from collections.abc import Iterator

from onethrone.checker.verdict import Verdict
from onethrone.harness.report.wording import (
    ReleaseOption,
    TerminalRow,
    VerdictWording,
)
from onethrone.harness.results.timeline.timeline import Timeline
from onethrone.plugins.kubernetes.checker.verdict_part import pod_summary_of
from onethrone.plugins.kubernetes.nemesis.pod_scenarios import POD_SCENARIOS

_EXPLANATIONS = {
    "pod-down": ("A pod did not come back.", "Read its log, and see what the kubelet reported on the timeline."),
    "probe-loop": (
        "A probe kept killing a pod after all faults were healed.",
        "If the server only needs longer to start, add a startup probe, or raise the probe's failureThreshold.",
    ),
    "voters-changed": (
        "The cluster changed its own voters, so its quorum was unknown.",
        "Turn off whatever removes members, such as Autopilot's cleanup_dead_servers or a preStop hook.",
    ),
    "maybe-probe": (
        "A server exited, and it is unknown whether a probe killed it.",
        "Read the end of its log. With permission to get nodes/proxy, Onethrone can also count the probe's failures.",
    ),
}


class PodWording(VerdictWording):
    """Adds the row "Kubernetes", and advice on pods and probes."""

    explanations = _EXPLANATIONS

    def rows(self, verdict: Verdict) -> list[TerminalRow]:
        """Returns what Kubernetes did to the pods."""
        return [TerminalRow("Kubernetes", pod_summary_of(verdict))]

    def untested(self, verdict: Verdict) -> list[tuple[int, str]]:
        """Names the scenarios for pods that the run did not cover."""
        return [(25, phrase) for phrase in _untested_pod_scenarios(verdict.missed_scenarios)]

    def release_option(self, timeline: Timeline, usual: ReleaseOption | None) -> None:
        """Rules out other releases, because the user's images decide what runs."""


def _untested_pod_scenarios(scenarios: list[str]) -> Iterator[str]:
    """Yields a phrase that names the Kubernetes scenarios among these untested ones, if there are any."""
    if missed := [name for name in scenarios if name in POD_SCENARIOS]:
        yield f"{', '.join(missed)} (did not run, or missed the target)"
