"""OpenSSH's control master lives as long as the connection and the controller, and no longer."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from onethrone.harness import ConnectionLost, HostError
from onethrone.harness.hosts.ssh.remote import Remote
from tests.support.deadlines import SLACK_S, wait_until
from tests.support.paths import ROOT
from tests.support.sshd import Sshd

_CONTROLLER = """
import sys, time
from pathlib import Path
from onethrone.harness.hosts.ssh.remote import Remote
remote = Remote("here", Path(sys.argv[1]))
remote.spawn("cat").send_line(b"1")
print("connected", flush=True)
time.sleep(600)
"""


@pytest.fixture
def temporary(monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """Where masters make their directories, so that this test sees its own alone.  Its path is short, as theirs is."""
    with tempfile.TemporaryDirectory(dir="/tmp") as path:
        monkeypatch.setattr(tempfile, "tempdir", path)
        monkeypatch.setenv("TMPDIR", path)
        yield Path(path)


def processes(directory: Path) -> list[int]:
    """The processes that have this directory in their command line: `ssh`, and the shell that watches over it."""
    matches = []
    for entry in Path("/proc").iterdir():
        try:
            if entry.name.isdecimal() and os.fsencode(directory) in (entry / "cmdline").read_bytes():
                matches.append(int(entry.name))
        except OSError:
            continue
    return matches


@pytest.mark.slow
def test_a_killed_controller_leaves_no_ssh_behind(sshd: Sshd, temporary: Path) -> None:
    hop = f"Host hop\n  HostName {sshd.address}\n"
    sshd.write_config("  ProxyJump hop", hop, "Host *", *sshd.config.read_text().splitlines()[2:])
    command = [sys.executable, "-c", _CONTROLLER, str(sshd.config)]
    controller = subprocess.Popen(command, stdout=subprocess.PIPE, env=os.environ | {"PYTHONPATH": str(ROOT)})
    assert controller.stdout is not None
    try:
        assert controller.stdout.readline() == b"connected\n"
        # The master, the shell that watches over it, and the jump's `ssh -W`.
        assert len(processes(temporary)) >= 2
        assert any(b"-W" in Path(f"/proc/{pid}/cmdline").read_bytes() for pid in processes(sshd.config))
    finally:
        controller.kill()
        controller.wait(SLACK_S)
        controller.stdout.close()
    wait_until(lambda: not processes(temporary) and not processes(sshd.config) and not list(temporary.iterdir()))
    assert processes(temporary) == []
    assert processes(sshd.config) == []
    assert list(temporary.iterdir()) == []


def test_a_closed_connection_leaves_no_ssh_behind(sshd: Sshd, temporary: Path) -> None:
    with Remote("here", sshd.config) as remote:
        assert remote.run("echo in").text == "in"
        assert len(processes(temporary)) >= 2
        (directory,) = temporary.iterdir()
        assert directory.stat().st_mode & 0o777 == 0o700
    wait_until(lambda: not processes(temporary))
    assert processes(temporary) == []
    assert list(temporary.iterdir()) == []


def test_a_proxy_command_gets_time_to_clean_up(sshd: Sshd, tmp_path: Path) -> None:
    script = tmp_path / "proxy.sh"
    relay = "bash -c 'exec 3<>/dev/tcp/$0/$1; cat <&0 >&3 & cat <&3' $1 $2"  # `make test` does not install nc
    script.write_text(f"trap : HUP TERM; {relay}; sleep 0.3; touch $0.done")
    sshd.write_config(ProxyCommand=f"sh {script} %h %p")
    with Remote("here", sshd.config) as remote:
        remote.connect()
    assert (tmp_path / "proxy.sh.done").exists()


def test_a_refused_connection_leaves_no_ssh_behind(sshd: Sshd, temporary: Path) -> None:
    sshd.write_config(IdentityFile="/nonexistent")
    with pytest.raises(HostError, match="Permission denied"):
        Remote("here", sshd.config).connect()
    wait_until(lambda: not processes(temporary))
    assert processes(temporary) == []
    assert list(temporary.iterdir()) == []


def test_a_master_outlives_the_thread_that_started_it(sshd: Sshd, temporary: Path) -> None:
    """A parent-death signal would come with the end of that thread."""
    with Remote("here", sshd.config) as remote:
        thread = threading.Thread(target=remote.connect)
        thread.start()
        thread.join(SLACK_S)
        connection = remote._connection
        assert remote.run("echo in").text == "in"
        assert remote._connection is connection


def test_a_master_that_dies_is_a_lost_connection(sshd: Sshd, temporary: Path) -> None:
    with Remote("here", sshd.config) as remote:
        process = remote.spawn("cat")
        for pid in processes(temporary):
            if b"ControlMaster" in Path(f"/proc/{pid}/cmdline").read_bytes():
                os.kill(pid, signal.SIGKILL)
        with pytest.raises(ConnectionLost):
            process.read_line(SLACK_S)
        assert remote.run("echo again").text == "again"


@pytest.mark.parametrize("name", ["x" * 100, "é" * 40, "50%x", "${job}"], ids=["long", "wide", "percent", "dollar"])
def test_a_temporary_directory_that_ssh_cannot_use_is_avoided(
    sshd: Sshd, temporary: Path, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    (temporary / name).mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(temporary / name))
    with Remote("here", sshd.config) as remote:
        assert remote.run("echo in").text == "in"


def test_what_the_config_forwards_or_runs_is_left_to_the_user_s_own_sessions(sshd: Sshd, temporary: Path) -> None:
    """Two connections with one config: a forwarded port would be taken, and a command run in place of ours."""
    sshd.write_config(
        LocalForward=f"{sshd.address}:22099 127.0.0.1:1",
        ExitOnForwardFailure="yes",
        RemoteCommand="echo theirs",
        PermitLocalCommand="yes",
        LocalCommand=f"touch {temporary}/theirs",
        ControlPath=f"{temporary}/theirs",
        ControlMaster="auto",
        ControlPersist="yes",
        ForkAfterAuthentication="yes",
        SessionType="subsystem",
        StdinNull="yes",
    )
    with Remote("here", sshd.config) as one, Remote("here", sshd.config) as two:
        assert [one.run("echo ours").text, two.run("echo ours").text] == ["ours", "ours"]
    assert list(temporary.iterdir()) == []
