"""The schedule of a run, drawn from its seed: on hosts and in the simulator it is drawn in the same way."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any

import msgspec

from onethrone.checker import schema, synonyms
from onethrone.checker.facts.names import allowance_ns
from onethrone.checker.watch import longest_clock_ns
from onethrone.harness import Message, Option, UsageError
from onethrone.harness.systems.interface import Profile
from onethrone.nemesis import storm
from onethrone.nemesis.faults import KINDS, Draw, default_kinds
from onethrone.nemesis.kinds.backends import POWER
from onethrone.nemesis.kinds.dns import ANSWERS
from onethrone.nemesis.member_rounds import Changes
from onethrone.nemesis.schedule import Schedule
from onethrone.nemesis.timeline import timed


def draw(
    run: Mapping[str, Any],
    duration_s: float,
    detect_s: float,
    *,
    capabilities: Collection[str],
    kinds: Collection[str] = (),
    usual: Draw = Draw.SERVERS,
    cannot: Collection[str] = (),
    typical_boot_s: float = 0.0,
    restart_s: float = 0.0,
    variety: storm.Variety = storm.NO_VARIETY,
    isolate_leader: bool | None = None,
    changes: Changes = storm.USUAL_CHANGES,
) -> Schedule:
    """The schedule for a run whose op `run` has this value.

    `capabilities` are those of every host, `kinds` those to draw from (empty is the `usual` ones that hosts can
    do), `cannot` kinds that make no sense for the system.  For the rest see `nemesis.storm.draw`.  Raises
    ScheduleError.
    """
    run_op = msgspec.convert(run, schema.RunOp)
    kinds = [kind for kind in kinds or _possible_kinds(usual, capabilities) if kind not in cannot]
    settle_s = storm.SETTLE_S + typical_boot_s
    tolerated = run_op.quorums().tolerated_failures()
    if run_op.groups is not None:
        tolerated = min(tolerated, 1)  # any three servers may come to form a group, and it has to recover too
    return storm.draw(
        run["seed"],
        len(run_op.voters),
        duration_s,
        capabilities=capabilities,
        kinds=kinds,
        pace=storm.Pace(detect_s, settle_s, recovery_phase_s(run), restart_s, run_op.speedup, allowances_s(run_op)),
        variety=variety,
        tolerated_failures=tolerated,
        isolate_leader=isolate_leader,
        changes=changes,
    )


def allowances_s(run: schema.RunOp) -> dict[str, float]:
    """By answer, how long a wrong name may outlast its fault in this run."""
    lookups = [msgspec.convert({"answer": answer}, schema.Lookups) for answer in ANSWERS]
    return {each.answer: allowance_ns(each, run.lookup_times) / 1e9 for each in lookups}


def usual_draw(profile: Profile, has_spares: bool = False) -> Draw:
    """Which kinds are drawn on hosts against this system if none are asked for."""
    if profile.lease:
        return Draw.STORES | Draw.CANDIDATES
    usual = Draw.SERVERS | Draw.SPARES if has_spares else Draw.SERVERS
    return usual | Draw.DURABLE if profile.features.survives_power_cut else usual


def recovery_phase_s(run: Mapping[str, Any]) -> float:
    """How long a recovery phase may take: a third longer than the claimed bounds, or it could prove nothing.

    A fast run sets aside time only for its fast bounds.  If it misses one, it takes longer.
    """
    return round(longest_clock_ns(msgspec.convert(run, schema.RunOp).at_fast_bounds()) / 1e9, 3)


def by_times(schedule: Schedule, where: str) -> Schedule:
    """The schedule for `--repeat times`.  Raises UsageError if no run has recorded how long its conditions took."""
    if not schedule.waited_s and any(fault.after or fault.until for fault in schedule.faults):
        raise UsageError(
            "it has conditions, but no recorded times to repeat",
            where=where,
            remedy=Message("Give the folder of a run that used it, or leave out ", Option("repeat"), " times."),
        )
    return timed(schedule)


def check_events(schedule: Schedule, events: Collection[str], where: str) -> None:
    """Whether the system has every event that a fault waits for.  Raises UsageError."""
    for fault in schedule.faults:
        if fault.when is not None and synonyms.resolve(fault.when.event, events) not in events:
            raise UsageError(
                f"{fault.id}: when.event: the system has no event {fault.when.event!r}",
                where=where,
                remedy=f"It has: {', '.join(events)}." if events else "It has none, so no fault can wait for one.",
            )


def _possible_kinds(usual: Draw, capabilities: Collection[str]) -> list[str]:
    """Hosts that can really lose their power would, and take minutes to boot.  The user has to ask for that."""
    usual &= ~Draw.DURABLE if POWER.name in capabilities else usual
    return [kind for kind in default_kinds(usual) if KINDS[kind].works_with(capabilities)]
