"""The compiled inner loop: the same histories, and never the old ones.  `make test` builds it first."""

from __future__ import annotations

import ast
import hashlib
import os
import pkgutil
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from dataclasses import is_dataclass
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from onethrone.harness.simulator import compiled, hints
from onethrone.harness.simulator.worker import make_processes
from onethrone.node import bugs, protocol
from tests.support.paths import HISTORIES

pytestmark = pytest.mark.compiler

DEADLINE_S = 300
SEEDS = range(6)


class Outcome(NamedTuple):
    history: str
    verdict: str
    steps: int
    reached: dict[str, int]


def outcome(seed: int, bug: str) -> tuple[bool, Outcome]:
    """Whether it was compiled, and what came of it."""
    from onethrone.harness.simulator.run import simulate

    run = simulate(seed, bug=bug)
    digest = hashlib.sha256(run.history()).hexdigest()
    return compiled.in_use(), Outcome(digest, run.verdict.to_json(), run.steps, run.reached)


@pytest.fixture(scope="module")
def workers() -> Iterator[ProcessPoolExecutor]:
    """One process, which ends if compiled code writes outside of its objects."""
    with pytest.MonkeyPatch.context() as patch, make_processes(1) as pool:
        patch.setenv("PYTHONMALLOC", "debug")
        pool.submit(os.getpid).result(DEADLINE_S)
        patch.undo()
        yield pool


@pytest.mark.parametrize("bug", ["", *bugs.names()])
def test_compiled_servers_give_the_histories_of_the_sources_byte_for_byte(
    workers: ProcessPoolExecutor, bug: str
) -> None:
    seeds = SEEDS if not bug else range(1)
    started = [workers.submit(outcome, seed, bug) for seed in seeds]
    for seed, future in zip(seeds, started, strict=True):
        was_compiled, theirs = future.result(DEADLINE_S)
        assert was_compiled, "build/compiled is missing or older than the sources: make compiled"
        sources, ours = outcome(seed, bug)
        assert not sources
        assert theirs == ours


def failures_of(folder: Path) -> list[str]:
    from onethrone.harness.simulator.branching import RunRecipe
    from onethrone.harness.simulator.source_run import load_source_run

    run = load_source_run(folder)
    assert run.seed is not None
    return list(RunRecipe(run.seed, run.servers, run.schedule, "", run.settings, run.parameters).run().failures)


def test_a_compiled_server_survives_a_leadership_that_ends_as_it_begins(workers: ProcessPoolExecutor) -> None:
    """mypyc took an attribute for still set because the same function had set it.  A guided search found this run."""
    assert workers.submit(failures_of, Path(__file__).parent / "leadership_ends_at_once").result(DEADLINE_S) == []


def test_the_whole_core_is_compiled_but_for_what_no_step_of_it_runs() -> None:
    core = {f"onethrone.node.protocol.{module.name}" for module in pkgutil.iter_modules(protocol.__path__)}
    assert core - set(compiled.MODULES) == {"onethrone.node.protocol.describe", "onethrone.node.protocol.states"}


def layers() -> list[str]:
    from onethrone.node.protocol.server import Server

    return [layer.__name__ for layer in Server.__mro__]


def test_a_compiled_server_finds_its_methods_in_the_same_order_of_layers(workers: ProcessPoolExecutor) -> None:
    assert workers.submit(layers).result(DEADLINE_S) == layers()


@pytest.mark.parametrize(
    ("before", "used"),
    [
        ("", True),
        ("compiled._stamp = lambda: 'of changed sources'", False),
        ("import onethrone.node.protocol.server", False),
        ("import os; os.environ[compiled.SWITCH] = 'no'", False),
    ],
    ids=["built", "a source has changed", "the sources are loaded", "switched off"],
)
def test_a_process_takes_the_compiled_modules_only_where_they_are_the_present_sources(before: str, used: bool) -> None:
    code = f"""
from onethrone.harness.simulator import compiled
{before}
used = compiled.use()
from onethrone.harness.simulator import world
print(used, compiled.in_use(), world.__file__.endswith(".so"))
"""
    said = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=DEADLINE_S, check=True)
    assert said.stdout.split() == [str(used)] * 3


def test_a_message_is_freed_safely_however_deep_it_lies_in_what_is_freed() -> None:
    """Python puts off what lies 50 levels deep, and notes that in a header which `acyclic` classes of mypyc lack."""
    code = """
from onethrone.harness.simulator import compiled
assert compiled.use()
from onethrone.node.wire.messages import QuorumPacket
for depth in range(200):
    nested = [QuorumPacket(1, zxid, None) for zxid in range(3)]
    for _ in range(depth):
        nested = [nested]
"""
    subprocess.run([sys.executable, "-X", "dev", "-c", code], timeout=DEADLINE_S, check=True)  # guards each block


def test_the_command_check_takes_the_compiled_checkers_and_says_the_same() -> None:
    code = """
import sys
from onethrone.harness.cli import main
try:
    main()
finally:
    print(sys.modules["onethrone.checker.dispatch"].__file__[-3:], file=sys.stderr)
"""
    history = HISTORIES / "bad-two-leaders-in-one-epoch.jsonl"
    words = [sys.executable, "-c", code, "check", "--json", str(history)]
    built, sources = (
        subprocess.run(
            words, env=os.environ | {compiled.SWITCH: switch}, capture_output=True, timeout=DEADLINE_S, check=False
        )
        for switch in ("yes", "no")
    )
    assert (built.stderr, sources.stderr) == (b".so\n", b".py\n")
    assert (built.returncode, built.stdout) == (1, sources.stdout)


@pytest.mark.parametrize("module", compiled.MODULES)
def test_hints_move_no_line_and_drop_no_statement(module: str) -> None:
    def functions(text: str) -> set[tuple[int, str]]:
        return {(one.lineno, ast.dump(one)) for one in ast.walk(ast.parse(text)) if isinstance(one, ast.FunctionDef)}

    text = compiled._source(module).read_text()
    assert functions(hints.with_hints(text)) >= functions(text)


def test_a_dataclass_that_is_spelt_out_has_the_same_fields_defaults_and_equality() -> None:
    def made(text: str) -> tuple[object, ...]:
        names: dict[str, Any] = {}
        exec(text, names)
        one, same, other = (names["Learning"](3, 10, epoch=epoch) for epoch in (5, 5, 6))
        return vars(one), one == same, one == other, one.waiting is same.waiting, is_dataclass(one)

    text = compiled._source("onethrone.node.protocol.learner").read_text()
    fields, *alike, generated = made(text)
    assert generated
    assert made(hints.with_hints(text)) == (fields, *alike, False)
