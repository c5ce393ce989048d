"""A small part of `python -m tests.fuzz.commands`, the same at every run."""

from __future__ import annotations

from pathlib import Path

import click
import pytest

from onethrone.harness.cli.commands import onethrone
from tests.fuzz.commands import TARGETS, cases
from tests.fuzz.tool_targets import GROUPS


def test_every_command_has_a_target() -> None:
    context = click.Context(onethrone)
    for name in onethrone.list_commands(context):
        assert name in TARGETS
        command = onethrone.get_command(context, name)
        if isinstance(command, click.Group):
            assert set(command.commands) == {
                *GROUPS[name],
                *(key.split()[1] for key in GROUPS if key.startswith(f"{name} ")),
            }


@pytest.mark.slow
def test_mutated_input_of_every_command_is_accepted_or_refused_with_a_clear_error(tmp_path: Path) -> None:
    names = [name for name in TARGETS if name != "ssh_config"]  # it may name any address
    problems = {number: (case.argv, case.problem()) for number, case in cases(6, range(400), names, tmp_path)}
    assert {number: problem for number, problem in problems.items() if problem[1]} == {}
    assert len(problems) == 400
