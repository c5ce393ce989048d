"""Gives default campaigns the known bugs, and prints which they found (tests/recall/README.md).

It skips the bugs that have a result in the results folder.  It exits with 1 if a control failed or if fewer bugs were
found than expected, and with 2 if an attempt did not finish.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
import threading
from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path

from onethrone.harness import UsageError
from onethrone.harness.util.formats import durations
from onethrone.harness.util.process import exit_codes, signals
from tests.findings.__main__ import PAGE
from tests.recall import attempts, libraries
from tests.recall.attempts import CAMPAIGN, FAILED, RUNS, Attempt
from tests.recall.bugs import Bug, known_bugs
from tests.recall.search import Search

FILE = "attempts.jsonl"
RECORDED = libraries.HERE / FILE


def parse(arguments: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser("python -m tests.recall", description=__doc__)
    add = parser.add_argument
    add("names", nargs="*", metavar="BUG", help="Search for these bugs. Default: all.")
    add("--library", action="append", default=[], help="Search for the bugs of this folder, or for the `real` ones.")
    add("--runs", dest="way", action="store_const", const=RUNS, default=CAMPAIGN, help="Use two default runs a bug.")
    add("--for", dest="budget", help="Give each campaign this long. Default: 10m, or what the bug's recipe says.")
    add("--jobs", type=int, default=0, help="Give each campaign this many labs. Default: its own choice.")
    add("--side-by-side", type=int, default=1, metavar="N", help="Search for N bugs at a time. Default: 1.")
    add("--results", type=Path, default=libraries.BUILDS.parent, help="Keep the results here. Default: build/recall.")
    add("--again", action="store_true", help="Also search for the bugs that have a result.")
    only = parser.add_mutually_exclusive_group().add_argument
    only("--build", action="store_true", help="Only build the libraries.")
    only("--show", action="store_true", help="Only print the results so far.")
    only("--record", action="store_true", help="Only add the results to tests/recall and tests/findings/README.md.")
    options = parser.parse_args(arguments)
    if options.side_by_side < 1 or options.jobs < 0:
        raise UsageError("--side-by-side and --jobs must be at least 1")
    options.budget_s = durations.duration_s(options.budget, "--for") if options.budget else None
    return options


def budget_s(bug: Bug, options: argparse.Namespace) -> float:
    """Returns the length of the bug's campaign, or 0 with --runs."""
    return (options.budget_s or bug.budget_s) if options.way == CAMPAIGN else 0


def choose(names: Sequence[str], library_names: Sequence[str]) -> list[Bug]:
    """Raises UsageError."""
    bugs = known_bugs()
    for noun, given, known in (
        ("bug", names, {bug.name for bug in bugs}),
        ("library", library_names, {bug.library for bug in bugs}),
    ):
        if unknown := set(given) - known:
            raise UsageError(f"there is no {noun} {min(unknown)}", remedy=f"Choose from: {', '.join(sorted(known))}.")
    return [bug for bug in bugs if bug.name in names or bug.library in library_names] or bugs


def build(bugs: Sequence[Bug]) -> None:
    for folder in libraries.folders():
        if any(bug.library == folder.name for bug in bugs):
            libraries.build(folder, libraries.BUILDS / folder.name)


def unsettled(bugs: Sequence[Bug], options: argparse.Namespace) -> list[Bug]:
    made = attempts.read(options.results / FILE)

    def is_settled(bug: Bug) -> bool:
        return any(each.bug == bug.name and each.settles(options.way, budget_s(bug, options)) for each in made)

    return [bug for bug in bugs if options.again or not is_settled(bug)]


def search(bugs: Sequence[Bug], options: argparse.Namespace) -> None:
    interrupted = threading.Event()
    describe = ["git", "describe", "--always", "--dirty"]
    commit = subprocess.run(describe, cwd=libraries.ROOT, capture_output=True, text=True, check=False).stdout.strip()

    def search_for(bug: Bug) -> None:
        if interrupted.is_set():
            return
        now = f"{datetime.now(UTC):%Y%m%dT%H%M%SZ}"
        attempt = Attempt(bug.name, options.way, budget_s(bug, options), bug.seed, now, commit)
        attempt.jobs, attempt.side_by_side = options.jobs, options.side_by_side
        attempt.folder = f"{bug.name}/{now}-{options.way}"
        folder = options.results.resolve() / attempt.folder
        folder.mkdir(parents=True)
        Search(bug, attempt, folder, interrupted).run()
        attempts.append(options.results / FILE, attempt)
        print(attempt.line, flush=True)

    build(bugs)
    with signals.handled(signals.TERMINATING, lambda *_: interrupted.set()):
        signals.thread_map(search_for, bugs, options.side_by_side)


def should_find(bug: Bug, attempt: Attempt) -> bool:
    """Whether the bug is expected of this attempt.  Nothing is expected of a shortened or unfinished campaign."""
    return bug.is_expected and not attempt.error and attempt.budget_s >= bug.budget_s


def show(bugs: Sequence[Bug], made: Sequence[Attempt]) -> int:
    """Prints every attempt, counts each bug's last one, and returns the exit code."""
    last = {bug.name: attempt for bug in bugs for attempt in made if attempt.bug == bug.name}
    for library in dict.fromkeys(bug.library for bug in bugs):
        names = [bug.name for bug in bugs if bug.library == library]
        print(f"\n{library}: found {sum(last[name].is_found for name in names if name in last)} of {len(names)}")
        for name in names:
            print("\n".join(attempt.line for attempt in made if attempt.bug == name) or f"{name:28} not tried")
    found = [name for name, attempt in last.items() if attempt.is_found]
    expected = [bug.name for bug in bugs if bug.name in last and should_find(bug, last[bug.name])]
    # A fixed release can have other bugs. If that is why a bug is a known miss, its failed control is no news.
    known = {bug.name for bug in bugs if not (bug.is_planted or bug.is_expected)}
    failed = [name for name, attempt in last.items() if FAILED in attempt.controls and name not in known]
    problems = [f"the control of {name} failed" for name in failed]
    if len(found) < len(expected):
        missed = ", ".join(name for name in expected if name not in found)
        problems.append(f"expected to find {len(expected)}, but found {len(found)} (missed: {missed})")
    if problems:
        print(f"\nFAILED: {'; '.join(problems)}")
        return exit_codes.FAILED
    is_complete = len(last) == len(bugs) and not any(attempt.error for attempt in last.values())
    return exit_codes.PASSED if is_complete else exit_codes.INCONCLUSIVE


def record(made: Sequence[Attempt]) -> None:
    recorded = attempts.read(RECORDED)
    for attempt in made:
        if attempt not in recorded:
            attempts.append(RECORDED, attempt)
    PAGE.write_text(attempts.with_column(PAGE.read_text(encoding="utf-8"), attempts.read(RECORDED)), encoding="utf-8")


def main(arguments: Sequence[str]) -> int:
    """Raises UsageError."""
    options = parse(arguments)
    bugs, file = choose(options.names, options.library), options.results / FILE
    if options.build:
        build(bugs)
        return 0
    if options.record:
        record(attempts.read(file))
        return 0
    if not options.show:
        search(unsettled(bugs, options), options)
    return show(bugs, [attempt for attempt in attempts.read(file) if attempt.way == options.way])


if __name__ == "__main__":
    try:
        sys.exit(main(sys.argv[1:]))
    except (UsageError, OSError) as error:
        print(error, file=sys.stderr)
        sys.exit(exit_codes.WRONG_INPUT)
