"""How a sweep ended, in words."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from onethrone.checker.catalog import CODES
from onethrone.checker.plural import plural
from onethrone.harness.simulator.progress import length
from onethrone.harness.simulator.sweep import LISTED_MAX, SweepTally

SHOWN_MAX = 20
NEVER_SHOWN_MAX = 8


def _summary(tally: SweepTally) -> str:
    return f"{_verdict_line(tally)} {tally.longest.sentence}".rstrip()


def _verdict_line(tally: SweepTally) -> str:
    runs = f" ({plural(tally.simulations, 'run')})" if tally.simulations > tally.runs else ""
    seen = f"{plural(tally.runs, 'seed')}{runs}, {length(tally.seconds)} of simulated time"
    if tally.valid is False:
        promises = ", ".join(f"{promise} in {count}" for promise, count in sorted(tally.broken.items()))
        return f"Invalid: {tally.counts[False]} of {seen}: {promises}."
    if tally.valid == "unknown":
        reasons = [*tally.problems]
        if tally.counts["unknown"]:
            first = next((ended for ended in tally.failing), None)
            why = f" (seed {first.seed}: {first.summary.strip().splitlines()[-1]})" if first else ""
            reasons.append(f"{plural(tally.counts['unknown'], 'run is', 'runs are')} unknown{why}")
        return f"Unknown: {'; '.join(reasons) or 'nothing was run'} ({seen})."
    return f"Valid: {seen}, and every promise was kept."


def _format_sweep(result: dict[str, Any]) -> str:
    """`result` is what `onethrone simulate --json` prints."""
    lines = [result["summary"]]
    if result["valid"] is False:  # otherwise the summary says them
        lines += [f"besides: {trouble}" for trouble in result["troubles"]]
    if not result["seeds"]:  # there is nothing to tell of
        return "\n".join(lines)
    lines += [f"{code} in {plural(seeds, 'seed')}: {CODES[code].title}" for code, seeds in result["codes"].items()]
    for promise, share in result["again"].items():
        low, high = share["interval_95"]
        lines.append(
            f"{promise} broke in {share['runs']} of {plural(share['of'], 'run')}: {100 * (share['share'] or 0):.1f} % "
            f"(95 % interval {100 * low:.1f} to {100 * high:.1f} %)"
        )
    if result["canary"]["runs"]:
        of = plural(result["canary"]["runs"], "run")
        lines.append(f"canary: a planted bug was found in {result['canary']['found']} of {of}")
    reached, never = len(result["reached"]), result["never_reached"]
    lines.append(f"marks: {plural(reached, 'rare branch', 'rare branches')} reached" + _unreached(never))
    lines.append(
        f"{result['seeds_per_s']} seeds/s, {result['simulated_s_per_s']} simulated seconds a second on "
        f"{plural(result['workers'], 'worker')} ({result['simulated_s_per_core_s']} on one core), {result['wall_s']} s"
    )
    if result["deaths_of_workers"]:
        lost = plural(result["deaths_of_workers"], "batch lost its worker", "batches lost their worker")
        lines.append(f"run again: {lost}")
    more = result["counts"].get("false", 0) + result["counts"].get("unknown", 0) - len(result["failing"][:SHOWN_MAX])
    if more > 0:
        lines.append(f"{more} more than these failed (--json names the first {LISTED_MAX}):")
    for failing in result["failing"][:SHOWN_MAX]:
        lines.append(f"  seed {failing['seed']}: {failing['summary'].strip().splitlines()[0]}")
        lines += [f"    {failure.strip().splitlines()[-1]}" for failure in failing["failures"]]
        if failing["run"]:
            lines.append(f"    kept:  {failing['run']}")
        lines.append(f"    again: {failing['repeat']}")
    return "\n".join(lines)


def _unreached(marks: Sequence[str]) -> str:
    if not marks:
        return ", all"
    names = ", ".join(marks[:NEVER_SHOWN_MAX])
    more = f" and {len(marks) - NEVER_SHOWN_MAX} more (--json names them)" if len(marks) > NEVER_SHOWN_MAX else ""
    return f"; never: {names}{more}"
