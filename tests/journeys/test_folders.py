"""A command names the folder that it made, however it ends, and `results/latest` stays something that can be checked.

`test_readme.py` checks the first for commands that succeed.
"""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import Any, NoReturn

import pytest

from onethrone.harness import HarnessError
from tests.journeys.command import onethrone
from tests.journeys.record import unpack
from tests.support.series import run_in_this_process

ON_HOSTS = {
    "run": "run --hosts lab:3",
    "shrink": "shrink RUN --trust",
    "bisect": "bisect RUN --trust --versions 1,2 --install 'true {version}'",
    "failover": "failover --hosts lab:3",
}


@pytest.mark.slow
@pytest.mark.parametrize("error", [HarnessError("no hosts today"), KeyboardInterrupt()], ids=["error", "Ctrl-C"])
@pytest.mark.parametrize("command", ON_HOSTS)
def test_a_command_that_gets_no_hosts_names_each_folder_that_it_leaves(
    command: str, error: BaseException, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: Any, **__: Any) -> NoReturn:
        raise type(error)(*error.args)

    monkeypatch.chdir(tmp_path)
    run_in_this_process(monkeypatch)
    monkeypatch.setattr("onethrone.harness.runs.run.open_cluster", fail)
    run = unpack("toml-system")
    code = 130 if isinstance(error, KeyboardInterrupt) else 255
    result = onethrone(*shlex.split(ON_HOSTS[command].replace("RUN", str(run))), "--json", "--quiet").expect(code)
    folders = set(tmp_path.glob("results/*/2*")) - {run}
    if folders or isinstance(error, HarnessError):
        assert folders == {result.folder}
        assert result.json["folder"] in result.stderr
    assert not Path("results/latest").is_symlink()
    assert not Path("results/current").is_symlink()


def test_a_refusal_names_no_folder_that_was_there_before(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    result = onethrone("shrink", unpack("own-server"), "--out", "results", "--json").expect(254)
    assert "folder" not in result.json
