"""A command that needs arguments, and gets none, says what to give it."""

from __future__ import annotations

from pathlib import Path

import click
import pytest

from onethrone.harness.cli.onethrone import onethrone
from tests.support.outputs import command

NEED_NOTHING = {
    *("simulate", "explore", "failover", "serve", "lab up", "lab down", "lab list"),
    *("hosts down", "hosts list", "images build", "images list"),
}
ASK_FOR = {
    **dict.fromkeys(("run", "preflight", "heal", "hosts check", "hosts clean"), "--hosts"),
    "campaign": "--init",
    "bisect": "--versions",
    "images remove": "--all",
}
"""All others print their usage."""


def names() -> list[str]:
    context, found = click.Context(onethrone), [""]
    for name in onethrone.list_commands(context):
        group = onethrone.get_command(context, name)
        found += [name, *(f"{name} {word}" for word in getattr(group, "commands", ()))]
    return [name for name in found if name not in NEED_NOTHING]


@pytest.mark.parametrize("name", names())
def test_a_command_without_its_arguments_explains_itself(
    name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))
    code, out, err = command(capsys, *name.split())
    assert (code, out) == (254, "")
    assert ASK_FOR.get(name, f"Usage: onethrone {name}") in err
    assert not err.startswith("onethrone: ["), "it names a table, but there is no plan"
    assert not list(tmp_path.iterdir())
