"""`onethrone explore`: every order of events within bounds."""

from __future__ import annotations

import contextlib
import functools
import gc
import json
import os
import re
import shlex
import time
from datetime import UTC, datetime
from pathlib import Path
from types import FrameType
from typing import Any

import click

from onethrone.checker.plural import plural
from onethrone.harness import HarnessError, UsageError
from onethrone.harness.cli.options import JSON, QUIET, RESULTS, TRUST, Duration, dask_workers
from onethrone.harness.common import exit_codes, signals
from onethrone.harness.common.bug_names import check_bug
from onethrone.harness.common.progress import Progress, time_left
from onethrone.harness.explore import workers
from onethrone.harness.explore.convergence import CONVERGENCE_MS, NEVER_MS
from onethrone.harness.explore.counterexample import NAME, PathRunner, save_counterexample
from onethrone.harness.explore.search import Exploration, ShardFactory
from onethrone.harness.explore.state_space import ExplorationBounds, StateSpace
from onethrone.harness.results import folder as folders
from onethrone.harness.results.best_effort import report_in
from onethrone.harness.simulator.sweep import DaskClusterGone
from onethrone.node import bugs
from onethrone.node.protocol.server import Server

GIVE_UP_S = 10.0
"""Seconds after the first Ctrl-C in which further ones are ignored."""
_UNITS = {"M": 20, "G": 30, "T": 40}


class Size(click.ParamType):  # type: ignore[type-arg]  # generic in new versions of click only
    """Bytes, from `500M`, `4G` or `1T`."""

    name = "size"

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> int:
        match = re.fullmatch(r"([0-9]{1,6})([MGT])B?", str(value))
        if match is None:
            self.fail(f"{value} is not an amount of memory, such as 500M or 4G", param, ctx)
        return int(match[1]) << _UNITS[match[2]]


def _format_size(size: int) -> str:
    return f"{size >> 20}M" if size % 2**30 else f"{size >> 30}G"


@click.command("explore")
@click.option("--servers", type=click.IntRange(2, 7), default=3, help="Number of servers.")
@click.option("--crashes", type=click.IntRange(0, 9), default=0, help="Maximum number of crashes.")
@click.option("--partitions", type=click.IntRange(0, 9), default=0, help="Maximum number of partitions.")
@click.option("--epochs", type=click.IntRange(1, 99), default=2, help="Highest epoch to explore.")
@click.option("--writes", type=click.IntRange(0, 9), default=0, help="Maximum number of client writes.")
@click.option(
    "--reorderings",
    type=click.IntRange(0, 65_535),
    help="Maximum number of events that may overtake an earlier one. Default: no limit.",
)
@click.option("--bug", default="", metavar="NAME", show_default=False, help="Plant this bug in every server.")
@click.option("--until", metavar="10m", type=Duration(), help="Stop after this long. Default: no limit.")
@click.option(
    "--memory", "memory_max", metavar="4G", type=Size(), default="4G", help="Limit the memory of all processes."
)
@click.option("--jobs", type=click.IntRange(1, 256), default=1, help="Number of processes.")
@click.option("--scheduler", metavar="tcp://HOST:PORT", help="Run on the workers of this Dask cluster, not in --jobs.")
@click.option(
    "--resume", metavar="FILE", type=click.Path(path_type=Path), help="Continue an exploration that was stopped."
)
@TRUST
@RESULTS
@JSON
@QUIET
@click.pass_context
def explore(
    ctx: click.Context,
    servers: int,
    crashes: int,
    partitions: int,
    epochs: int,
    writes: int,
    reorderings: int | None,
    bug: str,
    until: float | None,
    memory_max: int,
    jobs: int,
    scheduler: str | None,
    resume: Path | None,
    trusted: bool,
    results: Path,
    as_json: bool,
    quiet: bool,
) -> int:
    """Try every order of messages, timeouts and faults within bounds, on our election server's own protocol core.

    \b
      onethrone explore                               the first election
      onethrone explore --crashes 1 --reorderings 0   a crash at any point
      onethrone explore --bug half-quorum

    Exit codes: 0 complete, no promise broken; 1 a promise was broken; 2 stopped before it was complete.
    """
    folders.check_writable(results)
    if resume is not None:
        for name in (*ExplorationBounds._fields, "bug"):
            if _was_passed(ctx, name):
                raise UsageError(f"--{name}: the exploration in {resume} has its own", remedy=f"Leave out --{name}.")
    else:
        bug = check_bug(bug, "")
    if scheduler and _was_passed(ctx, "jobs"):
        raise UsageError("--jobs: with --scheduler, each worker of the cluster is one job", remedy="Leave out --jobs.")
    make_shards = _shard_factory(jobs, scheduler, quiet)
    try:
        if resume is not None:
            exploration = _load(resume, make_shards, reorderings, trusted)
        else:
            bounds = ExplorationBounds(servers, crashes, partitions, epochs, writes)
            exploration = Exploration(StateSpace(bounds, bugs.load(bug) if bug else Server, bug), make_shards)
    except (workers.ShardLost, DaskClusterGone) as error:
        raise HarnessError(f"the exploration cannot begin: {error}") from None
    watch = _ExplorationWatch(exploration, reorderings, until, memory_max, quiet)
    with contextlib.closing(exploration), signals.handled(signals.TERMINATING, watch.interrupted):
        watch.run()
        result = _result(exploration, watch, results, resume)
    if "resume" in result:  # the file has the bounds of the ensemble, and nothing else
        argv = ["onethrone", "explore", "--resume", result["resume"]]
        options = {"reorderings": reorderings, "until": f"{until or 0:g}", "jobs": jobs, "scheduler": scheduler}
        for name, value in (options | {"results": results}).items():
            argv += [f"--{name}", str(value)] if _was_passed(ctx, name) else []
        if _was_passed(ctx, "memory_max") and not watch.out_of_memory:
            argv += ["--memory", _format_size(memory_max)]
        result["continue"] = shlex.join(argv)
    click.echo(json.dumps(result) if as_json else "\n".join(_format_result(result)))
    return exit_codes.of(result["valid"])


