"""What the injector reports of an exit that nobody asked for, with real processes."""

from __future__ import annotations

import contextlib
from pathlib import Path
from typing import Any

import pytest

from onethrone.nemesis.injector.errors import Refused
from onethrone.nemesis.injector.server.processes import ServerProcess, check_definition
from tests.support.injectors import wait_for

DESIGNS = [
    {"status": 3, "line": "lost the quorum", "faults": ["partition"]},
    {"status": 134, "line": "", "faults": ["pause"]},
]


def run_until_exit(script: str, folder: Path) -> tuple[dict[str, Any], ServerProcess]:
    log, events = folder / "server.log", []
    log.write_text("panic: of an earlier process, which lost the quorum\n")
    definition = {"argv": ["sh", "-c", f"ulimit -c 0; {script}"], "stdout": str(log), "exits": DESIGNS}
    server = ServerProcess(str(folder), check_definition(definition), lambda _, **fields: events.append(fields))
    with contextlib.suppress(Refused):  # it may have exited at once
        list(server.start())

    def has_exited() -> bool:
        server.reap()
        return bool(events)

    wait_for(has_exited, "its exit")
    return events[0], server


@pytest.mark.parametrize(
    ("script", "permitted_by"),
    [
        ("echo I lost the quorum; exit 3", ["partition"]),
        ("echo I lost the quorum; exit 4", None),
        ("exit 3", None),
        ("kill -ABRT $$", ["pause"]),
    ],
)
def test_only_an_exit_by_design_is_followed_by_a_restart(
    script: str, permitted_by: list[str] | None, tmp_path: Path
) -> None:
    stopped, server = run_until_exit(script, tmp_path)
    assert (stopped.get("permitted_by"), server.restart_at is not None) == (permitted_by, bool(permitted_by))


def test_the_last_lines_begin_with_the_panic_and_lack_our_own(tmp_path: Path) -> None:
    stopped, _ = run_until_exit("echo 'panic: nil map'; seq 100; echo 'onethrone> {}'; exit 2", tmp_path)
    assert stopped["last_lines"] == ["panic: nil map", "97", "98", "99", "100"]
