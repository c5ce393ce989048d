"""Health checks and restart policies, with real processes."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from onethrone.nemesis.injector.errors import Refused
from onethrone.nemesis.injector.server.processes import ServerProcess, check_definition
from tests.support.injectors import wait_for


class Watched:
    """A server, and the events about it."""

    def __init__(self, folder: Path, script: str, **definition: Any) -> None:
        self.events: list[dict[str, Any]] = []
        definition |= {"argv": ["sh", "-c", script], "cwd": str(folder)}
        self.server = ServerProcess(str(folder), check_definition(definition), self._on_event)

    def _on_event(self, event: str, **fields: Any) -> None:
        self.events.append(fields)

    def next_event(self, **fields: Any) -> dict[str, Any]:
        """Waits for an event with these fields, and forgets all up to it."""

        def has_come() -> bool:
            self.server.reap()
            self.server.check_health()
            while self.events and not fields.items() <= self.events[0].items():
                del self.events[0]
            return bool(self.events)

        wait_for(has_come, f"an event with {fields}")
        return self.events.pop(0)


@contextlib.contextmanager
def checked(folder: Path, test: str, **rules: float) -> Iterator[Watched]:
    usual = {"interval_s": 3600, "timeout_s": 60, "retries": 1, "start_period_s": 0}
    watched = Watched(folder, "exec sleep 600", health={"test": ["sh", "-c", test], **usual, **rules})
    try:
        list(watched.server.start())
        yield watched
    finally:
        watched.server.release()


def test_the_first_success_does_not_wait_for_the_interval_and_early_failures_do_not_count(tmp_path: Path) -> None:
    with checked(tmp_path, "test -e up || { touch up; echo not yet; exit 1; }") as watched:
        assert watched.next_event() == {"status": "starting", "passed": False, "code": 1, "output": "not yet\n"}
        assert watched.next_event()["status"] == "healthy"


def test_checks_go_on_and_one_that_hangs_has_failed(tmp_path: Path) -> None:
    with checked(tmp_path, "test ! -e hang || sleep 600", interval_s=0.1, timeout_s=0.5) as watched:
        watched.next_event(status="healthy")
        (tmp_path / "hang").touch()
        assert watched.next_event(status="unhealthy", code=None)["output"].endswith("timed out after 0.5 s")


def test_a_failure_is_reported_long_before_the_status_changes(tmp_path: Path) -> None:
    with checked(tmp_path, "test ! -e broken", interval_s=0.1, retries=1000) as watched:
        watched.next_event(passed=True)
        (tmp_path / "broken").touch()
        assert watched.next_event(passed=False)["status"] == "healthy"


def test_a_watched_check_runs_at_once_and_reports_an_unchanged_result(tmp_path: Path) -> None:
    with checked(tmp_path, "true") as watched:
        watched.next_event(passed=True)
        assert watched.server.health
        watched.server.health.watch(60)
        watched.next_event(passed=True)


def test_failures_in_the_start_period_do_not_count(tmp_path: Path) -> None:
    with checked(tmp_path, "exit 1", interval_s=0.1, start_period_s=3600) as watched:
        assert watched.next_event()["status"] == "starting"


@pytest.mark.parametrize(
    ("policy", "status", "restarts"),
    [
        ("always", 0, [True, True]),
        ("on-failure", 0, [False]),
        ("on-failure", 1, [True, True]),
        ("on-failure:1", 1, [True, False]),
    ],
)
def test_a_policy_decides_about_the_restart(policy: str, status: int, restarts: list[bool], tmp_path: Path) -> None:
    watched = Watched(tmp_path, f"exit {status}", restart=policy)
    for expected in restarts:
        with contextlib.suppress(Refused):
            list(watched.server.start())
        stopped = watched.next_event(code=status)
        assert (stopped.get("restarts", False), watched.server.restart_at is not None) == (expected, expected)
