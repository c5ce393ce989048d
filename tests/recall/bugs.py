"""The known bugs: those in the libraries' recipes, planted or real, and the server bugs of tests/findings/README.md."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from onethrone.checker import history
from onethrone.harness.results.timeline.timeline import Timeline
from onethrone.plugins.known_bugs import finding_signatures, findings
from tests.findings import rows
from tests.findings.rows import Run
from tests.recall import libraries

REAL = "real"
"""Stands for the library of a bug from tests/findings/README.md, which has no recipe."""
TRIGGERED = "MUTANT made a difference"
"""What a planted bug logs when the function `differs` makes it depart from the correct code."""

Symptom = Callable[[Run], bool]


@dataclass(frozen=True)
class Bug:
    name: str
    library: str
    seed: int
    """Fixed before any measurement.  Never change one to get a find."""
    system: str
    setting: str = ""
    """What `--set` needs for the system to have the bug."""
    cure: str = ""
    """What `--set` needs for the control; empty if we cannot run one."""
    symptom: Symptom | None = None
    """Tells this bug from others in a real release.  Without it, any violation will do."""
    hosts: str = "lab:3"
    """Of a default run.  A campaign chooses its own.  `more_options` can override both."""
    more_options: tuple[str, ...] = ()
    budget_s: float = libraries.CAMPAIGN_MINUTES * 60
    """The length of its campaign."""
    is_expected: bool = False
    """Whether a campaign of that length is expected to find it."""
    is_planted: bool = False
    """Whether the control is the same program with the bug switched off, rather than a fixed release."""
    logs_its_trigger: bool = False

    @property
    def options(self) -> list[str]:
        return ["--system", self.system, *(["--set", self.setting] if self.setting else []), *self.more_options]

    def shows_in(self, run: Run) -> bool:
        return run.verdict.valid is False and (self.symptom is None or self.symptom(run))

    def is_found_in(self, run: Run) -> bool:
        """Like `shows_in`, but the bug must also have been triggered, which it cannot be in a control."""
        return self.shows_in(run) and (not self.logs_its_trigger or run.logged(TRIGGERED, host="**") > 0)


def resembles(title: str) -> Symptom:
    """The rule by which reports recognize a finding.  Unlike that of its row, it does not assume the row's schedule."""
    (finding,) = (finding for finding in findings.known_bugs(["leases"]) if title in finding.title)

    def shows(run: Run) -> bool:
        assert finding.explains is not None
        evidence = finding_signatures.SignatureEvidence(run.verdict, Timeline.of(history.read(run.folder)))
        return any(finding.explains(violation, evidence) for violation in run.verdict.violations)

    return shows


def violates(row: str, *guarantees: str) -> Symptom:
    """The symptom of a row whose own runs may be valid, and a violation that the bug can cause."""
    return lambda run: not set(guarantees).isdisjoint(run.verdict.violated) and rows.FINDINGS[row].shows(run)


REAL_BUGS = (
    Bug("p4394", REAL, 5100, "zookeeper", symptom=violates("p4394", "durability", "linearizable")),
    Bug("backoff", REAL, 5200, "zookeeper", symptom=resembles("stalls after a long partition")),
    Bug("stale-zxid", REAL, 5300, "zookeeper", symptom=resembles("stale zxid")),
    Bug("nats-votes", REAL, 5400, "nats", "version=2.12.3", "version=2.12.4", resembles("forgets votes")),
    Bug("nats-two-leaders", REAL, 5500, "nats", "version=2.9.10", "version=2.10.12", resembles("NATS 2.9.10")),
    Bug("forgets-term", REAL, 5600, "pysyncobj", "version=0.3.14", "version=0.3.16", resembles("forgets its term")),
    Bug("counts-itself", REAL, 5700, "pysyncobj", "version=0.3.7", "version=0.3.8", resembles("counts itself")),
    Bug(
        "two-removals",
        REAL,
        6000,
        "pysyncobj",
        "version=0.3.17",
        symptom=resembles("removes its followers"),
        is_expected=True,
    ),
    Bug("nomad-handover", REAL, 6100, "nomad", "version=1.11.3", symptom=rows.stuck_handover, is_expected=True),
    Bug(
        "zookeeper-own-name",
        REAL,
        5800,
        "zookeeper",
        "flags=-Dzookeeper.electionPortBindRetry=0",
        "config=quorumListenOnAllIPs=true",
        rows.cannot_bind,
    ),
    Bug(
        "etcd-hung-sync",
        REAL,
        5900,
        str(rows.HERE / "candidates" / "etcd_lease.toml"),
        symptom=violates("etcd-hung-sync", "mutual-exclusion", "lease-expiry"),
        hosts="lab:6",
    ),
)
"""By the names of their rows.  They get none of the timeouts or the load of the rows' plans."""


def bug_of(name: str, library: str, recipe: libraries.Recipe) -> Bug:
    """Returns the planted or real bug that the recipe lists under this name."""
    mutant, build = recipe.bugs[name], libraries.BUILDS / library
    is_planted = not mutant.affected

    def may_be_this_bug(run: Run) -> bool:
        # The unchanged system has bugs too. The search must go on after those, and their control would fail anyway.
        if is_planted and findings.match(run.verdict, Timeline.of(history.read(run.folder))):
            return False
        if mutant.faults and set(mutant.faults).isdisjoint(run.verdict.counts["faults_verified"]):
            return False
        if mutant.logs and not run.logged(mutant.logs):
            return False
        return not (mutant.violates and set(mutant.violates).isdisjoint(run.verdict.violated))

    return Bug(
        name,
        library,
        mutant.seed,
        system=recipe.system or str(build / f"{library}.toml"),
        setting=recipe.switch.format(mutant=mutant.affected or name),
        cure=recipe.switch.format(mutant=mutant.fixed or "none"),
        symptom=may_be_this_bug,
        more_options=tuple(option.format(build=build) for option in mutant.options),
        budget_s=mutant.minutes * 60,
        is_expected=mutant.expected,
        is_planted=is_planted,
        logs_its_trigger=any("differs(" in edit.put.lower() for edit in mutant.edits),
    )


def known_bugs() -> list[Bug]:
    """Raises UsageError."""
    listed = []
    for folder in libraries.folders():
        recipe = libraries.recipe_of(folder)
        listed += [bug_of(name, folder.name, recipe) for name in recipe.bugs]
    return [*listed, *REAL_BUGS]
