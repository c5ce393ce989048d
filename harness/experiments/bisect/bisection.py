"""The state of a bisection and its answer: `bisect.json` in its folder.

`--resume` takes the question from this file, and the runs from the journal of the series.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Any, Literal, NamedTuple

import msgspec

from onethrone.checker.history import JSON_ERRORS, describe_json_error
from onethrone.checker.plural import plural
from onethrone.harness import UsageError
from onethrone.harness.common import files
from onethrone.harness.common.terminal import Row
from onethrone.harness.experiments.bisect.search import State, changes, miss_probability, next_to_try, releases_left
from onethrone.harness.experiments.bisect.versions import Installer
from onethrone.harness.series.record import Outcome

FILE = "bisect.json"


class ReleaseRun(msgspec.Struct, frozen=True):
    """One run of the schedule with one release."""

    outcome: Outcome
    run: str
    """Its folder, in the bisection's."""
    summary: str


class Release(msgspec.Struct):
    """A version, and its runs so far."""

    version: Annotated[str, msgspec.Meta(pattern=r"^[A-Za-z0-9][A-Za-z0-9.!+_-]{0,39}\Z")]
    runs: list[ReleaseRun] = []
    skipped: str = ""
    """Why it cannot be fetched, or cannot run on the hosts."""

    @property
    def why_unknown(self) -> str:
        """The reason for skipping it, or else that of its last unknown run, on one line."""
        reasons = [self.skipped, *(run.summary for run in reversed(self.runs) if run.outcome == "unknown")]
        return next(filter(None, reasons), "").partition("\n")[0]

    def count(self, outcome: Outcome) -> int:
        return sum(run.outcome == outcome for run in self.runs)


class BisectAnswer(NamedTuple):
    """The result so far.  `release` is the first one that differs; None if no single one can be named."""

    sentence: str
    release: str | None = None
    kind: Literal["first good", "first bad"] | None = None
    sure: float | None = None
    """The probability that a bad release fails at least once in as many runs as the good one had."""

    @property
    def confidence(self) -> str:
        """`sure` as a sentence; empty if there is no change."""
        if self.sure is None:
            return ""
        return f"A bad release had a {100 * self.sure:.0f} % chance of failing at least one of its runs"


class Bisection(msgspec.Struct, kw_only=True):
    """The question, and the runs of each release so far."""

    onethrone: str
    started: str = msgspec.field(name="began")
    source: str
    """The run, or the schedule, that was given."""
    system: str
    guarantee: str
    hosts: str
    runs_per_release: Annotated[int, msgspec.Meta(ge=1, lt=1 << 31)] = msgspec.field(name="asked")
    """Runs of each release that is tried."""
    releases: Annotated[list[Release], msgspec.Meta(min_length=2)]
    """The oldest first."""
    failed: str = ""
    """The version that the given run failed with: it is bad, whatever its other runs show."""
    installer: Installer | None = None
    """None: the system fetches its own releases."""

    def state(self, release: Release) -> State:
        if len(release.runs) < self.runs_per_release and not release.skipped:
            return "untried"
        if release.count("violated") or release.version == self.failed:
            return "bad"
        return "good" if release.count("held") == len(release.runs) and not release.skipped else "unknown"

    @property
    def states(self) -> list[State]:
        return [self.state(release) for release in self.releases]

    def next(self) -> Release | None:
        """The release to try next; None: there is an answer.

        The one that failed goes first: whether the schedule shows the failure again is worth knowing at once.
        """
        for release in self.releases:
            if release.version == self.failed and self.state(release) == "untried":
                return release
        index = next_to_try(self.states)
        return None if index is None else self.releases[index]

    def runs_left(self) -> int:
        """How many more runs it takes in the worst case, if each release can be judged."""
        release = self.next()
        if release is None:
            return 0
        return max(1, releases_left(self.states)) * self.runs_per_release - len(release.runs)

    def answer(self) -> BisectAnswer:
        """The answer from the runs so far.  It is final when `next` returns None."""
        transitions, states = changes(self.states), self.states
        if len(transitions) > 1:
            decided = [
                f"{r.version} is {s}" for r, s in zip(self.releases, states, strict=True) if s in ("bad", "good")
            ]
            return BisectAnswer(f"No single release explains the results: {', '.join(decided)}")
        if not transitions:
            return BisectAnswer(self._unchanged(states))
        (before, after), fixed = transitions[0], states[transitions[0].before] == "bad"
        kind: Literal["first good", "first bad"] = "first good" if fixed else "first bad"
        old, new = self.releases[before].version, self.releases[after].version
        sure = self._confidence(self.releases[after if fixed else before])
        if after - before > 1:
            between = ", ".join(release.version for release in self.releases[before + 1 : after])
            return BisectAnswer(
                f"The {kind} release is {new} or an earlier one, because the results for {between} are inconclusive",
                sure=sure,
            )
        behavior = "is violated" if fixed else "holds"
        return BisectAnswer(
            f"{self.system} {new} is the {kind} release: {self.guarantee} {behavior} up to {old}", new, kind, sure
        )

    def _unchanged(self, states: Sequence[State]) -> str:
        if "bad" in states:
            return f"No change found: every release with a conclusive result violates {self.guarantee}"
        if "good" in states:
            return f"No change found: {self.guarantee} holds in every release with a conclusive result"
        return "No release gave a conclusive result"

    def _confidence(self, good: Release) -> float:
        bad = [release for release in self.releases if self.state(release) == "bad"]
        violated, held = (sum(release.count(outcome) for release in bad) for outcome in ("violated", "held"))
        return round(1 - miss_probability(violated, violated + held, good.count("held")), 3)

    def to_dict(self) -> dict[str, Any]:
        """The object in `bisect.json`: with the answer and each release's state, for other programs."""
        fields: dict[str, Any] = msgspec.to_builtins(self)
        for release, state in zip(fields["releases"], self.states, strict=True):
            release["state"] = state
        return {"answer": {**self.answer()._asdict(), "complete": self.next() is None}, **fields}


def load(folder: Path) -> Bisection:
    """Raises UsageError."""
    file = folder / FILE
    try:
        return msgspec.json.decode(files.read_saved(file), type=Bisection)
    except OSError as error:
        raise UsageError(f"{file}: cannot resume the bisection: {error.strerror}") from None
    except JSON_ERRORS as error:
        raise UsageError(
            f"{file}: the file is corrupt, so start a new bisection: {describe_json_error(error)}"
        ) from None


def rows(bisection: Bisection) -> list[Row]:
    """For a terminal: the releases that were tried, and how sure the answer is."""
    tried: dict[State, list[Release]] = {"bad": [], "good": [], "unknown": [], "untried": []}
    for release in bisection.releases:
        tried[bisection.state(release)].append(release)
    bad = (
        f"{each.version} (failed {each.count('violated')} of {plural(len(each.runs), 'run')})" for each in tried["bad"]
    )
    good = (
        f"{', '.join(release.version for release in tried['good'])} ({plural(bisection.runs_per_release, 'run')} each)"
    )
    sure = bisection.answer().sure
    return [
        ("Bad", ", ".join(bad)),
        ("Good", good if tried["good"] else ""),
        ("No result", [f"{release.version}: {release.why_unknown}" for release in tried["unknown"]]),
        (
            "Confidence",
            "" if sure is None else f"{100 * sure:.0f} % chance that a bad release would have failed at least one run",
        ),
    ]
