"""A system file's keys decide which plug-in loads and packs it."""

from __future__ import annotations

from pathlib import Path
from unittest import mock

import pytest

from onethrone import extension
from onethrone.harness.reproduce.pack.inputs import Inputs
from onethrone.harness.systems import registry
from onethrone.harness.util.formats import toml


def test_the_file_is_parsed_again_only_if_it_changed(tmp_path: Path) -> None:
    file = tmp_path / "thing.toml"
    with mock.patch.object(toml, "read", wraps=toml.read) as read:
        for text, plugin in [("start = 'x'", "system_files"), ("store = 'x'", "leases")]:
            file.write_text(text)
            assert {registry.plugins_of(str(file)) for _ in range(3)} == {(plugin,)}
    assert read.call_count == 2


def test_a_compose_file_is_not_packed_without_its_plugin(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "plan.toml").write_text("system = 'thing.toml'")
    (tmp_path / "thing.toml").write_text("compose = 'compose.yaml'")
    others = {name: plugin for name, plugin in extension.installed().items() if name != "compose"}
    monkeypatch.setattr(extension, "_discover", lambda: (others, {}))
    with pytest.raises(extension.PluginError, match="'compose' is needed"):
        Inputs({path.name: path for path in tmp_path.iterdir()}, ()).mark_files()
