"""Run a failing case as a regression test.  The tests that `onethrone shrink` writes use this module.

Example:
    ```python
    from onethrone.testing import failing_case

    CASE = failing_case('{"guarantee": "evidence", "seed": 3, ...}')


    def test_evidence_holds() -> None:
        run = CASE.run(bug="half-quorum")  # "" is the correct server
        assert "evidence" not in run.violated, run.summary
    ```
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from onethrone import _old_api
from onethrone.checker import synonyms
from onethrone.harness.common import provenance
from onethrone.harness.shrink.case_file import SavedCase, parse

if TYPE_CHECKING:
    from onethrone.api import Run

__all__ = ["CaseRun", "FailingCase", "failing_case", "find_project", "held"]


@dataclass(frozen=True)
class CaseRun:
    """The result of running a case.

    Attributes:
        violated: The names of the promises that were violated, such as `unique-leader`.
        summary: The verdict as text, for the message of an assertion.
    """

    violated: Sequence[str]
    summary: str


class FailingCase:
    """A simulated run that violated a promise.  Get one from `failing_case`.

    It fixes the seed, the ensemble, the simulation parameters and the schedule, so every run of it is identical.
    """

    def __init__(self, case: SavedCase) -> None:
        """Wrap a parsed case.

        Args:
            case: The case, in an internal format.
        """
        self._case = case

    @property
    def guarantee(self) -> str:
        """The name of the promise that the case violated when it was saved."""
        return self._case.guarantee

    def run(self, bug: str = "") -> CaseRun:
        """Run the case in the simulator.  It needs no hosts and no network.

        Args:
            bug: The name of a planted bug (`onethrone list bugs`), or "" for the correct server.

        Returns:
            The violated promises, and the verdict.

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
        UsageError: The text is not a valid case.  The message names the field that is wrong.
    """
    return FailingCase(parse(text))


def find_project(here: Path, path: str, files: Sequence[str], *, written_in: str) -> Path:
    """Find the folder of your code, for a test that you may have moved.

    A test that has moved searches the folders above it, up to the root of its repository.  It skips the folders of
    runs, which hold copies.

    Args:
        here: The folder of the test.
        path: The relative path to the code, from the folder in which the test was written.
        files: The files by which to recognize that code.
        written_in: The end of the path of the folder in which the test was written.

    Returns:
        The folder that has more of these files than any other, or else `path` from `here`.  It may lack some.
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
    """Whether a run shows that one promise held, by the rule that `shrink` and `bisect` use.

    A short schedule often leaves other promises untested, so that its run as a whole is unknown.

    Args:
        run: A run that is over.
        guarantee: A name such as "durability".

    Returns:
        False if the promise was violated, or not judged, or if a doubt concerns it or the whole run.
    """
    from onethrone.harness.series.record import outcome_of

    names = [result.name for result in run.verdict.results]
    return outcome_of(run.verdict, synonyms.resolve(guarantee, names)) == "held"


_old_api.add_aliases(globals())
