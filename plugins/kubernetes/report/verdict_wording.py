"""What the conclusion of a run says about Kubernetes."""

from __future__ import annotations

from collections.abc import Iterator

from onethrone.checker.verdict import Verdict
from onethrone.harness.report.wording import TerminalRow, VerdictWording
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


def wording(verdict: Verdict) -> VerdictWording:
    """Adds the row "Kubernetes", and advice on pods and probes."""
    return VerdictWording(
        explanations=_EXPLANATIONS,
        rows=[TerminalRow("Kubernetes", pod_summary_of(verdict))],
        untested=[(25, phrase) for phrase in _untested_pod_scenarios(verdict.missed_scenarios)],
        release_option=lambda timeline, usual: None,  # the user's images decide what runs
    )


def _untested_pod_scenarios(scenarios: list[str]) -> Iterator[str]:
    """Yields a phrase that names the Kubernetes scenarios among these untested ones, if there are any."""
    if missed := [name for name in scenarios if name in POD_SCENARIOS]:
        yield f"{', '.join(missed)} (did not run, or missed the target)"
