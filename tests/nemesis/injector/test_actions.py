"""What every action gets from the injector: its registration, and the watchdog's commands."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from onethrone.nemesis.injector import watchdog
from onethrone.nemesis.injector.actions import ACTIONS, Action, PauseAction
from onethrone.nemesis.injector.host import Host
from onethrone.nemesis.injector.host_code import HostCode
from onethrone.nemesis.injector.operations import HostOperations


class Nap(PauseAction):
    do = "pause"


def test_an_incomplete_action_is_refused_and_so_is_a_second_one_for_a_request() -> None:
    with pytest.raises(TypeError, match="the action Idle does not define do, apply, undo"):
        type("Idle", (Action,), {})
    with pytest.raises(TypeError, match="PauseAction and Nap both handle 'pause'"):
        HostCode(actions=(Nap,)).all_actions()
    assert ACTIONS["pause"] is PauseAction


def test_the_watchdog_has_the_commands_of_a_fault_until_that_is_undone(tmp_path: Path) -> None:
    states: list[dict[str, Any]] = []
    host = Host(str(tmp_path), lambda *_, **__: None, lambda *_: None, states.append)
    host.undo_commands["f1"] = [["touch", str(tmp_path / "undone")], ["sh", "-c", "echo busy; exit 1"]]
    host.update_watchdog()
    assert watchdog.heal(states[-1], 0.0) == ["a fault is still active (`sh -c echo busy; exit 1`: busy)"]
    assert (tmp_path / "undone").exists()
    list(HostOperations(host).operation({"do": "undo", "fault": "f1"}))
    assert states[-1]["commands"] == []
