"""An exploration finds the same on any number of shards, wherever they live, however often it is stopped."""

from __future__ import annotations

import contextlib
import functools
import json
import os
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from itertools import count, cycle
from pathlib import Path

import pytest

from onethrone.harness.explore import queue, search, workers
from onethrone.harness.explore.convergence import NEVER_MS
from onethrone.harness.explore.counterexample import PathRunner
from onethrone.harness.explore.search import Exploration, ShardFactory
from onethrone.harness.explore.shard import Shard
from onethrone.harness.explore.state_space import ExplorationBounds
from tests.harness.explore import plain_exploration as plain
from tests.harness.explore.command import explore
from tests.support.dask_cluster import DEADLINE_S, Cluster

BOUNDS, REORDERINGS = plain.NO_FAULT, 3
"""With fewer reorderings, hardly anything is asleep."""


def nobody(choices: list[int]) -> bool:
    raise AssertionError(f"the correct server looks wrong after {choices}")


def here(shards: int) -> ShardFactory:
    return functools.partial(workers.in_this_process, count=shards)


def workers_of(pid: int) -> list[int]:
    children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    return [int(child) for child in children if b"explore.workers" in Path(f"/proc/{child}/cmdline").read_bytes()]


def figures(it: Exploration) -> tuple[int, ...]:
    return it.states, it.transitions, it.settled, it.waiting, it.deepest, it.longest_ms, it.explored


def explored(make_shards: ShardFactory) -> tuple[int, ...]:
    with contextlib.closing(Exploration(plain.of(BOUNDS), make_shards)) as exploration:
        assert exploration.run(nobody, lambda: True, REORDERINGS)
        return figures(exploration)


@pytest.fixture(scope="module")
def alone() -> tuple[int, ...]:
    return explored(here(1))


@pytest.mark.slow
@pytest.mark.parametrize(
    "make_shards", [here(3), functools.partial(workers.in_processes, count=2)], ids=["here", "processes"]
)
def test_no_figure_depends_on_the_number_of_shards(make_shards: ShardFactory, alone: tuple[int, ...]) -> None:
    assert explored(make_shards) == alone
    assert workers_of(os.getpid()) == []


def test_no_figure_depends_on_how_many_waits_are_asked_about_at_once(
    alone: tuple[int, ...], monkeypatch: pytest.MonkeyPatch
) -> None:
    for module in ("search", "shard"):
        monkeypatch.setattr(f"onethrone.harness.explore.{module}.ASKED_MAX", 7)
    assert explored(here(3)) == alone


@pytest.mark.slow
def test_shards_share_the_steps_of_servers_that_they_work_out_for_a_sample_of_waits() -> None:
    def deep(shards: int) -> tuple[int, ...]:
        space = plain.of(ExplorationBounds(2, partitions=1, epochs=2))
        with contextlib.closing(Exploration(space, here(shards))) as exploration:
            exploration.run(nobody, lambda: True, 0)
            assert exploration.deepest > search._SAMPLED_EVERY
            return figures(exploration)

    assert deep(3) == deep(1)


def test_a_worker_that_dies_in_the_middle_of_an_answer_is_lost_at_once() -> None:
    shards = workers.in_processes(plain.of(BOUNDS), 1)
    with contextlib.closing(shards):
        shards.all(Shard.restore, ("parents", [(1, 10**7 * b"x")]))
        [worker] = workers_of(os.getpid())
        wait = shards._calls[0]("parent_of", 1)  # far more than a socket holds
        [answers] = [cell.cell_contents for cell in wait.__closure__ or ()]
        assert answers.peek(1), "the answer has begun"
        os.kill(worker, signal.SIGKILL)
        with pytest.raises(workers.ShardLost, match="a worker died"), workers._losses():
            wait()


def test_orders_count_as_explored_only_when_their_waits_for_a_leader_are_known(monkeypatch: pytest.MonkeyPatch) -> None:
    def dies(shard: Shard, _: None) -> None:
        raise ConnectionResetError

    with contextlib.closing(Exploration(plain.of(BOUNDS))) as exploration:
        monkeypatch.setattr(Shard, "ask", dies)
        monkeypatch.setattr(dies, "__name__", "ask")
        with pytest.raises(workers.ShardLost):
            exploration.run(nobody, lambda: True)
    assert (exploration.explored, exploration.every_order) == (-1, False)


