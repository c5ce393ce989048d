"""Between hosts of which one is gone (harness/hosts/reachability.py); tests/harness/hosts/test_reachability_in_a_lab.py
has the rest."""

from __future__ import annotations

from pathlib import Path

from onethrone.harness.hosts import reachability
from onethrone.harness.hosts.ssh.remote import Remote
from onethrone.harness.systems.interface import ServerPort


def test_a_config_that_vanished_is_a_problem_of_its_hosts_and_ends_no_run(tmp_path: Path) -> None:
    """Before the verdict on a run without a first leader, hosts are tried once more; their ssh_config may be gone."""
    missing_config = tmp_path / "ssh_config"
    remotes = {name: Remote(name, missing_config) for name in ("n1", "n2")}
    addresses = {"n1": ("127.0.0.2",), "n2": ("127.0.0.3",)}
    result = reachability.recheck(remotes, addresses, [ServerPort(3888)], dict.fromkeys(remotes, ""))
    assert [problem.what for problem in result.problems] == [
        f"could not test the network of {name}: {missing_config}: no such file" for name in remotes
    ]
