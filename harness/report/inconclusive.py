"""Why a verdict is unknown, and what to do about it, for each code of `checker.results.Reason`."""

from __future__ import annotations

from typing import NamedTuple

from onethrone.checker.election_kinds import THROUGH_LEASE
from onethrone.checker.verdict import Verdict
from onethrone.harness.report.formatting import visible

_QUIETER = "Run it on a less busy machine, or with fewer servers."
_LONGER = "Run it for longer."
_PATTERNS = "Compare the system's patterns with the servers' logs."
_CONNECTION = "Check the connection to the hosts, and run it again."
_WORKLOAD = "Check that clients can reach the servers; their errors are under Clients."

EXPLANATIONS = {
    "no-leader-ever": ("No server ever became {leader}.", "Read the servers' logs. If one did lead, fix the patterns."),
    "faults-unknown": ("The faults are not known.", "Repeat the incident with `onethrone run --schedule`."),
    "epochs-recounted": ("The logs may be from two clusters.", "Import each cluster by itself, or use --since."),
    "no-fault": ("No fault took effect.", "Run it with faults, and for long enough to inject one."),
    "starved": ("The hosts were short of CPU time.", _QUIETER),
    "clock-error": ("The hosts' clocks could not be read precisely enough.", _QUIETER),
    "slow-boot": ("A server took too long to start.", f"Read its log. {_QUIETER}"),
    "old-history": ("This history is too old to judge an outage beside a gray fault.", "Run its schedule again."),
    "cut-off": ("The history ends before the run did.", "Wait for the run to end. If it was killed, run it again."),
    "ended-early": ("The run ended early.", "Remove what stopped it, and run it again."),
    "harness-failed": ("The harness failed before the run was over.", "Fix what this says, and run it again."),
    "events-missing": ("Some reports of the servers are missing.", _CONNECTION),
    "disturbed": ("Our skewed clock made a server wait for the wrong time.", "Leave out the kind clock."),
    "own-error": (
        "One of Onethrone's own processes failed on a host.",
        "This is not your system's fault. Please report it, with controller.log from the run's folder.",
    ),
    "hindered": ("A server could not be reached or understood.", "Check the network, and the system's patterns."),
    "service-faulted": ("A fault hit a service that servers use.", "Run the schedule again without that fault."),
    "unwitnessed": ("A server forgot something that it may only have logged.", "Run it again, with more kills."),
    "no-change": ("No change of members took effect.", "Look at the errors under Faults."),
    "service-exited": ("A service exited by itself.", "Read its log under services/ in the run's folder."),
    "never-stayed-up": ("Services that use {cluster} never stayed up.", "Read their logs in the run's folder."),
    "nothing-checked": ("No promise was judged.", "Declare which promises the system makes."),
    "no-failover": ("No failover of {cluster} was tested.", "Check under Faults why none took the leader away."),
    "no-failover-deadline": ("No failover of {cluster} was judged.", "A longer run will not change that."),
    "crashed": ("A server crashed without a fault.", "Read the end of its log: the crash may be a bug."),
    "killed": (
        "Something outside the test killed a server.",
        "Look for the kernel's OOM killer in the host's `dmesg`, and run it again.",
    ),
    "change-undecided": (
        "A change of members was still undecided at the end.",
        "Look at its outcome under Members, and read the logs of the servers that have not listed it.",
    ),
    "change-contradicted": (
        "The servers list other members than the changes should have left.",
        "Check the system's commands for members. If they are right, it lost a change or made one by itself.",
    ),
    "never-joined": ("A new server never joined.", "Read its log."),
    "uncertain": ("A fault could not be verified.", "Look at its error under Faults, and run it again."),
    "contradicted": ("A witness contradicts a server's log.", _PATTERNS),
    "epoch-inferred": (
        "A {leader} did not name its epoch.",
        "Capture the epoch in the pattern `leads`, or poll a status that shows it.",
    ),
    "not-reported": ("The system did not report what a promise needs.", _PATTERNS),
    "no-recovery": ("The run did not show that the cluster recovers.", _LONGER),
    "not-tested": ("The run did not test every promise.", _LONGER),
    "evidence-pending": ("A {leader} had no time to show its quorum.", _LONGER),
    "no-writes": ("No write was acknowledged.", _WORKLOAD),
    "few-tries": (
        "No write succeeded for a long time, but clients rarely tried.",
        "Run it with a higher rate of writes.",
    ),
    "no-final-read": ("The final read is missing.", _WORKLOAD),
    "catching-up": ("A member may still have been catching up.", "Give it more time with [time] collect_s."),
    "repeated-values": (
        "A final read lists some values twice.",
        "If your read_all repeats values, remove the repeats there. To prove a duplicate, claim linearizable.",
    ),
    "values-lost": ("Reads missed writes that were lost.", "Look at the result of durability."),
    "data-fault": (
        "A fault changed a server's data, and that can explain the damage.",
        "No protocol survives this. To judge the system, let that server catch up before the next fault.",
    ),
    "unconfirmed": (
        "A promise that rests on timing broke, but the timeouts were divided.",
        "It counts only if it breaks at your own settings, too.",
    ),
    "guarantee-failed": ("A promise of yours raised an exception.", "Correct it, and use `onethrone check`."),
    "guarantee-not-loaded": ("A promise of yours was not checked.", "Give it to `onethrone check` with --guarantee."),
    "workload-failed": ("No operation of your workload succeeded.", _WORKLOAD),
}
"""For each code: the reason in a few words, and the advice."""

