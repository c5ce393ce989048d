"""A measurement in words and lines, for the terminal and for the page."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from onethrone.checker.plural import plural
from onethrone.harness.experiments.failover.metrics import Comparison, Distribution, Failover, FailoverRow, Metric
from onethrone.harness.experiments.failover.rounds import Outcome

NAMES: dict[Metric, str] = {
    "without_leader": "without a leader",
    "without_writes": "without writes",
    "failures": "rounds without a leader in time",
}

IN_TITLE = ("version", "sha256")
"""Settings that say no more to people than the title does."""

_OUTCOMES: dict[Outcome, str] = {
    "no leader": "without a leader in time",
    "not verified": "whose fault was not verified",
    "starved": "on starved hosts, left out",
    "unknown": "unknown, repeated",
}


def headline(found: Failover) -> str:
    """The answer in one sentence."""
    if found.broken:
        return f"Invalid: {plural(len(found.broken), 'run')} broke a promise"
    if found.to_go:
        return f"{plural(found.to_go, 'round is', 'rounds are')} still to be measured"
    if found.compared is not None:
        worse, few = found.compared.count("worse"), found.compared.count("too few rounds")
        if worse:
            return f"{worse} of {plural(len(found.compared.samples), 'sample')} got worse since the baseline"
        return f"{plural(few, 'sample has', 'samples have')} too few rounds to decide" if few else "Nothing got worse"
    medians = [(row.without_leader.median_ms, row.system, row.fault) for row in found.rows if row.without_leader]
    if not medians:
        return "No time without a leader could be measured"
    slowest, system, fault = max(medians)
    return f"The longest median time without a leader is {duration(slowest)}: {system}, {fault}"


def systems(found: Failover) -> dict[str, str]:
    """Each system with its version and settings: "etcd 3.4.23, heartbeat_ms 100, election_ms 1000"."""
    return {
        row.system: ", ".join(
            [row.title, *(f"{name} {value}" for name, value in row.settings.items() if name not in IN_TITLE)]
        )
        for row in found.rows
    }


def notes(row: FailoverRow) -> str:
    """What is special about the rounds of a row: "leader kept in 3 rounds; 1 round without a leader in time"."""
    kept = [f"leader kept in {plural(row.kept, 'round')}"] if row.kept else []
    others = [f"{plural(row.counts[what], 'round')} {said}" for what, said in _OUTCOMES.items() if what in row.counts]
    return "; ".join(kept + others)


def duration(ms: float | None) -> str:
    """`5 ms`, `1.21 s`; of no number, a dash."""
    if ms is None:
        return "–"
    return f"{ms:.0f} ms" if ms < 1000 else f"{ms / 1000:.{2 if ms < 10_000 else 0}f} s"


def change(sample: Comparison) -> str:
    """What became of a sample: `without a leader: 1.21 s -> 1.80 s, worse (p = 0.0001)`."""
    before, after = (f"{n:.0%}" if sample.figure == "failures" else duration(n) for n in (sample.before, sample.after))
    return f"{NAMES[sample.figure]}: {before} -> {after}, {sample.result} (p = {sample.chance:.2g})"


def table(found: Failover) -> str:
    """Everything for the terminal."""
    lines = [headline(found) + ".", ""]
    lines += _aligned([("fault", "system", "", "rounds", "min", "median", "90 %", "99 %", "max", ""), *_rows(found)])
    lines += ["", *(f"{system}: {what}" for system, what in systems(found).items())]
    lines += [f"{run.run}: {run.summary}" for run in found.broken]
    if found.compared is not None:
        lines += ["", f"Compared with {found.compared.file}; worse is p < {found.compared.level:.2g}:"]
        lines += [f"{sample.system}, {sample.fault}, {change(sample)}" for sample in found.compared.samples]
    return "\n".join(lines)


def _rows(found: Failover) -> Iterator[tuple[str, ...]]:
    for fault in found.faults:
        for row in found.rows:
            if row.fault == fault:
                yield fault, row.system, NAMES["without_leader"], *_numbers(row.without_leader), notes(row)
                yield "", "", NAMES["without_writes"], *_numbers(row.without_writes), ""


def _numbers(spread: Distribution | None) -> tuple[str, ...]:
    if spread is None:
        return "0", *["–"] * 5
    lengths = (spread.min_ms, spread.median_ms, spread.p90_ms, spread.p99_ms, spread.max_ms)
    return str(spread.rounds), *map(duration, lengths)


def _aligned(rows: Sequence[Sequence[str]]) -> list[str]:
    """Columns of words to the left, those of numbers to the right."""
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return [
        "  ".join(
            cell.rjust(width) if 3 <= place < 9 else cell.ljust(width)
            for place, (cell, width) in enumerate(zip(row, widths, strict=True))
        ).rstrip()
        for row in rows
    ]
