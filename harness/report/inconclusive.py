"""Says why a run is inconclusive and what to do about it, for each code of `checker.model.results.Reason`."""

from __future__ import annotations

from typing import NamedTuple

from onethrone.checker.model.wording import describe_cluster
from onethrone.checker.verdict import Verdict
from onethrone.harness.report.formatting import visible
from onethrone.harness.report.wording import wordings_of

_QUIETER = "Use a less busy machine, or fewer servers."
_LONGER = "Run the test for longer."
_PATTERNS = "Check that the system's log patterns match what the servers log."
_CONNECTION = "Check the connection to the hosts, then repeat the run."
_WORKLOAD = "Check that clients can reach the servers. The report lists their errors under Clients."

EXPLANATIONS = {
    "no-leader-ever": (
        "No server ever became {leader}.",
        "Read the server logs. If a server did become leader, fix the log patterns.",
    ),
    "no-fault": ("No fault took effect.", "Enable faults, and run for long enough to inject at least one."),
    "fault-untested": (
        "A fault type that you asked for never took effect.",
        "If the time ran out, raise --time-limit. Otherwise see Faults in the report, or leave out that fault type.",
    ),
    "starved": ("The hosts were short of CPU time.", _QUIETER),
    "spinning": (
        "The servers used up the CPU themselves.",
        "Look for a busy loop. To get a verdict, give each server its own core.",
    ),
    "clock-error": ("The timestamps from the hosts were too imprecise.", _QUIETER),
    "slow-boot": (
        "A server took too long to start.",
        "Read its log, because it may have hung. If it was only slow, use a less busy machine, or fewer servers.",
    ),
    "old-history": (
        "This history was recorded before Onethrone could check outages during gray failures.",
        "Run the same schedule again.",
    ),
    "cut-off": ("The history is incomplete.", "Wait for the run to finish. If the run was killed, repeat it."),
    "ended-early": ("The run ended early.", "Fix whatever stopped the run, then repeat it."),
    "stopped-early": (
        "The run stopped early for a failure that the final check did not count.",
        "Repeat the run, because it skipped its remaining faults.",
    ),
    "out-of-time": (
        "The run skipped its remaining faults, because its campaign was about to end.",
        "Resume the campaign, or run it for longer.",
    ),
    "harness-failed": ("Onethrone failed before the run was over.", "Fix the error, then repeat the run."),
    "events-missing": ("Some events from the servers are missing.", _CONNECTION),
    "disturbed": ("Onethrone's clock fault interfered with a server's timers.", "Leave out the clock fault."),
    "script-crashed": (
        "The script that injects a fault crashed, so that fault was not tested.",
        "If the command is from your own system file, fix it. Otherwise please report it, and attach the history.",
    ),
    "own-error": (
        "One of Onethrone's own processes failed on a host.",
        "This is not a problem in your system. Please report it, and attach controller.log from the run's folder.",
    ),
    "out-of-space": (
        "A host ran out of disk space, inodes or quota.",
        "Free up space on that host, then repeat the run.",
    ),
    "fault-missed": (
        "A fault did not reach all processes of its target.",
        "Repeat the run. If you attach to a server that starts daemons, name its systemd unit or its container.",
    ),
    "network-outage": (
        "The network between the hosts failed, and no fault caused that.",
        "Check the network, then repeat the run.",
    ),
    "hindered": (
        "A server was unreachable, or its output could not be parsed.",
        "Check the network and the system's log patterns.",
    ),
    "service-faulted": (
        "A fault hit a service that the servers depend on.",
        "Run the schedule again without that fault.",
    ),
    "unwitnessed": (
        "A server lost state that it had logged, but may not have synced yet.",
        "Repeat the run with more kill faults.",
    ),
    "no-change": ("No membership change took effect.", "See the errors under Faults in the report."),
    "service-exited": ("A service exited unexpectedly.", "Read its log under services/ in the run's folder."),
    "never-stayed-up": ("Services that use {cluster} kept exiting.", "Read their logs in the run's folder."),
    "nothing-checked": ("No guarantee was checked.", "Declare the system's guarantees."),
    "no-failover": (
        "No failover of {cluster} was tested.",
        "See Faults in the report to find out why no fault took down the leader.",
    ),
    "no-failover-deadline": (
        "No failover deadline is set for {cluster}.",
        "Set one with --failover-deadline. A longer run will not help.",
    ),
    "crashed": ("A server crashed, and no fault explains it.", "Read the end of its log: the crash may be a bug."),
    "killed": (
        "Something outside the test killed a server.",
        "Look for the kernel's OOM killer in the host's `dmesg`, then repeat the run.",
    ),
    "change-undecided": (
        "A membership change was still pending at the end of the run.",
        "See its outcome under Members in the report, and read the logs of the servers that have not applied it.",
    ),
    "change-contradicted": (
        "The servers' member lists do not match the membership changes.",
        "Check the system's membership commands. If they are correct, the system lost a change or made one on its own.",
    ),
    "never-joined": ("A new server never joined.", "Read its log."),
    "uncertain": ("A fault could not be verified.", "See its error under Faults in the report, then repeat the run."),
    "contradicted": ("Other evidence contradicts a server's log.", _PATTERNS),
    "epoch-inferred": (
        "A {leader} did not report its {epoch}.",
        "Capture the epoch in the `leads` pattern, or poll a status that includes it.",
    ),
    "not-reported": ("The system did not report the data needed to check a guarantee.", _PATTERNS),
    "cluster-unavailable": (
        "The cluster did not fail over or recover in time, so nothing that uses it can pass.",
        "Test the cluster by itself, and fix its failover first.",
    ),
    "no-recovery": ("The run did not show that the cluster recovers.", _LONGER),
    "not-tested": ("The run did not test every guarantee.", _LONGER),
    "cause-unknown": (
        "It is unknown who lost some writes.",
        "Add lost-write:unknown to --fail-on or to --accept.",
    ),
    "fail-on-untested": (
        "--fail-on names something that the run did not test.",
        "Give the run the clients, faults or settings that it needs to test that code, or remove it from --fail-on.",
    ),
    "evidence-pending": ("A {leader} did not have time to report its quorum.", _LONGER),
    "no-writes": ("No write was acknowledged.", _WORKLOAD),
    "no-appends": (
        "Appends did not work, so the lists were not fully tested.",
        "Read the clients' errors in the report: the cause may be in the system or in its client.",
    ),
    "few-tries": (
        "No write succeeded for a long time, but clients rarely tried to write.",
        "Increase the write rate.",
    ),
    "no-final-read": (
        "The final read is missing.",
        f"{_WORKLOAD} If a member stores no data, list it under `witnesses` in the system file.",
    ),
    "catching-up": ("A member may still have been catching up.", "Give it more time with [time] collect_s."),
    "repeated-values": (
        "A final read returned some values twice.",
        "If your read_all can return a value twice, remove the duplicates there. "
        "To prove that a write was applied twice, enforce the linearizable guarantee.",
    ),
    "values-lost": ("Reads missed writes that were lost.", "See the result of the durability guarantee."),
    "data-fault": (
        "A fault modified a server's data, which may explain what went wrong.",
        "No protocol can survive this. To get a verdict, let that server catch up before the next fault.",
    ),
    "unconfirmed": (
        "A timing-dependent guarantee was violated, but the timeouts were shortened.",
        "The violation counts only if it also happens with your normal timeouts.",
    ),
    "guarantee-failed": ("A custom guarantee raised an exception.", "Fix it, then run `onethrone check`."),
    "guarantee-not-loaded": ("A custom guarantee was not checked.", "Pass it to `onethrone check` with --guarantee."),
    "clients-locked-out": (
        "Onethrone's clients could not use the cluster.",
        "Give them a port without TLS and a login, or add --workload none to test failovers without writes.",
    ),
    "workload-failed": ("None of your workload's operations succeeded.", _WORKLOAD),
}
"""The title and the advice for each reason code."""


class ReasonGroup(NamedTuple):
    """The messages of all inconclusive reasons that share one code, with the code's title and advice."""

    title: str
    messages: list[str]
    advice: str


def group_reasons(verdict: Verdict) -> list[ReasonGroup]:
    """Returns the reasons why the run is inconclusive, grouped by code. Returns [] for other verdicts."""
    if verdict.valid != "unknown":
        return []
    reason_groups: dict[str, ReasonGroup] = {}
    explanations = dict(EXPLANATIONS)
    for wording in wordings_of(verdict):
        explanations.update(wording.explanations)
    for reason in verdict.inconclusive:
        title, advice = explanations.get(reason.code, ("The run tested too little to pass.", ""))
        # Not `str.format`, because a plug-in's title may have other braces.
        title = title.replace("{leader}", verdict.words.leader).replace("{epoch}", verdict.words.epoch)
        title = title.replace("{cluster}", visible(describe_cluster(verdict.cluster_under_test)))
        group = reason_groups.setdefault(reason.code, ReasonGroup(title, [], advice))
        group.messages.append(visible(reason.message))
    return list(reason_groups.values())
