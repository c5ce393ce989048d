"""Guided search against random seeds, by the trials that are kept.  `make search` adds to them."""

from __future__ import annotations

import math
from statistics import median

import pytest

from tests.benchmarks import search_results as results
from tests.benchmarks import trial_file
from tests.benchmarks.search_trials import planned
from tests.benchmarks.trial_file import CENSORED_S, GUIDED, RANDOM, SearchTrial, times_s

TRIED = trial_file.read(results.ROOT / trial_file.FILE)
NEVER = math.inf


@pytest.mark.benchmark
def test_guided_search_finds_the_hard_bugs_three_times_as_fast_in_the_median() -> None:
    random, guided = (median(t for bug in results.HARD for t in times_s(TRIED[bug, arm])) for arm in (RANDOM, GUIDED))
    assert min(random, CENSORED_S) >= 3 * guided


@pytest.mark.benchmark
def test_guided_search_is_no_slower_on_the_easy_bugs_beyond_noise() -> None:
    """Over all of them: ten trials of a single bug would not show even a factor of five."""
    assert results.slower_by(TRIED, results.EASY) <= 1.25


@pytest.mark.benchmark
def test_all_trials_were_run() -> None:
    done = {(one.bug, one.arm, one.number) for arm in TRIED.values() for one in arm}
    assert len({*planned()} - done) == 0, "`make search` runs the others"


def test_the_page_and_its_picture_show_the_trials_that_are_kept() -> None:
    assert results.PAGE.read_text(encoding="utf-8") == results.page(TRIED)
    assert results.PICTURE.read_text(encoding="utf-8") == results.picture(TRIED)


@pytest.mark.parametrize(
    ("ours", "theirs", "a12", "p"),
    [
        ([1, 2, 3, 4, 5], [6, 7, 8, 9, 10], 1.0, 0.012186),
        ([1, 4, 9, NEVER], [2, NEVER, NEVER, NEVER, NEVER], 0.75, 0.227249),
        ([NEVER, NEVER], [NEVER, NEVER], 0.5, 1.0),
    ],
)
def test_ranks_are_compared_as_scipy_does(ours: list[float], theirs: list[float], a12: float, p: float) -> None:
    """The figures are those of `scipy.stats.mannwhitneyu(method="asymptotic")`."""
    assert results.mann_whitney(ours, theirs) == pytest.approx((a12, p), abs=1e-6)


def test_holm_multiplies_the_lowest_p_most_and_keeps_the_order() -> None:
    assert results.holm([0.04, 0.01, 0.03, 0.6]) == pytest.approx([0.09, 0.04, 0.09, 0.6])


def trial(core_s: float, runs: int = 100) -> SearchTrial:
    return SearchTrial("a-bug", RANDOM, 0, core_s < CENSORED_S, core_s, runs, "2026-12-25")


def test_a_median_that_rests_on_a_trial_that_was_given_up_is_only_a_bound() -> None:
    assert trial_file.format_median([trial(2), trial(4), trial(61)]) == "4.0"
    assert trial_file.format_median([trial(10), trial(61)]) == "over 35"


def test_density_counts_the_seeds_of_trials_that_found_nothing() -> None:
    assert trial_file.format_density([trial(1, 100), trial(61, 1900)]) == "0.5"
    assert trial_file.format_density([trial(61, 1900)]) == "0 of 1,900"