def _shard_factory(jobs: int, scheduler: str | None, quiet: bool) -> ShardFactory:
    if scheduler:
        dask_workers(scheduler, quiet)
        return functools.partial(workers.on_cluster, scheduler=scheduler)
    return functools.partial(workers.in_processes, count=jobs) if jobs > 1 else workers.in_this_process


def _was_passed(ctx: click.Context, name: str) -> bool:
    return ctx.get_parameter_source(name) not in (None, click.core.ParameterSource.DEFAULT)


def _load(file: Path, make_shards: ShardFactory, reorderings: int | None, trusted: bool) -> Exploration:
    try:
        exploration = Exploration.load(file, make_shards, trusted=trusted)
    except OSError as error:
        raise UsageError(f"{file}: cannot be read: {error.strerror}") from None
    if reorderings is not None and reorderings < exploration.reorderings:
        exploration.close()
        raise UsageError(
            f"--reorderings {reorderings}: the exploration in {file} is already past that",
            remedy=f"Give {exploration.reorderings} or more, or leave it out.",
        )
    return exploration


class _ExplorationWatch:
    """Runs an exploration until something stops it, and shows how far it is."""

    def __init__(
        self, exploration: Exploration, reorderings: int | None, until_s: float | None, memory_max: int, quiet: bool
    ) -> None:
        self.exploration = exploration
        self.reorderings = reorderings
        self.until_s = until_s
        self.memory_max = memory_max
        self.progress = Progress(quiet=quiet)
        self.stopped = ""
        """Why the exploration was stopped; "" if it was not."""
        self.interrupted_at: float | None = None
        self.out_of_memory = False
        self.lost = False
        """A shard is lost, so nothing can be saved."""
        self.started = time.monotonic()
        self.levels_logged = len(exploration.growth)

    def run(self) -> None:
        gc.collect()
        gc.freeze()
        gc.disable()  # no state refers to itself, and there are millions
        try:
            with self.progress.task():
                if self.exploration.run(self._is_broken, self._should_continue, self.reorderings):
                    self.stopped = ""  # it finished before it noticed the signal
        except workers.ShardLost as error:
            self.lose(error)
        finally:
            gc.enable()

    def lose(self, error: workers.ShardLost) -> None:
        self.stopped, self.lost = str(error), True

    def interrupted(self, number: int, frame: FrameType | None) -> None:
        """The search stops after its round, which never ends if a worker is frozen."""
        self.stopped = self.stopped or "interrupted"
        if self.interrupted_at is None:
            self.interrupted_at = time.monotonic()
            if not self.progress.quiet:  # not by `print`: the signal may have come in the middle of one
                with contextlib.suppress(OSError):
                    os.write(2, f"saving; to quit without saving, press Ctrl-C after {GIVE_UP_S:g} s\n".encode())
        elif time.monotonic() - self.interrupted_at > GIVE_UP_S:
            signals.interrupt(number, frame)

    def _is_broken(self, choices: list[int]) -> bool:
        return PathRunner(self.exploration.space, None).run_path(choices).valid is False

    def _should_continue(self) -> bool:
        now = time.monotonic()
        if self.until_s is not None and now - self.started > self.until_s:
            self.stopped = self.stopped or f"the time is up after {self.until_s:g} s"
        elif self.exploration.memory_needed > self.memory_max:
            self.out_of_memory = True
            self.stopped = self.stopped or f"it needs more than --memory {_format_size(self.memory_max)} to continue"
        self._show_progress()
        return not self.stopped

    def _show_progress(self) -> None:
        search = self.exploration
        if len(search.growth) > self.levels_logged:
            self.levels_logged, level = len(search.growth), search.growth[-1]
            self.progress.log(f"complete for {_orders(level.reorderings)}: {plural(level.states, 'state')}")
        self.progress.update(
            f"{plural(search.states, 'state')}, {search.waiting} waiting, {plural(search.reorderings, 'reordering')} "
            f"at depth {search.depth}, {search.transitions / (search.seconds or 1):.0f} transitions/s, "
            f"{search.memory >> 20} MB",
            # Nobody knows how many states there are before the search has seen them all.
            left=time_left(at_most_s=self.until_s and self.started + self.until_s - time.monotonic()),
        )


