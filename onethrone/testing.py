"""Run a failing case as a regression test. The tests that `onethrone shrink` writes use this module.

Example:
    ```python
    from onethrone.testing import failing_case

    CASE = failing_case('{"guarantee": "evidence", "seed": 3, ...}')


    def test_evidence_holds() -> None:
        run = CASE.run(bug="half-quorum")  # pass "" for the server without a bug
        assert "evidence" not in run.violated, run.summary
    ```
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from onethrone.checker.text import synonyms
from onethrone.harness.reproduce.shrink.case_file import SavedCase, parse
from onethrone.harness.util.filesystem import provenance

if TYPE_CHECKING:
    from onethrone.api import Run

__all__ = ["CaseRun", "FailingCase", "failing_case", "find_project", "held", "is_free_of"]


@dataclass(frozen=True)
class CaseRun:
    """The result of running a case.

    Attributes:
        violated: The names of the violated guarantees, such as `unique-leader`.
        summary: The verdict as text, for use as an assertion message.
    """

    violated: Sequence[str]
    summary: str


class FailingCase:
    """A simulated run that violated a guarantee. Create one with `failing_case`.

    The case fixes the seed, the cluster, the simulation parameters and the faults, so it runs identically every time.
    """

    def __init__(self, case: SavedCase) -> None:
        """Wrap a parsed case.

        Args:
            case: The case, in an internal format.
        """
        self._case = case

    @property
    def guarantee(self) -> str:
        """The name of the guarantee that the case violated when it was saved."""
        return self._case.guarantee

    def run(self, bug: str = "") -> CaseRun:
        """Run the case in the simulator. This needs no hosts and no network.

        Args:
            bug: The name of a planted bug (`onethrone list bugs`), or "" for the server without a bug.

        Returns:
            The violated guarantees and the verdict.

        Raises:
            KeyError: No bug has that name.
        """
        run = self._case.run(bug=bug)
        return CaseRun(run.violated, run.verdict.summary)


def failing_case(text: str) -> FailingCase:
    """Load a case that `onethrone shrink` saved.

    Args:
        text: The case as JSON.

    Returns:
        The case, ready to run.

    Raises:
        UsageError: The text is not a valid case. The message names the field that is wrong.
    """
    return FailingCase(parse(text))


def find_project(here: Path, path: str, files: Sequence[str], *, written_in: str) -> Path:
    """Find the folder that contains your code, even if the generated test has been moved.

    If the test has been moved, this searches its parent folders, up to the root of the repository. It skips run
    folders, because those contain only copies of your code.

    Args:
        here: The folder that contains the test now.
        path: The path to your code, relative to the folder in which the test was generated.
        files: The names of files that identify your code.
        written_in: The last parts of the path of the folder in which the test was generated.

    Returns:
        The folder that contains the most of `files`, though not necessarily all of them. If there is no single best
        match, `here / path`.
    """
    here = here.resolve()
    expected = Path(os.path.normpath(here / path))
    if here.as_posix().endswith(f"/{written_in}"):
        return expected
    down = [part for part in Path(path).parts if part != ".."]
    folders: set[Path] = set()
    for above in (here, *here.parents):
        folders |= {above.joinpath(*down[start:]) for start in range(len(down) + 1)}
        if os.path.exists(above / ".git"):
            break
    counts = {
        folder: sum(os.path.exists(folder / name) and not provenance.in_run(folder / name) for name in files)
        for folder in folders
    }
    best = [folder for folder, count in counts.items() if count and count == max(counts.values())]
    return best[0] if len(best) == 1 else expected


def held(run: Run, guarantee: str) -> bool:
    """Check whether a run shows that one guarantee held. `shrink` and `bisect` use the same rule.

    Use this instead of `run.valid` for a short schedule, which often leaves other guarantees untested and so makes the
    run as a whole inconclusive.

    Args:
        run: A finished run.
        guarantee: The name of a guarantee, such as "durability".

    Returns:
        False if the guarantee was violated or not measured, or if there is uncertainty about it or about the whole run.
    """
    from onethrone.harness.runs.series.record import outcome_of

    names = [result.name for result in run.verdict.results]
    return outcome_of(run.verdict, synonyms.resolve(guarantee, names)) == "held"


def is_free_of(run: Run, code: str) -> bool:
    """Check whether a run shows that one warning does not occur. `shrink` and `bisect` use the same rule.

    Args:
        run: A finished run.
        code: The code of a warning, such as "lost-write".

    Returns:
        False if the run has a finding with this code, or could have missed one.
    """
    from onethrone.harness.runs.series import goals
    from onethrone.harness.runs.series.record import outcome_of

    return outcome_of(run.verdict, goals.for_warning(code)) == "held"
