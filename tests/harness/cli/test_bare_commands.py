"""A command that needs arguments, and gets none, says what to give it."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from onethrone.harness.cli.commands import onethrone
from tests.support.outputs import command

NEED_NOTHING = {
    *("simulate", "failover", "serve", "system init"),
    *("hosts down", "hosts list", "hosts images build", "hosts images kubernetes", "hosts images list"),
}
ASK_FOR = {
    **dict.fromkeys(("run", "heal", "hosts check"), "--hosts"),
    "campaign": "--system",
    "bisect": "--versions",
}
"""All others print their usage."""


def names(group: click.Command = onethrone, name: str = "") -> Iterator[str]:
    if name not in NEED_NOTHING:
        yield name
    if isinstance(group, click.Group):
        context = click.Context(group)
        for word in group.list_commands(context):
            subcommand = group.get_command(context, word)
            assert subcommand is not None
            yield from names(subcommand, f"{name} {word}".strip())


@pytest.mark.needs_plugins
@pytest.mark.parametrize("name", list(names()))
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
