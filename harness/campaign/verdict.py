"""The verdict on a campaign: one object, which the exit code, the terminal and every file of the campaign show.

Invalid beats unknown beats valid.

*   *Invalid*: a run broke a promise, in a setting that expects none to be broken.  With `fail_on_complaints`, also a
    run whose servers themselves reported errors.
*   *Unknown*: nothing was run; a run is unknown, or the harness failed at it; a place or a setting that the plan names
    gave no run; the canary was not found in a world that the plan uses, so that the harness is blind there; a setting
    that plants a bug, or expects a violation, showed none; the harness failed at the canary since it was last found;
    or the campaign ended before its time.
*   *Valid*: none of these.

A setting may say `expect = "violation"`: its runs are there to be found out (a planted bug, a release with a known
bug).  What they break is no failure of the campaign; that they break nothing is a doubt.

Runs that the campaign itself cut short count against nobody, unless they broke a promise.  A run that is unknown
because of its hosts counts until its one repeat takes its place.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from onethrone.checker.catalog import rank
from onethrone.checker.results import Valid
from onethrone.checker.summary import Summary, append_sentences
from onethrone.harness.campaign.plan import HOSTS, SIMULATOR, VIOLATION, CampaignPlan
from onethrone.harness.campaign.totals import TIME_UP, CanaryStats, FailureGroup, Totals, quantity
from onethrone.harness.common import exit_codes

_COUNTED = "the plan counts these as failures."


@dataclass(frozen=True)
class CampaignVerdict:
    """What a campaign came to."""

    valid: Valid
    summary: Summary
    doubts: tuple[str, ...]
    """Why the verdict is unknown, or would be if nothing were broken."""
    blind: tuple[str, ...]
    """Worlds in which the canary should have been found, and was not."""
    harness_failed: int
    """Runs that failed in the harness, the canary's among them."""
    groups: tuple[FailureGroup, ...]
    """Distinct failures: those that nobody expected first, then broken safety, then the frequent ones."""
    expected: frozenset[str]
    """Settings that expect a violation."""
    complaints_fail: bool = False
    """Whether errors that servers themselves reported are failures."""

    @property
    def sentence(self) -> str:
        """The verdict in one line."""
        return self.summary.text

    @property
    def word(self) -> str:
        return {True: "valid", False: "invalid", "unknown": "unknown"}[self.valid]

    @property
    def exit_code(self) -> int:
        return exit_codes.of(self.valid)


def decide(plan: CampaignPlan, tally: Totals) -> CampaignVerdict:
    """The verdict on what the journal tells so far."""
    expected = frozenset(setting.name for setting in plan.settings if setting.expect == VIOLATION)
    broken = sum(counted.invalid for (_, setting, _), counted in tally.by.items() if setting not in expected)
    complained = sum(counted.complained for (_, setting, _), counted in tally.by.items() if setting not in expected)
    failing = complained if plan.fail_on_complaints else 0
    repeated = sum(bool(repeat.word) for repeat in tally.repeats.values())
    blind = _blind(plan, tally)
    doubts = tuple(_doubts(plan, tally, expected, blind))
    valid: Valid = False if broken or failing else "unknown" if doubts else True
    groups = sorted(
        tally.groups.values(),
        key=lambda group: (
            group.setting in expected,
            bool(group.failure.signature.bug),
            rank(group.failure.signature.promise),
            -sum(group.runs.values()),
        ),
    )
    errors = _complaints(complained, failing=bool(failing)) if complained else ""
    if failing and not broken:
        words = _two_parts(f"Invalid: servers themselves reported errors in {quantity(complained, 'run')}", _COUNTED)
    else:
        words = append_sentences(_summary(tally, valid, broken, doubts, groups, expected), errors)
    words = append_sentences(
        words,
        tally.total.longest.sentence,
        f"Repeated because of the hosts: {quantity(repeated, 'run')}." if repeated else "",
    )
    return CampaignVerdict(
        valid,
        words,
        doubts,
        blind,
        tally.total.harness + sum(flown.harness for flown in tally.canary.values()),
        tuple(groups),
        expected,
        plan.fail_on_complaints,
    )


def workers_of(plan: CampaignPlan) -> dict[str, str]:
    """Every place that the plan names, and its name for people."""
    places = {ensemble: f"the ensemble {ensemble}" for ensemble in plan.hosts.ensembles}
    return places | ({SIMULATOR: "the simulator"} if plan.simulator.processes else {})


