"""The guarantees of a lease on simulated runs, against what truly happened in them."""

from __future__ import annotations

import json
import random
from collections import Counter
from collections.abc import Iterable
from pathlib import Path

import pytest

from onethrone.checker.history import HistoryError
from onethrone.checker.verdict import check
from tests.checker.lease_world import SECOND
from tests.checker.random_histories import RandomHistory
from tests.fuzz.mutations import dumped, field_changed
from tests.plugins.leases.checker.random_leases import LINES, LeaseRun, PartitionRun, random_lease_history

PASSED, FAILED, INCONCLUSIVE = "passed", "failed", "inconclusive"


def tiers(first: int) -> pytest.MarkDecorator:
    """`first` seeds for the first tier, as many more for the second, and 150 times for `make suite NAME=leases`."""
    more = pytest.param(range(first, 2 * first), marks=pytest.mark.slow, id="more")
    many = pytest.param(range(2 * first, 150 * first), marks=pytest.mark.leases, id="many")
    return pytest.mark.parametrize("seeds", [pytest.param(range(first), id="few"), more, many])


def verdicts(history: RandomHistory, folder: Path) -> dict[str, str]:
    """The status of each checked guarantee, and of the run."""
    history.write(folder / "history.jsonl")
    verdict = check(folder / "history.jsonl")
    whole = {True: PASSED, False: FAILED, "unknown": INCONCLUSIVE}[verdict.valid]
    return {**{result.name: result.status for result in verdict.results if result.checked}, "verdict": whole}


@tiers(30)
def test_a_correct_candidate_is_never_blamed(seeds: range, tmp_path: Path) -> None:
    """It checks its lease before each work report.  Pauses fall anywhere, also between that check and its line.

    Such a pause makes only one line late.  So where nothing else can defeat the lease, even `strict` reports no
    violation.
    """
    outcomes = {}
    for seed in seeds:
        run = LeaseRun(seed, bug=None)
        deadline_s = run.safe_failover_steps * run.setup.step_ns / SECOND
        setup, clocks = run.setup, any(event.f == "clock" for event in run.world.events)
        strict = bool(setup.stores) and not (setup.probed or setup.volatile or clocks)
        run.terms |= {"strict": strict, "takeover_s": deadline_s, "grace_s": run.terms["duration_s"]}
        outcomes[seed] = verdicts(run.history(), tmp_path)["verdict"]
    assert [seed for seed in seeds if outcomes[seed] == FAILED] == []
    assert Counter(outcomes.values())[PASSED] > len(seeds) // 3


@tiers(12)
def test_a_long_overlap_under_a_partition_never_passes_whatever_the_short_stalls(seeds: range, tmp_path: Path) -> None:
    outcomes = {}
    for seed in seeds:
        run = PartitionRun(seed, bug=("blocks", "never-stops")[seed % 2], stores=(1, 3)[seed // 2 % 2], volatile=False)
        if run.longest_overlap_ns() >= 3 * run.setup.lease_ns:
            outcomes[seed] = verdicts(run.history(folded=True), tmp_path)["mutual-exclusion"]
    assert [seed for seed, outcome in outcomes.items() if outcome not in (FAILED, INCONCLUSIVE)] == []
    assert Counter(outcomes.values())[FAILED] > len(seeds) * 3 // 4


@tiers(12)
def test_folding_changes_no_verdict(seeds: range, tmp_path: Path) -> None:
    """Candidates report work at least ten times per lease, and clocks are exact, since folding drops a report's error.

    Folded work reports are dated only to within two gaps, so `lease-expiry` may miss a leader that is late by less.
    """
    differences, saved = [], 0
    for seed in seeds:
        run = LeaseRun(seed, lease_ns=2 * SECOND, pace=4)
        run.error_steps = 0
        whole, folded = run.history(folded=False), run.history(folded=True)
        stalls = any(op["f"] == "starved" for op in whole.ops)
        if stalls and (run.setup.probed or longest_gap_ns(folded) > run.setup.lease_ns // 4):
            continue  # unfolded, each stall is a silence; the folder learns that regular ones are the candidate's pace
        saved += len(whole.ops) - len(folded.ops)
        before, after = verdicts(whole, tmp_path), verdicts(folded, tmp_path)
        if after.get("lease-expiry") == PASSED and is_barely_late(whole, folded, tmp_path):
            before |= {"lease-expiry": PASSED, "verdict": after["verdict"]}
        differences += [(seed, name) for name in before | after if before.get(name) != after.get(name)]
    assert differences == []
    assert saved > 20 * len(seeds)


def longest_gap_ns(folded: RandomHistory) -> int:
    return int(max(op["value"].get("gap_ns", 0) for op in folded.ops))


def is_barely_late(whole: RandomHistory, folded: RandomHistory, folder: Path) -> bool:
    """Whether `lease-expiry` holds for the whole history with two of the folded one's gaps as tolerance."""
    gap_ns = longest_gap_ns(folded)
    run = whole.ops[0]["value"]
    terms = run["lease"] | {"tolerance_s": run["lease"]["tolerance_s"] + 2 * gap_ns / SECOND}
    lenient = RandomHistory(({**whole.ops[0], "value": run | {"lease": terms}}, *whole.ops[1:]))
    return verdicts(lenient, folder)["lease-expiry"] == PASSED


def damaged(seed: int) -> Iterable[bytes]:
    """The lines of a history, with a hostile value in the terms of the lease, the ensemble, or a candidate's line."""
    rng = random.Random(seed)
    ops = json.loads(json.dumps(random_lease_history(seed % 20).ops))
    lines = [op for op in ops if op["f"] in LINES]
    targets = [ops[0]["value"]["lease"], ops[0]["value"]["ensemble"], *rng.sample(lines, min(3, len(lines)))]
    for target in rng.sample(targets, rng.choice((1, 1, 2))):
        field_changed(rng, target)
    return (dumped(op) + b"\n" for op in ops)


@tiers(20)
def test_a_damaged_history_is_checked_or_refused_in_one_line(seeds: range, tmp_path: Path) -> None:
    path, refusals = tmp_path / "history.jsonl", []
    for seed in seeds:
        path.write_bytes(b"".join(damaged(seed)))
        try:
            json.loads(check(path).to_json())
        except HistoryError as error:
            refusals.append(str(error))
    assert all(refusal.isprintable() for refusal in refusals)
    assert len(seeds) // 10 < len(refusals) < len(seeds)
