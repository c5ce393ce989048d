"""Fixtures that the tests of several packages share."""

from __future__ import annotations

import gc
import signal
from collections.abc import Generator, Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from hypothesis import HealthCheck, settings

from tests import parts

if TYPE_CHECKING:
    from tests.support.ensembles import Servers

pytest.register_assert_rewrite("tests.support", "tests.checker.outcomes", "tests.checker.scenario_histories")

# Only benchmarks measure time, so no example has a deadline.  Each run generates the same examples, so that a commit
# passes
# always or never.  `--hypothesis-profile random` picks others, and more.
settings.register_profile("random", deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.register_profile("onethrone", settings.get_profile("random"), derandomize=True, max_examples=40)
settings.load_profile("onethrone")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--part", choices=("core", "others"), help="Run only the tests without plug-ins, or the others.")


def pytest_sessionstart(session: pytest.Session) -> None:
    if session.config.getoption("part", None) == "core":
        parts.refuse_plugins()


def pytest_configure() -> None:
    """Tests interrupt commands, which would inherit an ignored signal from `nohup make test &`."""
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN:
        signal.signal(signal.SIGHUP, lambda *_: None)


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """The processes that run only tests on a lab need not import the other three quarters of the files."""
    if parts.can_ignore(collection_path, config.getoption("part", None)):
        return True
    if config.option.markexpr.startswith("lab and (") and collection_path.match("test_*.py"):
        return "mark.lab" not in collection_path.read_text(encoding="utf-8") or None
    return None


def pytest_collection_modifyitems(items: list[pytest.Item], config: pytest.Config) -> None:
    if part := config.getoption("part", None):
        config.hook.pytest_deselected(items=[item for item in items if parts.part_of(item) != part])
        items[:] = [item for item in items if parts.part_of(item) == part]
    # Start two long files first.  In alphabetical order they come last, and the other processes would sit idle.
    long_files = ("tests/test_package.py", "tests/test_pytest_plugin.py")
    # `make test-all` builds the hosts' image while the other tests run.  These would build a second one.
    need_the_image = tuple(f"tests/harness/hosts/provision/test_{name}.py" for name in ("containers", "every_kind"))
    items.sort(key=lambda item: (not item.nodeid.startswith(long_files), item.nodeid.startswith(need_the_image)))


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Keep the garbage collector from scanning all modules and tests again and again, which took 8% of the time."""
    gc.set_threshold(50_000, 10, 20)
    try:
        return (yield)
    finally:
        gc.freeze()


@pytest.fixture(scope="session", autouse=True)
def temporary_folders_of_nested_pytests(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """At exit, pytest deletes the folders of earlier sessions. For a pytest that a test had started, that took 87 s."""
    with pytest.MonkeyPatch.context() as environment:
        environment.setenv("PYTEST_DEBUG_TEMPROOT", str(tmp_path_factory.mktemp("nested")))
        yield


@pytest.fixture(scope="module", autouse=True)
def consent(request: pytest.FixtureRequest) -> Iterator[None]:
    """Many lab tests reach their hosts through an OpenSSH config of their own: `run --yes-i-own-these-hosts`."""
    with pytest.MonkeyPatch.context() as environment:
        if request.node.get_closest_marker("lab"):
            environment.setenv("ONETHRONE_RUN_YES_I_OWN_THESE_HOSTS", "1")
        yield


@pytest.fixture(scope="module")
def zookeeper(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Servers]:
    """An ensemble of three real ZooKeeper servers.  It is shared because each JVM takes a second of CPU to start."""
    from tests.support.ensembles import Servers

    hosts = {"n1": "zookeeper", "n2": "zookeeper", "n3": "zookeeper"}
    with Servers(tmp_path_factory.mktemp("zookeeper"), hosts) as servers:
        servers.start()
        servers.wait_until_all_serve()
        yield servers


@pytest.fixture
def unmeasured_children(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep coverage.py out of child processes that cannot write files: it would fail as they exit."""
    monkeypatch.delenv("COVERAGE_PROCESS_CONFIG", raising=False)
