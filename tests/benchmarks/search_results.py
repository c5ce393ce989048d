"""What the trials of `search_trials` say: `python -m tests.benchmarks.search_results` writes the page and its picture.

Two arms of a bug are compared by ranks, as Arcuri and Briand advise for randomised algorithms (2014): times have long
tails, and those of trials that were given up are not known.  Such trials tie for the last rank.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from statistics import NormalDist, geometric_mean, median
from typing import NamedTuple

from onethrone.node import bugs
from tests.benchmarks import trial_file
from tests.benchmarks.search_trials import ABLATED, ABLATION_TRIALS, ABLATIONS, EASY_TRIALS, HARD_TRIALS
from tests.benchmarks.trial_file import CENSORED_S, GUIDED, RANDOM, SearchTrial, format_median, times_s

ROOT = Path(__file__).parents[2]
PAGE, PICTURE = ROOT / "docs" / "node" / "search-trials.md", ROOT / "docs" / "node" / "search-trials.svg"
ALPHA = 0.05
_TRIED = trial_file.read(ROOT / trial_file.FILE)
HARD = [name for name in bugs.names() if bugs.info(name).rare]
EASY = [name for name in bugs.names() if name not in HARD and (name, RANDOM) in _TRIED]
"""A new bug joins them once `make search` has run its trials."""

Tried = dict[tuple[str, str], list[SearchTrial]]


def mann_whitney(ours: Sequence[float], theirs: Sequence[float]) -> tuple[float, float]:
    """A12, the chance that one of ours is lower than one of theirs; and p, two-sided.

    p is by the normal approximation, corrected for ties and continuity.
    """
    pairs, n = len(ours) * len(theirs), len(ours) + len(theirs)
    if not pairs:
        return 0.5, 1.0
    u = sum((one < other) + (one == other) / 2 for one in ours for other in theirs)
    ties = sum(count**3 - count for count in Counter([*ours, *theirs]).values())
    deviation = math.sqrt(pairs / 12 * (n + 1 - ties / (n * (n - 1))))
    z = (abs(u - pairs / 2) - 0.5) / deviation if deviation else 0.0
    return u / pairs, min(1.0, 2 * NormalDist().cdf(-z))


def holm(ps: Sequence[float]) -> list[float]:
    """The p values, corrected for their number (Holm, 1979)."""
    corrected, least = [0.0] * len(ps), 0.0
    for rank, place in enumerate(sorted(range(len(ps)), key=ps.__getitem__)):
        corrected[place] = least = max(least, min(1.0, (len(ps) - rank) * ps[place]))
    return corrected


class Comparison(NamedTuple):
    """Guided search against another arm, on one bug."""

    bug: str
    arm: str
    a12: float
    p: float

    @property
    def outcome(self) -> str:
        return "no clear difference" if self.p >= ALPHA else "guided wins" if self.a12 > 0.5 else "guided loses"


def compared(tried: Tried, pairs: Sequence[tuple[str, str]]) -> list[Comparison]:
    """For each bug and arm; p is corrected for the number of these."""
    tests = [
        mann_whitney(times_s(tried.get((bug, GUIDED), [])), times_s(tried.get((bug, arm), []))) for bug, arm in pairs
    ]
    ps = holm([p for _, p in tests])
    return [Comparison(*pair, a12, p) for pair, (a12, _), p in zip(pairs, tests, ps, strict=True)]


def slower_by(tried: Tried, names: Sequence[str]) -> float:
    """Guided search's median time against that of random seeds: the geometric mean over these bugs."""

    def median_s(bug: str, arm: str) -> float:
        return min(median(times_s(tried[bug, arm])), CENSORED_S)

    return geometric_mean(median_s(bug, GUIDED) / median_s(bug, RANDOM) for bug in names)


def _table(tried: Tried, pairs: Sequence[tuple[str, str]], planned: int) -> str:
    def cells(of: Sequence[SearchTrial]) -> str:
        return f"{sum(one.found for one in of)} of {len(of)} | {format_median(of)}"

    rows = compared(tried, pairs)
    counts = [len(tried.get((bug, arm), [])) for bug, other in pairs for arm in (GUIDED, other)]
    outcomes = Counter(row.outcome for row in rows)
    done = str(min(counts)) + (f" to {max(counts)}" if max(counts) > min(counts) else "")
    lines = [
        f"Each arm has {done} trials, and needs {planned}. Of {len(rows)} comparisons, guided search wins "
        f"{outcomes['guided wins']} and loses {outcomes['guided loses']}.",
        "",
        "| bug | guided: found | median | against | found | median | A12 | p | outcome |",
        "|---|---|---|---|---|---|---|---|---|",
    ]
    for row in rows:
        ours, theirs = (cells(tried.get((row.bug, arm), [])) for arm in (GUIDED, row.arm))
        lines.append(f"| `{row.bug}` | {ours} | {row.arm} | {theirs} | {row.a12:.2f} | {row.p:.2g} | {row.outcome} |")
    return "\n".join(lines)