_LONG_FAULT = "Run it for longer, or with a shorter lease."
_STATE_LEASE = "State the lease's length with --lease-time, or with `duration_s` under [lease]."

LEASE_EXPLANATIONS = {
    "no-leader-ever": (
        "No candidate ever acted.",
        "Read the candidates' logs. The leader has to print ACT as it works.",
    ),
    "no-long-fault": ("No fault lasted as long as the lease.", _LONG_FAULT),
    "lead-never-moved": (
        "The same candidate held the lease all the time.",
        "Check that the others compete for the same lease, and that the lease is as short as you stated.",
    ),
    "lease-assumed": ("The verdict depends on the length of the lease, which was a guess.", _STATE_LEASE),
    "tenure-unclear": (
        "It is unclear whether a candidate gave up the lead in between.",
        "Print LEAD when a leadership begins, or a token with each ACT.",
    ),
    "token-unclear": (
        "A candidate took over with a lower token. It may have won that token long before.",
        "Print WANT each time that a candidate begins to compete, and check where the tokens come from.",
    ),
    "uncertain": (
        "It is unclear whether a fault explains what the candidates did.",
        'Run the schedule again with one fault at a time, each with "after": "converged".',
    ),
    "late-work-report": (
        "A candidate's last line came after a rival had begun.",
        "Print ACT more often, and flush each line.",
    ),
    "turns-unclear": ("The candidates may be taking turns.", "Print LEAD when a leadership begins."),
    "too-few-work-reports": (
        "The candidates acted too rarely to show an overlap.",
        "Print ACT about five times a second.",
    ),
    "store-lost-data": (
        "The store lost data, so the candidates are not to blame for their tokens.",
        "Run it without restarts of the store, or with a store that keeps its data.",
    ),
    "store-unavailable": ("The store was unavailable for a long time without a fault.", "Read the store's log."),
    "no-recovery": ("The run did not show that a candidate acts after the last fault.", _LONGER),
    "crashed": ("The store crashed without a fault.", "Read the end of its log, and run it again."),
}
"""What replaces or adds to `EXPLANATIONS` in a run with a lease."""


class ReasonGroup(NamedTuple):
    """The reasons of one code."""

    title: str
    messages: list[str]
    advice: str


def group_reasons(verdict: Verdict) -> list[ReasonGroup]:
    """The reasons of an unknown verdict, in their order, with those of one code together.  Empty for other verdicts."""
    reason_groups: dict[str, ReasonGroup] = {}
    has_lease = verdict.election == THROUGH_LEASE
    explanations = EXPLANATIONS | LEASE_EXPLANATIONS if has_lease else EXPLANATIONS
    for reason in verdict.inconclusive if verdict.valid == "unknown" else ():
        title, advice = explanations.get(reason.code, ("The run shows too little to be valid.", ""))
        title = title.format(leader=verdict.words.leader, cluster=visible(verdict.cluster_under_test))
        group = reason_groups.setdefault(reason.code, ReasonGroup(title, [], advice))
        group.messages.append(visible(reason.message))
    return list(reason_groups.values())
