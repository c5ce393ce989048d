"""`onethrone explore`: it visits every state within its bounds, finds what is there to be found, and accuses nobody."""

from __future__ import annotations

import contextlib
import errno
import json
import random
import shlex
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from onethrone.harness import HarnessError
from onethrone.harness.cli.commands import main
from onethrone.harness.explore import server_states, shard, state_space
from onethrone.harness.explore.counterexample import PathRunner
from onethrone.harness.explore.search import Exploration
from onethrone.harness.explore.server_states import clear_dead_fields
from onethrone.harness.explore.state_space import EnabledEvent, ExplorationBounds, State, StateSpace, Transition
from onethrone.node import bugs
from onethrone.node.protocol.events import Accepted, Effect, Event
from onethrone.node.protocol.server import Server
from tests.harness.explore import plain_exploration as plain
from tests.harness.explore.command import explore

TWO = ExplorationBounds(servers=2)


def of(bounds: ExplorationBounds, bug: str = "") -> Exploration:
    return Exploration(plain.of(bounds, bug))


# ---- the correct server ----------------------------------------------------------------------------------------------


def test_two_servers_elect_a_leader_in_every_order_of_events(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert explore("--servers", 2, "--results", tmp_path, "--json") == 0
    result = json.loads(capsys.readouterr().out)
    assert (result["complete"], result["every_order"], result["dismissed"], result["waiting"]) == (True, True, 0, 0)
    assert result["settled"] > 1, "there are several ends, and an exploration without one proves nothing"
    assert 0 < result["longest_without_leader_s"] < 9
    assert list(tmp_path.iterdir()) == [], "nothing is kept where nothing was found"


def test_growth_has_the_figures_of_the_search_that_ends_at_each_number_of_reorderings() -> None:
    unreduced = of(TWO)
    unreduced.run(lambda transition: False, lambda: True, 2)
    for limit in range(3):
        part = of(TWO)
        part.run(lambda transition: False, lambda: True, limit)
        assert unreduced.growth[limit][:3] == (limit, part.states, part.transitions)
    part.run(lambda transition: False, lambda: True, 2)
    assert len(part.growth) == 3, "a search that is continued without more to do adds nothing"


def test_servers_that_are_all_down_start_again() -> None:
    space = StateSpace(ExplorationBounds(2, crashes=2), Server)
    state = space.initial().state
    for _ in range(2):
        state = next(
            transition.state
            for transition in space.transitions(state)
            if transition.actions[0][1] == (server_states.DIES,)
        )
    assert [transition.actions[0][:2] for transition in space.transitions(state)] == [
        (1, (server_states.START,)),
        (2, (server_states.START,)),
    ]


@pytest.mark.parametrize("seed", range(3))
def test_real_servers_come_out_where_the_exploration_has_them(seed: int) -> None:
    """Random paths, with crashes, partitions and writes.  `run_path` compares after each step, and judges the run."""
    rng = random.Random(seed)
    space = StateSpace(ExplorationBounds(3, crashes=2, partitions=2, epochs=9, writes=2), Server)
    transition, choices = space.initial(), []
    for _ in range(150):
        transitions = space.transitions(transition.state)
        if not transitions:
            break
        choices.append(0 if rng.random() < 0.7 else rng.randrange(len(transitions)))
        transition = transitions[choices[-1]]
        assert not transition.suspicion
    assert PathRunner(space, None).run_path(choices).valid is not False


# ---- reductions ------------------------------------------------------------------------------------------------------


def seen_by_servers(bounds: ExplorationBounds, reorderings: int | None) -> tuple[set[tuple[str, ...]], int]:
    """What all servers say of themselves, in each state of the ensemble; and how many states there are."""
    exploration = of(bounds)
    space, epochs_reported = exploration.space, set()
    transitions = space.in_order

    def expanded(state: State) -> tuple[list[Transition], bool]:
        servers = [space.local[number].server for number in state[0]]
        epochs_reported.add(tuple(str(server and server.state()) for server in servers))
        return transitions(state)

    space.in_order = expanded  # type: ignore[method-assign]
    exploration.run(lambda choices: False, lambda: True, reorderings)
    return epochs_reported, exploration.states


def nothing(server: Server) -> None:
    """All that is never cut: an endless count."""
    if server.leading is not None:
        server.leading.half_ticks %= 2


def votes_too(server: Server) -> None:
    clear_dead_fields(server)
    server.recvset = {}


def promises_too(server: Server) -> None:
    clear_dead_fields(server)
    if server.leading is not None:
        server.leading.epoch_acks = {}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("bounds", "reorderings"),
    [(TWO, None), (ExplorationBounds(), 1)],
)
def test_what_is_cut_out_of_states_changes_nothing_that_servers_do(
    bounds: ExplorationBounds, reorderings: int | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    fewer, states = seen_by_servers(bounds, reorderings)
    monkeypatch.setattr(server_states, "clear_dead_fields", nothing)
    uncut, more_states = seen_by_servers(bounds, reorderings)
    assert fewer == uncut
    assert states < more_states


@pytest.mark.parametrize("broken", [votes_too, promises_too])
def test_a_reduction_that_cuts_too_much_is_noticed(
    broken: Callable[[Server], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    right, _ = seen_by_servers(ExplorationBounds(), 0)
    monkeypatch.setattr(server_states, "clear_dead_fields", broken)
    suspicion, _ = seen_by_servers(ExplorationBounds(), 0)
    assert suspicion != right


@pytest.mark.slow
@pytest.mark.parametrize(
    ("bounds", "bug", "reorderings"),
    [(plain.NO_FAULT, "", 3), (plain.NO_FAULT, "half-quorum", 2)],
)
def test_sleep_sets_save_transitions_and_lose_no_state_no_suspicion_and_no_wait(
    bounds: ExplorationBounds, bug: str, reorderings: int
) -> None:
    everything, transitions = plain.explore_plainly(plain.of(bounds, bug), reorderings)
    reached, fewer = plain.explore_with_reductions(plain.of(bounds, bug), reorderings)
    assert reached == everything
    assert fewer < transitions
    assert bool(reached.suspicion) == bool(bug)


@pytest.mark.slow
@pytest.mark.parametrize("bug", ["", "forgets-epoch"])
def test_what_is_asleep_is_reached_in_the_other_order_under_every_kind_of_fault(bug: str) -> None:
    assert plain.skipped_on_random_paths(bug, transitions=3) > 20


def neither_order(servers: int, due: list[EnabledEvent]) -> int:
    return sum(event for _, _, _, involved, event in due if not involved & servers)


def at_the_same_server_too(servers: int, due: list[EnabledEvent]) -> int:
    return sum(event for _, _, _, involved, event in due if involved <= servers)


@pytest.mark.slow
@pytest.mark.parametrize("broken", [neither_order, at_the_same_server_too])
def test_a_sleep_set_that_leaves_out_too_much_is_noticed(
    broken: Callable[[int, list[EnabledEvent]], int], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(state_space, "asleep_after", broken)
    assert (
        plain.explore_with_reductions(plain.of(plain.NO_FAULT), 2)[0].states
        < plain.explore_plainly(plain.of(plain.NO_FAULT), 2)[0].states
    )


# ---- bugs ------------------------------------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize(
    ("bug", "promise", "bounds"),
    [
        ("half-quorum", "evidence", ()),
        ("forgets-epoch", "epochs", ("--crashes", 1)),
        ("sync-commits-lost", "durability", ("--writes", 1)),
        ("own-vote-not-counted", "convergence", ("--servers", 2)),
        ("election-vote-not-updated", "convergence", ("--crashes", 1)),  # two have a leader, the third never joins
        ("connects-for-ever", "convergence", ("--crashes", 1)),  # the default order alone would take hours
    ],
)
def test_a_planted_bug_ends_as_an_ordinary_run_that_can_be_replayed(
    bug: str, promise: str, bounds: tuple[object, ...], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert explore("--bug", bug, *bounds, "--reorderings", 0, "--results", tmp_path, "--json") == 1
    result = json.loads(capsys.readouterr().out)
    assert promise in result["broken"]
    run = tmp_path / "latest"
    assert str(run.resolve()) == str(Path(result["run"]).resolve())
    assert (run / "report.html").is_file()
    for command in ("check", "replay"):
        with pytest.raises(SystemExit) as process:
            main([command, str(run)])
        assert process.value.code == (1 if command == "check" else 0), capsys.readouterr()


class WaitsWithoutDeadline(Server):
    def set_timer(self, name: str, due: int | None) -> None:
        pass


@pytest.mark.slow
@pytest.mark.parametrize(
    ("core", "bounds"),
    [(bugs.load("votes-for-the-dead"), ExplorationBounds(crashes=1, epochs=2)), (WaitsWithoutDeadline, TWO)],
    ids=["rounds go beyond the bounds", "no timer is left"],
)
def test_a_wait_for_a_leader_does_not_end_where_the_bounds_end(
    core: type[Server], bounds: ExplorationBounds, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(shard, "SAMPLE", 0)
    exploration = Exploration(StateSpace(bounds, core))
    exploration.space.rounds = 2  # fewer states
    exploration.run(
        lambda transition: PathRunner(exploration.space, None).run_path(transition).valid is False, lambda: True, 0
    )
    assert exploration.counterexample is not None
    assert list(PathRunner(exploration.space, None).run_path(exploration.counterexample).broken) == ["convergence"]


class Raises(Server):
    def start_role(self) -> None:
        raise KeyError("no role")


class RaisesOnAccepting(Server):
    def step(self, now: int, event: Event) -> list[Effect]:
        if isinstance(event, Accepted):
            raise KeyError("no role")
        return super().step(now, event)


@pytest.mark.parametrize("core", [Raises, RaisesOnAccepting])
def test_a_core_that_raises_ends_the_exploration_with_its_own_error(core: type[Server]) -> None:
    exploration = Exploration(StateSpace(TWO, core))
    with pytest.raises(HarnessError, match=r"the core of server \d failed: KeyError: 'no role'"):
        exploration.run(
            lambda transition: PathRunner(exploration.space, None).run_path(transition).valid is False, lambda: True
        )


def test_a_journal_that_cannot_be_written_is_not_blamed_on_the_core(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def full(*_: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr("onethrone.node.agent.journal.Journal.step", full)
    assert explore("--bug", "half-quorum", "--results", tmp_path) == 255
    assert "a promise is broken, but its run cannot be saved: No space left" in capsys.readouterr().err


# ---- ends ------------------------------------------------------------------------------------------------------------


def test_an_exploration_out_of_memory_is_unknown_and_says_how_to_continue(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert explore("--servers", 2, "--memory", "1M", "--results", tmp_path) == 2
    epochs_reported = capsys.readouterr().out.splitlines()
    assert epochs_reported[0].startswith("Incomplete: it needs more than")
    assert explore(*shlex.split(epochs_reported[-1].removeprefix("continue: onethrone explore "))) == 0
    assert capsys.readouterr().out.startswith("Complete within these bounds: 2 servers")


@pytest.mark.slow
def test_an_exploration_stays_within_its_memory(tmp_path: Path) -> None:
    peak_kb = "open('/proc/self/status').read().split('VmHWM:')[1].split()[0]"
    peak = f"import atexit; atexit.register(lambda: print({peak_kb}))"
    program = [sys.executable, "-c", f"{peak}; from onethrone.harness.cli import main; main()"]
    argv = ["explore", "--crashes", "1", "--memory", "100M", "--quiet", "--results", str(tmp_path)]
    process = subprocess.run([*program, *argv], capture_output=True, text=True, timeout=120, check=False)
    assert process.stdout.startswith("Incomplete: it needs more than --memory 100M"), process.stderr
    assert int(process.stdout.split()[-1]) <= 100 << 10


def test_an_exploration_is_not_continued_with_fewer_reorderings_than_it_has_begun(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with contextlib.closing(Exploration(StateSpace(ExplorationBounds(3, 0, 0, 2, 0), Server, ""))) as exploration:
        exploration.run(lambda choices: False, lambda: exploration.reorderings < 2)
        exploration.save(tmp_path / "saved")
    assert explore("--resume", tmp_path / "saved", "--reorderings", 1, "--results", tmp_path) == 254
    assert "Give 2 or more" in capsys.readouterr().err
    assert explore("--resume", tmp_path / "saved", "--reorderings", 2, "--results", tmp_path) == 0


@pytest.mark.parametrize(
    ("argv", "reason"),
    [
        (("--bug", "none-such"), "there is no such bug"),
        (("--bug", "forgets-epok"), "Did you mean forgets-epoch?"),
        (("--memory", "much"), "not an amount of memory"),
        (("--resume", __file__), "not an exploration that this version of Onethrone saved"),
        (("--resume", __file__, "--crashes", "1"), "has its own"),
        (("--resume", "/none/such"), "cannot be read"),
        (("--scheduler", "tcp://127.0.0.1:9", "--jobs", "2"), "Leave out --jobs"),
    ],
)
def test_wrong_input_is_refused(argv: tuple[str, ...], reason: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert explore(*argv) == 254
    assert reason in capsys.readouterr().err
