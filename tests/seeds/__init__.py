"""What holds for any seed, and not only for those that tests picked: `make suite NAME=seeds`.

Each failing seed of a planted bug ends with its verdict, and some go through `report`, `replay` and `shrink`.
No command warns, or fails itself.
"""

from __future__ import annotations

import json
import shlex
import shutil
import subprocess
import sys
from collections import Counter
from itertools import islice
from pathlib import Path
from typing import NamedTuple

from onethrone.harness.simulator.recipe import RunRecipe
from onethrone.harness.simulator.simulated_run import SimulatedRun

BUGS = (
    *("epoch-from-own-log", "forgets-epoch", "epoch-granted-again", "promise-after-answer", "votes-by-sid"),
    *("acks-before-logging", "half-quorum", "leader-silence-ignored", "votes-for-the-dead", "never-steps-down"),
)
"""They fail often, and together they violate every guarantee."""

SEEDS_MAX = 2_000
"""Maximum number of seeds to search for a bug's failing ones."""
COMMAND_S = 600


class Outcome(NamedTuple):
    """What a task counted, and a line for each thing that is wrong."""

    counts: Counter[str]
    problems: list[str]


def servers_of(seed: int) -> int:
    return (5, 3)[seed % 2]


def check_bug(bug: str, failing: int, followed: int, keep: Path) -> Outcome:
    """Simulates the first `failing` seeds that fail; the first `followed` of them also go through the other commands.

    Counts the seeds, and those that show each violation code.  The folders of seeds with a problem stay in `keep`.
    """
    outcome = Outcome(Counter(), [])
    runs = (RunRecipe(seed, servers_of(seed), bug=bug).run() for seed in range(SEEDS_MAX))
    for number, run in enumerate(islice((run for run in runs if run.valid is False), failing)):
        results = keep / f"{bug}-{run.seed}"
        problems = _through_the_commands(run, results, number < followed)
        outcome.problems.extend(problems)
        outcome.counts.update(
            {"seeds", *(f"{violation.guarantee}/{violation.code}" for violation in run.verdict.violations)}
        )
        if not problems:
            shutil.rmtree(results)
    if outcome.counts["seeds"] < failing:
        outcome.problems.append(f"{bug}: only {outcome.counts['seeds']} of {SEEDS_MAX} seeds fail")
    return outcome


def _through_the_commands(run: SimulatedRun, results: Path, follow: bool) -> list[str]:
    problems = []

    def command(code: int, *arguments: object) -> str:
        argv = [str(argument) for argument in arguments]
        program = [sys.executable, "-c", "from onethrone.harness.cli import main; main()"]
        process = subprocess.run([*program, *argv], capture_output=True, text=True, timeout=COMMAND_S, check=False)
        if process.returncode != code or "onethrone: warning" in process.stderr:
            problems.append(f"onethrone {shlex.join(argv)}: exit {process.returncode}: {process.stderr.strip()[-500:]}")
        return process.stdout

    options = ("--jobs", 1, "--results", results)
    printed = command(1, "simulate", "--bug", run.bug, "--seed", run.seed, "--servers", run.servers, "--json", *options)
    if problems:
        return problems
    result = json.loads(printed)
    if result["summary"] != run.verdict.summary or not result["report"]:
        problems.append(f"{result['run']}: another verdict, or no report")
    if follow:
        command(0, "report", result["run"])
        command(0, "replay", result["run"])
        command(0, "shrink", result["run"], "--quiet", "--budget", "2m", *options)
    return problems
