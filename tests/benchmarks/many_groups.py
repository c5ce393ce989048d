"""The history of a run with dozens of groups: what servers report, and hardly anything else.

Ten minutes of a run of five servers are simulated, with servers killed and paused, and told as a run of `GROUPS`
groups: in each, the servers do what they did in the simulation, a little later.  Every twentieth state comes with an
error that the system reported.  A longer history is these ten minutes over and over (`tests.benchmarks.long_history`).

    write(path, 3_000_000)      # some 7 hours
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec

from onethrone.checker.history import Op, encode
from onethrone.harness.simulator.parameters import SimulationParameters
from onethrone.harness.simulator.run import simulate
from onethrone.harness.simulator.simulated_run import SimulatorSettings
from tests.benchmarks.long_history import STRETCH_S, Later

GROUPS = 40
COMPLAINTS_EVERY = 20


def write(path: Path, states: int) -> Counter[str]:
    """Writes a history of at least so many states; returns how many there are of each `f`."""
    parameters = SimulationParameters(client_rate=0.1, fault_types=("kill", "pause"))
    run = simulate(1, parameters=parameters, settings=SimulatorSettings(duration_s=STRETCH_S, observers=0))
    assert run.valid is True, run.verdict.summary
    begin, *middle = run.ops
    names = [f"g{number}" for number in range(GROUPS)]
    begin = msgspec.structs.replace(
        begin, value=begin.value | {"groups": {name: list(begin.value["ensemble"]) for name in names}}
    )
    stretches = -(-states // (GROUPS * sum(op.f == "state" for op in middle)))
    counts: Counter[str] = Counter()
    with path.open("wb") as file:
        for index, op in enumerate(_ops(begin, middle, names, [Later(run, n, 1) for n in range(stretches)])):
            op.index = index
            file.write(encode(op))
            counts[op.f] += 1
    return counts


def _ops(begin: Op, middle: list[Op], names: list[str], stretches: list[Later]) -> Iterator[Op]:
    yield begin
    end_phase = next(n for n, op in enumerate(middle) if op.f == "phase" and op.value["phase"] == "end")
    states = 0
    for later in stretches:
        last = later is stretches[-1]
        for n, op in enumerate(middle):
            if isinstance(op.process, int):
                if n < end_phase:
                    yield from later.requests(op)
                elif last:
                    yield later.final_read(op)
            elif op.f in ("state", "stored"):
                for number, name in enumerate(names):
                    yield _of_group(later.report(op), name, number)
                    states += 1
                    if states % COMPLAINTS_EVERY == 0:
                        said = {"signature": f"LearnerHandler: {name} is late", "line": "WARN " + 100 * "."}
                        yield msgspec.structs.replace(later.report(op), f="complaint", value=said)
            elif last or (n < end_phase and op.process != "controller"):
                yield later.report(op)


def _of_group(op: Op, name: str, number: int) -> Op:
    value: dict[str, Any] = {"group": name, **op.value}
    host_time = None if op.host_time is None else op.host_time + number
    return msgspec.structs.replace(op, time=op.time + number, host_time=host_time, value=value)
