"""`onethrone compile`, its cache, and life without a compiler."""

from __future__ import annotations

import fcntl
import multiprocessing
import os
import pkgutil
import re
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from onethrone.harness.simulator import compiled
from onethrone.harness.simulator.worker import ChildDied, DaskExecutor
from onethrone.node import protocol
from tests.support.deadlines import wait_until

DEADLINE_S = 300
HINT = "`onethrone compile` makes it faster"
MAIN = "from onethrone.harness.cli import main; main()"
MAIN_FOR_ONE_MODULE = (
    f"from onethrone.harness.simulator import compiled; compiled.INCLUDED = ('node/wire/jute.py',); {MAIN}"
)


@pytest.fixture(autouse=True)
def cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.delenv(compiled.SWITCH, raising=False)
    return tmp_path / "onethrone" / "compiled"


def onethrone(*arguments: str | Path, main: str = MAIN) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-c", main, *arguments]
    return subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S, check=False)


def test_every_pattern_of_the_module_list_names_a_module() -> None:
    sources = compiled.read_sources()
    patterns = (*compiled.INCLUDED, *compiled.EXCLUDED)
    assert [pattern for pattern in patterns if not any(path.match(pattern) for path in sources)] == []


def test_the_whole_core_is_compiled_except_for_what_no_step_runs() -> None:
    core = {f"{protocol.__name__}.{module.name}" for module in pkgutil.iter_modules(protocol.__path__)}
    uncompiled = core - set(compiled.module_names(compiled.read_sources()))
    assert uncompiled == {"onethrone.node.protocol.describe", "onethrone.node.protocol.states"}


def test_no_compiled_module_defines_a_struct() -> None:
    """mypyc drops parts of the annotations that msgspec decodes by."""
    sources = compiled.read_sources()
    structs = {path: content for path, content in sources.items() if re.search(rb"class \w+\(\S*Struct\b", content)}
    assert structs
    assert compiled.module_names(structs) == []


def test_a_worker_can_still_choose_the_compiled_modules_after_its_own_imports() -> None:
    code = """
import sys
import onethrone.harness.cli.worker
from onethrone.harness.simulator import compiled, worker
print(*sys.modules.keys() & compiled.module_names(compiled.read_sources()))
"""
    assert onethrone(main=code).stdout == "\n"


@pytest.mark.parametrize(
    ("setup", "problem"),
    [
        ("sys.modules['mypyc'] = None", "needs mypy and setuptools"),
        ("os.environ['CC'] = 'no-such-cc'", "needs a C compiler, and no-such-cc was not found"),
        ("os.environ['CC'] = 'false'", "needs Python's headers"),
    ],
    ids=["mypy", "compiler", "headers"],
)
def test_a_missing_tool_is_named(setup: str, problem: str, cache: Path) -> None:
    tools = "" if "mypyc" in setup else "sys.modules.update(dict.fromkeys(['mypyc', 'setuptools'], os)); "
    result = onethrone("compile", main=f"import os, sys; {tools}{setup}; {MAIN}")
    assert result.returncode == 254
    assert problem in result.stderr
    assert not cache.exists()


@pytest.mark.parametrize(("seeds", "hints"), [("0:1", 0), ("0:1000", 1)], ids=["short", "long"])
@pytest.mark.slow
def test_a_long_simulation_without_a_build_says_so_once(seeds: str, hints: int, tmp_path: Path) -> None:
    shorter = "import onethrone.harness.cli.compile as command; command.LONG_S = 0.1; "
    result = onethrone("simulate", "--seeds", seeds, "--until", "0.5s", "--results", tmp_path, main=shorter + MAIN)
    assert "Traceback" not in result.stderr
    assert result.stderr.count(HINT) == hints


def test_eviction_spares_the_newest_builds_and_those_in_use(cache: Path) -> None:
    builds = [cache / f"{age:024x}" for age in range(compiled.MAX_BUILDS + 2)]
    for age, folder in enumerate([cache / "tmp-killed", *builds]):
        folder.mkdir(parents=True)
        os.utime(folder, (1000 - age, 1000 - age))
    descriptor = os.open(builds[-1], os.O_RDONLY)
    fcntl.flock(descriptor, fcntl.LOCK_SH)
    compiled._evict()
    os.close(descriptor)
    assert sorted(cache.iterdir()) == [*builds[: compiled.MAX_BUILDS], builds[-1]]


@pytest.mark.compiler
def test_a_killed_build_and_concurrent_builds_leave_one_whole_build(cache: Path) -> None:
    with subprocess.Popen([sys.executable, "-c", MAIN_FOR_ONE_MODULE, "compile"], start_new_session=True) as killed:
        wait_until(lambda: any(cache.glob("tmp*/onethrone")))
        os.killpg(killed.pid, signal.SIGKILL)
    assert [folder.name[:3] for folder in cache.iterdir()] == ["tmp"]
    with ThreadPoolExecutor() as threads:
        results = list(threads.map(lambda _: onethrone("compile", main=MAIN_FOR_ONE_MODULE), range(2)))
    [folder] = cache.iterdir()
    assert [(result.returncode, result.stdout.split()[-1:]) for result in results] == [(0, [str(folder)])] * 2

    [module] = folder.rglob("jute.*")
    module.unlink()
    assert onethrone("compile", main=MAIN_FOR_ONE_MODULE).stdout.startswith("compiled in")
    assert onethrone("compile", main=MAIN_FOR_ONE_MODULE).stdout.startswith("already compiled")


WORKER_THREAD = ThreadPoolExecutor(1)
"""Like a Dask worker's, it still holds its child when the process exits."""


def act_as_dask_worker() -> None:
    executor = DaskExecutor(WORKER_THREAD)
    first_child = executor.submit(os.getpid).result()
    assert executor.submit(os.getpid).result() == first_child != os.getpid()
    assert isinstance(executor.submit(os._exit, 1).exception(), ChildDied)
    assert executor.submit(os.getpid).result() != first_child


def test_a_daemonic_dask_worker_keeps_one_child_replaces_a_dead_one_and_exits() -> None:
    worker = multiprocessing.get_context("spawn").Process(target=act_as_dask_worker, daemon=True)
    worker.start()
    try:
        worker.join(DEADLINE_S)
        assert worker.exitcode == 0
    finally:
        worker.kill()