def _result(exploration: Exploration, watch: _ExplorationWatch, results: Path, resumed: Path | None) -> dict[str, Any]:
    space = exploration.space
    complete = exploration.counterexample is None and not watch.stopped
    result: dict[str, Any] = {
        "valid": "unknown",
        "bounds": space.bounds._asdict(),
        "bug": space.bug or None,
        "complete": complete,
        "every_order": exploration.every_order,
        "reorderings": exploration.explored,
        "states": exploration.states,
        "transitions": exploration.transitions,
        "depth": exploration.deepest,
        "settled": exploration.settled,
        "waiting": exploration.waiting,
        "out_of_bounds": exploration.out_of_bounds,
        "dismissed": exploration.dismissed,
        "longest_without_leader_s": exploration.longest_ms / 1000 if exploration.longest_ms < NEVER_MS else None,
        "jobs": exploration.shards,
        "core_s": round(exploration.seconds, 2),
        "wall_s": round(time.monotonic() - watch.started, 2),
        "transitions_per_core_s": round(exploration.transitions / (exploration.seconds or 1)),
        "growth": [level._asdict() for level in exploration.growth],
        "stopped": watch.stopped or None,
    }
    if exploration.counterexample is not None:
        result |= {"valid": False, "steps": len(exploration.counterexample)} | _save_counterexample(
            exploration, results
        )
    elif complete:
        result["valid"] = True if exploration.settled and exploration.longest_ms <= CONVERGENCE_MS else "unknown"
    else:
        try:
            saved = resumed if watch.lost else _save(exploration, results, resumed)
        except workers.ShardLost as error:
            watch.lose(error)
            saved = resumed
        result |= {"stopped": watch.stopped, "lost": watch.lost} | ({"resume": str(saved)} if saved else {})
    return result


def _command(space: StateSpace) -> str:
    argv = ["onethrone", "explore"]
    for name, value in space.bounds._asdict().items():
        argv += [f"--{name}", str(value)]
    return shlex.join([*argv, *(["--bug", space.bug] if space.bug else [])])


def _save_counterexample(exploration: Exploration, results: Path) -> dict[str, Any]:
    folder = folders.create(results, NAME)
    folder.begin()
    try:
        verdict = save_counterexample(
            exploration.space, exploration.counterexample or [], folder.path, _command(exploration.space)
        )
    except OSError as error:
        reason = f"a promise is broken, but its run cannot be saved: {error.strerror or error}"
        raise HarnessError(f"{folder.path}: {reason}", remedy="Make room, and explore again.") from None
    finally:
        folder.end()
    path = str(folder.path)
    return {"summary": verdict.summary, "broken": list(verdict.broken), "run": path, "folder": path}


def _save(exploration: Exploration, results: Path, resumed: Path | None) -> Path:
    file = resumed or results / NAME / f"{datetime.now(UTC).strftime(folders.STAMP)}.exploration"
    try:
        file.parent.mkdir(parents=True, exist_ok=True)
        exploration.save(file)
    except OSError as error:
        reason = f"the exploration cannot be saved: {error.strerror or error}"
        note = " The file is as it was before." if resumed else ""
        raise HarnessError(
            f"{file}: {reason}", remedy=f"It had explored {_orders(exploration.explored)}.{note}"
        ) from None
    return file


def _format_result(result: dict[str, Any]) -> list[str]:
    bounds = result["bounds"]
    names = {"crashes": ("crash", "crashes")}
    within = ", ".join(plural(count, *names.get(name, (name[:-1],))) for name, count in bounds.items())
    orders = "every order of events" if result["every_order"] else _orders(result["reorderings"])
    if result["valid"] is False:
        first = [result["summary"], f"The counterexample has {plural(result['steps'], 'step')}."]
    elif result["complete"]:
        first = [f"Complete within these bounds: {within}; {orders}."]
        longest_s = result["longest_without_leader_s"]
        if not result["settled"]:
            first.append("Unknown: the servers never agreed on a leader within these bounds, so nothing was shown.")
        elif result["valid"] == "unknown":
            first.append("Unknown: a majority may stay without a leader, but the checkers do not confirm that.")
        else:
            first.append(f"Once nothing more goes wrong, a majority follows one leader within {longest_s:.1f} s.")
    else:
        first = [f"Incomplete: {result['stopped']}. Bounds: {within}. Explored so far: {orders}."]
        if result["lost"]:
            first.append("The states that this command found could not be saved.")
    totals = (
        f"{plural(result['states'], 'state')}, {plural(result['transitions'], 'transition')}, "
        f"up to {plural(result['depth'], 'step')} deep, in {result['wall_s']:.1f} s"
    )
    last = [report_in(Path(result["run"])) or result["run"]] if "run" in result else []
    last += [f"continue: {result['continue']}"] if "continue" in result else []
    return [*first, totals, *last]


def _orders(reorderings: int) -> str:
    if reorderings < 0:
        return "part of the default order"
    return (
        f"the default order, and every order with up to {plural(reorderings, 'reordering')}"
        if reorderings
        else "the default order"
    )
