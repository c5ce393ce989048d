"""The smallest known failing case of every planted bug, as files, and the page that is made of them.

    python -m harness.shrink.catalogue > docs/bugs.md             the page, from the code, tests/bugs and the trials
    python -m harness.shrink.catalogue --keep NAME ...            find, shrink and keep these bugs anew; `all`: each
    python -m harness.shrink.catalogue --keep all --missing       those of which no case is kept
    python -m harness.shrink.catalogue --smaller NAME ...         go on shrinking what is kept

The second searches for each bug as `onethrone simulate --bug NAME` does, shrinks the first failing seed, and writes
`tests/bugs/NAME.json` where it is smaller than what is kept, or where that fails no more.
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import sys
from collections.abc import Callable
from pathlib import Path

from checker.counted import counted
from harness import UsageError
from harness.shrink import case_file as cases
from harness.shrink.case_file import Kept
from harness.shrink.run import smallest
from harness.shrink.search import Case, size
from harness.simulator import trials
from harness.simulator.catalogue import find, planted
from harness.simulator.source_run import Given
from harness.simulator.sweep import SweepSpec
from node import bugs

KEPT = Path("tests/bugs")
RUNS_MAX = 130
"""For one bug: shorter times are worth less than the minutes that they take."""


def keep(name: str, folder: Path, say: Callable[[str], None]) -> bool:
    """Finds the bug, shrinks it and writes its file, if that is not smaller already; False: it was not found."""
    found = find(planted(SweepSpec(), name), itertools.count())
    if found.recipe is None:
        say(f"{name}: NOT FOUND in {counted(found.runs, 'run')}, {found.took_s:.1f} s of a core")
        return False
    run = found.recipe.run()
    was = Given(run.schedule, run.seed, run.servers, bug=name, broken=(found.promise,), knobs=run.knobs)
    say(f"{name}: {counted(found.runs, 'run')}, {found.took_s:.1f} s of a core; " + _shrunk(was, folder))
    return True


def make_smaller(name: str, folder: Path, say: Callable[[str], None]) -> bool:
    """Shrinks the kept case further; False: it does not fail any more.  Raises UsageError: there is none."""
    old = cases.load(folder / f"{name}.json")
    was = Given(old.schedule, old.seed, old.servers, old.settings, name, (old.promise,), old.knobs)
    try:
        say(f"{name}: " + _shrunk(was, folder))
    except UsageError as error:
        say(f"{name}: {error}")
        return False
    return True


def _shrunk(was: Given, folder: Path) -> str:
    """Shrinks it, and writes what is the smallest now; in words."""
    assert was.schedule is not None
    file = folder / f"{was.bug}.json"
    new, failing, _ = smallest(was, was.broken[0], runs_max=RUNS_MAX, say=lambda text: None)
    faults = counted(len(was.schedule.faults), "fault")
    word = f"{faults} -> {len(new.schedule.faults)} in {counted(failing.runs, 'run')}"
    with contextlib.suppress(UsageError):
        old = cases.load(file)
        if old.promise in old.run().broken and not old.run("").broken and _size(old) <= _size(new):
            new, word = old, f"{word}: the kept case has {len(old.schedule.faults)}"
    file.write_text(new.to_json(), encoding="utf-8")
    return word


def _size(case: Kept) -> tuple[int, ...]:
    return size(Case(case.schedule, (case.seed,), case.knobs))


def page(folder: Path, of_trials: Path) -> str:
    """`docs/bugs.md`."""
    tried = trials.read(of_trials)
    lines = [
        "# Planted bugs",
        "",
        "Made from the code and `tests/bugs` by `python -m harness.shrink.catalogue > docs/bugs.md`; do not edit.",
        "",
        "Real bugs of election protocols, planted into our server to test whether the harness finds them. Plant one",
        "with `onethrone simulate --bug NAME`, or on hosts with `onethrone run --bug NAME`. Each is a file in",
        "`node/bugs` that overrides as little of the server as it can.",
        "",
        "The figures come from the [trials of the two searches](search-trials.md) (`make search`). *Density* is the",
        "number of random seeds in 1,000 that break the promise; seeds have five servers and three in turn.",
        "*Random* and *guided* are the median seconds of one core until the bug is found. *Reproduced* is the last",
        "day on which a trial found it. A *rare* bug gets a [guided search](search.md#guided-search) by default.",
        "",
        "*Faults* and *servers* describe the smallest known case, `tests/bugs/NAME.json`: with the bug, it breaks the",
        "promise; with the correct server, it breaks none. CI runs every case.",
        "`python -m harness.shrink.catalogue --keep NAME` searches again, and keeps the case if it is smaller.",
        "",
        "| bug | what is wrong | known from | promise | density | random | guided | reproduced | faults | servers |",
        "|---|---|---|---|---|---|---|---|---|---|",
    ]
    for name in bugs.names():
        bug = bugs.about(name)
        random, guided = (tried.get((name, arm), []) for arm in (trials.RANDOM, trials.GUIDED))
        cells = [f"`{name}`{' (rare)' if bug.rare else ''}", bug.what, "; ".join(bug.origin), f"`{bug.promise}`"]
        cells += [trials.density_in_words(random), trials.median_in_words(random), trials.median_in_words(guided)]
        cells += [max((one.date for one in random + guided if one.found), default="-"), _figures(folder, name)]
        lines.append(f"| {' | '.join(cells)} |")
    return "\n".join(lines) + "\n"


def _figures(folder: Path, name: str) -> str:
    file = folder / f"{name}.json"
    if not file.exists():
        return "- | -"
    case = cases.load(file)
    return f"{len(case.schedule.faults)} | {case.servers}"


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m harness.shrink.catalogue", description=__doc__)
    names = [*bugs.names(), "all"]
    parser.add_argument("--keep", nargs="+", metavar="NAME", default=[], choices=names, help="find and shrink")
    parser.add_argument("--missing", action="store_true", help="only those of which no case is kept")
    parser.add_argument("--smaller", nargs="+", metavar="NAME", default=[], choices=names, help="shrink further")
    arguments = parser.parse_args()
    if not arguments.keep and not arguments.smaller:
        print(page(KEPT, trials.FILE), end="")
        return 0
    KEPT.mkdir(exist_ok=True)
    good = True
    for do, wanted in ((keep, arguments.keep), (make_smaller, arguments.smaller)):
        for name in bugs.names() if "all" in wanted else wanted:
            if not (arguments.missing and (KEPT / f"{name}.json").exists()):
                good &= do(name, KEPT, lambda text: print(text, file=sys.stderr, flush=True))
    return 0 if good else 2


if __name__ == "__main__":
    sys.exit(main())
