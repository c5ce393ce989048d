"""The compiled build: the same histories as the sources, and never a stale one.  `make test-all` builds it first."""

from __future__ import annotations

import hashlib
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from typing import NamedTuple

import pytest

from onethrone.harness.simulator import compiled
from onethrone.harness.simulator.sweep import make_pool
from onethrone.harness.simulator.worker import make_processes
from onethrone.node import bugs
from tests.support.dask_cluster import Cluster
from tests.support.paths import HISTORIES, ROOT

pytestmark = pytest.mark.compiler

DEADLINE_S = 300
SEEDS = range(6)


class Outcome(NamedTuple):
    history: str
    verdict: str
    steps: int
    reached: dict[str, int]


def outcome(seed: int, bug: str) -> tuple[bool, Outcome]:
    """Whether the run was compiled, and its outcome."""
    from onethrone.harness.simulator.run import simulate

    run = simulate(seed, bug=bug)
    digest = hashlib.sha256(run.history()).hexdigest()
    return compiled.in_use(), Outcome(digest, run.verdict.to_json(), run.steps, run.reached)


@pytest.fixture(scope="module")
def workers() -> Iterator[ProcessPoolExecutor]:
    """One process, which crashes if compiled code writes outside of its objects."""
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
    futures = [workers.submit(outcome, seed, bug) for seed in seeds]
    for seed, future in zip(seeds, futures, strict=True):
        was_compiled, theirs = future.result(DEADLINE_S)
        assert was_compiled, "these sources are not compiled: run `make compiled`"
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


@pytest.mark.parametrize(
    ("setup", "is_used"),
    [
        ("", True),
        ("open('onethrone/harness/cli/run.py', 'a').write('# edited')", False),
        ("import onethrone.node.protocol.server", False),
        ("import os; os.environ[compiled.SWITCH] = 'no'", False),
    ],
    ids=["the same sources elsewhere", "a source has changed", "the sources are loaded", "switched off"],
)
def test_a_process_uses_only_a_build_of_its_own_sources(setup: str, is_used: bool, tmp_path: Path) -> None:
    shutil.copytree(ROOT / "onethrone", tmp_path / "onethrone", ignore=shutil.ignore_patterns("__pycache__"))
    code = f"""
from onethrone.harness.simulator import compiled
assert compiled.__file__.startswith({str(tmp_path)!r})
{setup}
is_used = compiled.use()
from onethrone.node.protocol import server
print(is_used, compiled.in_use(), server.__file__.endswith(".so"))
"""
    output = subprocess.check_output([sys.executable, "-c", code], cwd=tmp_path, text=True, timeout=DEADLINE_S)
    assert output.split() == [str(is_used)] * 3


def test_dask_workers_run_the_compiled_modules(cluster: Cluster) -> None:
    pool = make_pool(2, cluster.address)
    try:
        assert pool.executor.submit(compiled.in_use).result(DEADLINE_S)
    finally:
        pool.close()
    command = [sys.executable, "-c", "from onethrone.harness.cli import main; main()", "compile", "--scheduler"]
    output = subprocess.check_output([*command, cluster.address], text=True, timeout=DEADLINE_S)
    assert output.count(f": compiled: {compiled.build()}") == 2


def test_the_command_check_uses_the_compiled_checkers_and_prints_the_same() -> None:
    code = """
import sys
from onethrone.harness.cli import main
try:
    main()
finally:
    print(sys.modules["onethrone.checker.dispatch"].__file__[-3:], file=sys.stderr)
"""
    history = HISTORIES / "bad-two-leaders-in-one-epoch.jsonl"
    command = [sys.executable, "-c", code, "check", "--json", str(history)]
    built, sources = (
        subprocess.run(
            command, env=os.environ | {compiled.SWITCH: switch}, capture_output=True, timeout=DEADLINE_S, check=False
        )
        for switch in ("yes", "no")
    )
    assert (built.stderr, sources.stderr) == (b".so\n", b".py\n")
    assert (built.returncode, built.stdout) == (1, sources.stdout)