def _blind(plan: CampaignPlan, tally: Totals) -> tuple[str, ...]:
    used = {HOSTS: bool(plan.hosts.ensembles), SIMULATOR: bool(plan.simulator.processes)}
    ours = {
        world
        for world in used
        if any(world in setting.on and setting.system_name == plan.canary.system for setting in plan.settings)
    }
    return tuple(
        world
        for world in used
        if used[world] and world in ours and plan.canary.bug and not tally.canary.get(world, CanaryStats()).found
    )


def _doubts(plan: CampaignPlan, tally: Totals, expected: frozenset[str], blind: tuple[str, ...]) -> list[str]:
    total, doubts = tally.total, []
    if not total.runs:
        doubts.append("nothing was run")
    for place, name in workers_of(plan).items():
        at = tally.places.get(place)
        if at is None or not at.judged:
            failed = f": {quantity(at.harness, 'try', 'tries')} failed in the harness" if at and at.harness else ""
            doubts.append(f"{name} gave no run{failed}")
    if total.unknown:
        harness = f", {total.harness} of them because the harness failed" if total.harness else ""
        doubts.append(f"{quantity(total.unknown, 'run is', 'runs are')} unknown{harness}")
    doubts += _of_canary(plan, tally, blind)
    for setting in plan.settings:
        of_it = [counted for key, counted in tally.by.items() if key[1] == setting.name]
        runs = sum(counted.runs - counted.cut for counted in of_it)
        if any(counted.invalid for counted in of_it):
            continue
        bug = tally.planted.get(setting.name)
        if bug and runs:
            doubts.append(f"bug {bug!r}, planted by setting {setting.name!r}, was not found in {quantity(runs, 'run')}")
        elif setting.name in expected:
            doubts.append(f"setting {setting.name!r} expects a violation, and {quantity(runs, 'run')} showed none")
        elif total.runs and not runs:
            doubts.append(f"setting {setting.name!r} gave no run")
    if tally.over not in (None, "", TIME_UP):
        doubts.append(f"it ended before its time: {tally.over}")
    if tally.over == TIME_UP and (left := sum(o.begun and o.job.kind == "simulate" for o in tally.open.values())):
        doubts.append(f"{quantity(left, 'batch was', 'batches were')} begun and not counted")
    return doubts


def _of_canary(plan: CampaignPlan, tally: Totals, blind: tuple[str, ...]) -> Iterator[str]:
    for world, where in ((HOSTS, "on hosts"), (SIMULATOR, "in the simulator")):
        flown = tally.canary.get(world, CanaryStats())
        if world in blind:
            runs = quantity(flown.runs, "run")
            yield f"the harness is blind {where}: the canary {plan.canary.bug} was not found in {runs}"
        elif flown.failing:  # a canary that is due is tried again and again, so no other run shows that hosts died
            yield f"the harness failed {where} in {quantity(flown.failing, 'run')} of the canary since it was last found"


def _summary(
    tally: Totals,
    valid: Valid,
    broken: int,
    doubts: tuple[str, ...],
    groups: list[FailureGroup],
    expected: frozenset[str],
) -> Summary:
    total = tally.total
    hosts = sum(counted.runs for key, counted in tally.by.items() if key[0] == HOSTS)
    seen = f"{quantity(total.runs, 'run')} ({quantity(hosts, 'on hosts', 'on hosts')})"
    if valid is False:
        unexpected = [group for group in groups if group.setting not in expected]
        real = sum(1 for group in unexpected if not group.failure.signature.bug)
        planted = len(unexpected) - real
        if not real:
            kinds = f"only what was planted failed, in {quantity(planted, 'distinct way')}"
        else:
            kinds = quantity(real, "distinct failure") + (f", and {planted} of planted bugs" if planted else "")
        return _two_parts(f"Invalid: {kinds}", f"{quantity(broken, 'of', 'of')} {seen} broke a promise.")
    if valid == "unknown":
        more = f" (and {quantity(len(doubts) - 1, 'more reason')})" if len(doubts) > 1 else ""
        return _two_parts(f"Unknown: {doubts[0]}{more}", f"{seen}.")
    found = sum(counted.invalid for (_, setting, _), counted in tally.by.items() if setting in expected)
    wanted = f", but for {quantity(found, 'run')} that had to break one and did" if expected else ""
    sentence = f"Valid: every promise held in {seen}{wanted}."
    return Summary(sentence, sentence, "")


def _two_parts(headline: str, details: str) -> Summary:
    return Summary(f"{headline}; {details}", headline, details[:1].upper() + details[1:])


def _complaints(runs: int, *, failing: bool) -> str:
    """What servers themselves reported, as a sentence that follows the verdict."""
    what = f"themselves reported errors in {quantity(runs, 'run')}"
    return f"Besides, servers {what}; {_COUNTED}" if failing else f"Servers {what}."
