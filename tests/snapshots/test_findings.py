"""The hint of each finding code, and the result screen for each code of which a history is stored."""

from __future__ import annotations

import pytest
from syrupy.assertion import SnapshotAssertion

from onethrone.checker import catalog
from tests.journeys.command import onethrone
from tests.snapshots.transcript import RECORDED, TESTS, Transcript, copy_history, unpack

RARE = "snapshots/inputs/histories"

EXAMPLES = {
    "aborted-read": f"{RARE}/a-write-through-a-proxy-names-no-server.jsonl.gz",
    "application-duplicate-write": "application.tar.xz",
    "cannot-start": "probes.tar.xz",
    "crash": "histories/bad-follower-panics.jsonl",
    "double-vote": "scenario.tar.xz",
    "epoch-decreased": "histories/bad-current-epoch-forgotten-in-a-crash.jsonl",
    "epoch-not-accepted": "histories/bad-current-epoch-above-accepted.jsonl",
    "epoch-not-stored": "histories/bad-epoch-not-on-the-disk-after-a-kill.jsonl",
    "epoch-reused": "histories/bad-established-twice-in-one-epoch.jsonl",
    "failover-timeout": f"{RARE}/lease-failover-timeout.jsonl.gz",
    "failover-undone": "checker/recorded/failover-undone.jsonl.gz",
    "forked-list": "histories/bad-list-forked-by-a-cut-off-leader.jsonl",
    "garbage-read": "histories/bad-value-from-nowhere.jsonl",
    "gray-outage": f"{RARE}/the-explanation-of-a-simulated-gray-outage-names-its-fault.jsonl.gz",
    "ineligible-promoted": "histories/bad-ineligible-replica-promoted.jsonl",
    "leader-behind": "histories/bad-leader-behind-its-quorum.jsonl",
    "lock-not-renewed": "checker/recorded/lock-not-renewed.jsonl.gz",
    "lost-write": "histories/bad-acknowledged-value-lost.jsonl",
    "no-evidence": "histories/bad-evidence-never-shown.jsonl",
    "no-leader": "histories/bad-majority-without-a-leader.jsonl",
    "no-quorum": "histories/bad-votes-of-no-quorum.jsonl",
    "not-caught-up": "histories/bad-follower-never-serves-again.jsonl",
    "not-following": "histories/bad-one-server-never-joins.jsonl",
    "not-serving": "findings/recorded/nomad-handover.jsonl.gz",
    "overlap": "lease.tar.xz",
    "overlap-after-pause": f"{RARE}/the-bug-report-quotes-the-old-holder-and-keeps-limits-apart.jsonl.gz",
    "stale-leader": "histories/bad-leader-without-quorum-stays.jsonl",
    "stale-read": "histories/bad-stale-read-from-a-deposed-leader.jsonl",
    "token-reused": f"{RARE}/lease-granted-twice.jsonl.gz",
    "two-leaders": "histories/bad-two-leaders-in-one-epoch.jsonl",
    "two-primaries": "checker/recorded/swallowed-errors.jsonl.gz",
    "two-promotions": f"{RARE}/same-timeline.jsonl.gz",
    "unprovoked-failover": f"{RARE}/leader-falls-every-ten-seconds-and-nine-are-leaderless.jsonl.gz",
    "vote-forgotten": "histories/bad-vote-vanished-within-its-epoch.jsonl",
    "vote-not-stored": "findings/recorded/nats-votes.jsonl.gz",
    "work-without-lock": "checker/recorded/work-after-release.jsonl.gz",
    "worked-after-expiry": f"{RARE}/each-explanation-names-its-cause.jsonl.gz",
    "writes-rejected": f"{RARE}/one-write-in-fifty-succeeds-after-the-failover.jsonl.gz",
}
"""For each code, a history below `tests/`, or the archive of a recorded run."""


@pytest.mark.parametrize("code", EXAMPLES)
def test_finding(code: str, transcript: Transcript, snapshot: SnapshotAssertion) -> None:
    example = EXAMPLES[code]
    run = unpack(RECORDED / example) if example.endswith(".tar.xz") else copy_history(TESTS / example)
    results = onethrone("check", run, "--json").json["results"].values()
    assert code in {one["code"] for result in results for one in result["violations"] + result.get("warnings", [])}
    transcript.run("check", run)
    assert transcript.text() == snapshot


def test_every_code_has_a_hint(snapshot: SnapshotAssertion) -> None:
    types = [kind for guarantee in catalog.guarantees().values() for kind in guarantee.violation_types]
    assert [kind.code for kind in types if not kind.hint] == []
    assert "\n".join(f"{kind.code}: {kind.title}\n  {kind.hint}." for kind in types) == snapshot
