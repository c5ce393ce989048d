"""The bugs of docs/findings.md, and how to recognize each of them in a run.

A run matches a finding if it tested that system, in a release that is not known to have the fix, and shows the
finding's symptom.  A symptom is more than a broken promise: lost writes alone may be any bug.  Even so, a match is a
resemblance and no proof, and reports say so.

>>> [finding.fixed_in for finding in FINDINGS if finding.system == "pysyncobj"]
[('0.3.16',)]
"""

from __future__ import annotations

import re
from collections.abc import Callable
from itertools import pairwise
from typing import NamedTuple

from onethrone.checker.verdict import Verdict
from onethrone.harness.common.timeline import Timeline, Transition

LONG_PARTITION_NS = 10 * 10**9
"""After this long without an answer, TCP's next retry may be as far away again."""
JUST_AFTER_NS = 3 * 10**9
"""Maximum time between the end of a partition and the start of a wait that is put down to it."""


class Finding(NamedTuple):
    """A bug that Onethrone has found in another project."""

    system: str
    title: str
    """Its heading in docs/findings.md."""
    shows: Callable[[Verdict, Timeline], bool]
    """Whether a run has its symptom."""
    fixed_in: tuple[str, ...] = ()
    """The first release with the fix on each branch, oldest first.  Empty if we know of none."""
    url: str = ""
    """The project's own issue or fix."""

    @property
    def page(self) -> str:
        """Its section of the documentation, from the root of the repository."""
        return "docs/findings.md#" + re.sub(r"[^\w -]", "", self.title).lower().replace(" ", "-")

    def fix_for(self, version: str) -> str:
        """The nearest release with the fix for a user of `version`; empty if we know of none."""
        release = _numbers(version)
        return next((fix for fix in self.fixed_in if _numbers(fix) > release), "")

    def is_fixed(self, version: str) -> bool:
        """Whether this release is known to have the fix.  An unknown version is empty.

        >>> finding = Finding("nats", "", lambda *run: True, ("2.11.12", "2.12.4"))
        >>> [finding.is_fixed(version) for version in ("2.9.10", "2.11.13", "2.12.3", "2.13.0", "")]
        [False, True, False, True, False]
        """
        release, fixes = _numbers(version), [_numbers(fix) for fix in self.fixed_in]
        return any(release >= fix and (release[:2] == fix[:2] or fix == fixes[-1]) for fix in fixes)


def match(verdict: Verdict, timeline: Timeline) -> Finding | None:
    """The worst finding that a run resembles."""
    candidates = (finding for finding in FINDINGS if finding.system == verdict.run.get("system"))
    return next((f for f in candidates if not f.is_fixed(timeline.version) and f.shows(verdict, timeline)), None)


def _numbers(version: str) -> tuple[int, ...]:
    return tuple(int(number) for number in re.findall(r"\d{1,9}", version)[:3])


# ---- symptoms --------------------------------------------------------------------------------------------------------


def _codes(verdict: Verdict) -> set[str]:
    return {violation.code for violation in verdict.violations}


def _forgets_term(verdict: Verdict, timeline: Timeline) -> bool:
    return "epoch-decreased" in _codes(verdict)


def _forgets_votes(verdict: Verdict, timeline: Timeline) -> bool:
    """Releases that write an earlier term over a later one lose votes, too, and that is another bug."""
    return "vote-forgotten" in _codes(verdict) and not {"epoch-decreased", "epoch-not-stored"} & _codes(verdict)


def _answers_before_storing(verdict: Verdict, timeline: Timeline) -> bool:
    return {"vote-not-stored", "double-vote"} <= _codes(verdict)


def _stale_follower_wins(verdict: Verdict, timeline: Timeline) -> bool:
    return "lost-write" in _codes(verdict) and any(map(_leads_unsynchronized, timeline.transitions.values()))


def _leads_unsynchronized(states: list[Transition]) -> bool:
    """Whether a server led although it had begun to synchronize with a leader, and had not finished."""
    synchronizing = False
    for before, state in pairwise(states):
        if before.role == "FOLLOWING" and before.phase in ("synchronization", "broadcast"):
            synchronizing = before.phase == "synchronization"
        if synchronizing and state.established:
            return True
    return False


def _waits_after_partition(verdict: Verdict, timeline: Timeline) -> bool:
    healed = [
        timeline.until(fault)
        for fault in timeline.faults.values()
        if fault.happened and fault.links and timeline.until(fault) - fault.since >= LONG_PARTITION_NS
    ]
    waits = [v.since for v in verdict.violations if v.code == "no-leader" and v.since is not None]
    return any(abs(since - time) <= JUST_AFTER_NS for since in waits for time in healed)


def _logs_out_of_order(verdict: Verdict, timeline: Timeline) -> bool:
    return verdict.valid is not False and any("out of order" in error.signature for error in verdict.reported_errors)


FINDINGS = (
    Finding("zookeeper", "A follower with a stale zxid wins, and values are lost", _stale_follower_wins),
    Finding("zookeeper", "The election stalls after a long partition", _waits_after_partition),
    Finding(
        "zookeeper",
        "A follower writes its transaction log out of order",
        _logs_out_of_order,
        ("3.9.3",),
        "https://issues.apache.org/jira/browse/ZOOKEEPER-4394",
    ),
    Finding("nats", "NATS 2.9.10 elects two leaders in a term", _answers_before_storing, ("2.10.12",)),
    Finding(
        "nats",
        "NATS forgets votes within a term",
        _forgets_votes,
        ("2.11.12", "2.12.4"),
        "https://github.com/nats-io/nats-server/pull/7698",
    ),
    Finding("pysyncobj", "A library forgets its term, and loses acknowledged values", _forgets_term, ("0.3.16",)),
)
"""For each system, the worst first."""