def test_a_search_that_is_stopped_and_continued_on_other_shards_ends_as_one_that_is_not(
    alone: tuple[int, ...], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(search, "ROUND", 17)
    monkeypatch.setattr(queue, "IN_MEMORY", 11)  # most states are in the queues' files
    file, rounds, shards, stops = tmp_path / "saved", count(1), cycle((3, 1, 2)), 0
    parts = Exploration(plain.of(BOUNDS))
    while not parts.run(nobody, lambda: next(rounds) % 70 != 0, REORDERINGS):
        with contextlib.closing(parts):
            parts.save(file)
        parts = Exploration.load(file, here(next(shards)))
        stops += 1
    parts.close()
    assert stops > 3
    assert figures(parts) == alone


@pytest.mark.parametrize(
    ("bug", "bounds", "promise"),
    [("half-quorum", BOUNDS, "evidence"), ("own-vote-not-counted", ExplorationBounds(2), "convergence")],
)
def test_the_path_to_a_violation_leads_back_through_all_shards(
    bug: str, bounds: ExplorationBounds, promise: str
) -> None:
    with contextlib.closing(Exploration(plain.of(bounds, bug), here(3))) as exploration:
        exploration.run(
            lambda transition: PathRunner(exploration.space, None).run_path(transition).valid is False, lambda: True, 0
        )
    assert exploration.counterexample is not None
    assert promise in PathRunner(plain.of(bounds, bug), None).run_path(exploration.counterexample).broken
    assert (exploration.longest_ms == NEVER_MS) == (promise == "convergence")


@pytest.mark.slow
def test_a_cluster_finds_the_same_and_keeps_nothing_and_a_worker_that_dies_ends_the_search(
    cluster: Cluster, alone: tuple[int, ...]
) -> None:
    from distributed import Client

    make_shards = functools.partial(workers.on_cluster, scheduler=cluster.address)
    assert explored(make_shards) == alone
    with Client(cluster.address) as client:  # type: ignore[no-untyped-call]
        deadline = time.monotonic() + DEADLINE_S
        while any(client.run(lambda dask_worker: len(dask_worker.state.actors)).values()):
            assert time.monotonic() < deadline, "the workers keep their shards"
            time.sleep(0.1)

    def kill_one() -> bool:
        cluster.workers[0].kill()
        cluster.workers[0].wait(DEADLINE_S)
        return True

    with contextlib.closing(Exploration(plain.of(BOUNDS), make_shards)) as exploration:
        assert exploration.shards == 2
        with pytest.raises(workers.ShardLost, match="a worker died"):
            exploration.run(nobody, kill_one)


def test_a_full_temporary_folder_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(queue, "IN_MEMORY", 1)
    monkeypatch.setattr("tempfile.TemporaryFile", lambda: Path("/dev/full").open("w+b", buffering=0))  # noqa: SIM115
    with (
        contextlib.closing(Exploration(plain.of(BOUNDS))) as exploration,
        pytest.raises(workers.ShardLost, match=r"\(TMPDIR\): No space left"),
    ):
        exploration.run(nobody, lambda: True)


# ---- the command -----------------------------------------------------------------------------------------------------

PROGRAM = """
from onethrone.harness.cli import explore, main
from onethrone.harness.common import progress
progress.LINE_EVERY_MAX_S = explore.GIVE_UP_S = 0
main()
"""


@contextlib.contextmanager
def running(results: Path) -> Iterator[tuple[subprocess.Popen[str], list[int]]]:
    """An exploration of some minutes in two processes, after its first rounds; and these two."""
    argv = [sys.executable, "-c", PROGRAM, "explore", "--jobs", "2", "--results", str(results), "--json"]
    process = subprocess.Popen(argv, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
    with process:
        try:
            assert process.stderr is not None
            updates = (line for line in process.stderr if "waiting" in line)
            assert all(next(updates) for _ in range(5))
            yield process, workers_of(process.pid)
        finally:
            process.kill()


@pytest.mark.slow
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGHUP])
def test_a_signal_to_all_processes_loses_nothing(
    number: signal.Signals, alone: tuple[int, ...], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with running(tmp_path) as (process, children):
        for pid in (*children, process.pid):
            os.kill(pid, number)
        epochs_reported, _ = process.communicate(timeout=DEADLINE_S)
    result = json.loads(epochs_reported)
    assert (process.returncode, result["stopped"], result["lost"]) == (2, "interrupted", False)
    assert shlex.split(result["continue"])[2:] == [
        "--resume",
        result["resume"],
        "--jobs",
        "2",
        "--results",
        str(tmp_path),
    ]
    with contextlib.closing(Exploration.load(Path(result["resume"]))) as saved:
        assert (saved.states, saved.waiting) == (result["states"], result["waiting"])
    limit = max(REORDERINGS, saved.reorderings)
    assert explore("--resume", result["resume"], "--reorderings", limit, "--results", tmp_path, "--json") == 0
    assert limit > REORDERINGS or json.loads(capsys.readouterr().out)["states"] == alone[0]


def test_an_exploration_whose_worker_is_killed_is_unknown_and_saves_nothing(tmp_path: Path) -> None:
    with running(tmp_path) as (process, (one, _)):
        os.kill(one, signal.SIGKILL)
        epochs_reported, complaints = process.communicate(timeout=DEADLINE_S)
    result = json.loads(epochs_reported)
    assert (process.returncode, result["valid"], result["stopped"]) == (2, "unknown", "a worker died")
    assert "Traceback" not in complaints
    assert list(tmp_path.rglob("*.exploration*")) == []


def test_a_second_signal_gives_up_a_worker_that_is_frozen(tmp_path: Path) -> None:
    with running(tmp_path) as (process, (one, _)):
        assert process.stderr is not None
        os.kill(one, signal.SIGSTOP)
        try:
            process.terminate()
            assert any("saving" in line for line in process.stderr)
            process.terminate()
            _, complaints = process.communicate(timeout=DEADLINE_S)  # the frozen one has the same pipes
        finally:
            if process.returncode is None:
                os.kill(one, signal.SIGKILL)
    assert "interrupted" in complaints
    assert "Traceback" not in complaints


def test_workers_end_with_an_exploration_that_is_killed(tmp_path: Path) -> None:
    with running(tmp_path) as (process, children):
        assert len(children) == 2
        process.kill()
        process.communicate(timeout=DEADLINE_S)  # the workers have the same pipes, which end with the last of them