def page(tried: Tried) -> str:
    return f"""\
# Guided search against random seeds

Made from `{trial_file.FILE}` by `python -m tests.benchmarks.search_results`; do not edit.
[Search](search.md#what-it-is-worth) says what the figures mean. `make search` runs the trials that are missing.
{trial_file.PROVENANCE}

A trial searches for one bug until it finds it, or for {CENSORED_S:.0f} s of one core.
Medians are in seconds. *A12* is the probability that a guided trial ends sooner than one of the other arm. *p* is from
Mann and Whitney's test, corrected for the comparisons of its table by Holm's method.
A difference is clear if p is below {ALPHA}.

![The share of trials that have not found the bug yet, over time]({PICTURE.name})

## The hard bugs

{_table(tried, [(bug, RANDOM) for bug in HARD], HARD_TRIALS)}

## Each part turned off

*Never going back* makes every short run a fresh one. *No new seeds* never reseeds at a branch point. *No rarity*
goes back to all features equally often.

{_table(tried, [(bug, arm) for bug in ABLATED for arm in ABLATIONS], ABLATION_TRIALS)}

## The easy bugs

Over all of them, guided search takes {slower_by(tried, EASY):.2f} times as long as random seeds (geometric mean).

{_table(tried, [(bug, RANDOM) for bug in EASY], EASY_TRIALS)}
"""


def picture(tried: Tried) -> str:
    """Survival curves, as SVG: one panel for each hard bug, and one for all easy ones."""
    panels = {**{bug: [bug] for bug in HARD}, f"all {len(EASY)} easy bugs": EASY}
    parts = []
    for place, (title, names) in enumerate(panels.items()):
        parts.append(f'<g transform="translate({50 + place % 3 * 270} {55 + place // 3 * 175})">')
        parts.append(
            f'<text y="-10" font-weight="bold">{title}</text><path d="M0 0V120H220" fill="none" stroke="#888"/>'
        )
        parts += [f'<text x="-6" y="{y}" text-anchor="end">{share} %</text>' for share, y in ((100, 5), (0, 123))]
        parts += [f'<text x="{_x(s)}" y="135" text-anchor="middle">{s:g} s</text>' for s in (0.1, 1, 10, CENSORED_S)]
        for arm, style in _STYLES.items():
            times = sorted(time for name in names for time in times_s(tried.get((name, arm), [])))
            steps = [f"H{_x(s)}V{120 * n / len(times):.1f}" for n, s in enumerate(times, 1) if s <= CENSORED_S]
            parts.append(f'<path d="M0 0{"".join(steps)}H220" fill="none" stroke-width="2" {style}/>')
        parts.append("</g>")
    for place, (arm, style) in enumerate(_STYLES.items()):
        x = 400 + 110 * place
        parts.append(f'<path d="M{x} 16h30" stroke-width="2" {style}/><text x="{x + 36}" y="20">{arm}</text>')
    height = 40 + 175 * math.ceil(len(panels) / 3)
    head = (
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 840 {height}" font-family="sans-serif" font-size="12">'
    )
    paper = '<rect width="100%" height="100%" fill="#fff"/>'
    legend = '<text x="50" y="20">Trials that have not found the bug yet</text>'
    return "\n".join([head, paper, legend, *parts, "</svg>\n"])


_STYLES = {RANDOM: 'stroke="#b35806" stroke-dasharray="5 3"', GUIDED: 'stroke="#2166ac"'}


def _x(seconds: float) -> float:
    """On a logarithmic axis from 0.03 s on."""
    return round(220 * math.log(max(seconds, 0.03) / 0.03) / math.log(CENSORED_S / 0.03), 1)


if __name__ == "__main__":
    everything = trial_file.read(ROOT / trial_file.FILE)
    PAGE.write_text(page(everything), encoding="utf-8")
    PICTURE.write_text(picture(everything), encoding="utf-8")
