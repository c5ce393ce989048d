"""Logins of a user with sudo, and what sudo says when it refuses.  Such a user's runs: `test_every_kind`."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from onethrone.harness import HostError
from onethrone.harness.hosts import STATE_DIRECTORY, leftovers
from onethrone.harness.hosts.check import HostReport, check_hosts
from onethrone.harness.hosts.privileges import SUDO, SharedFolder
from onethrone.harness.hosts.provision.lab import Lab
from onethrone.harness.hosts.ssh.remote import Remote
from onethrone.harness.runs import programs
from onethrone.harness.systems import registry
from onethrone.harness.systems.interface import Ensemble, Node
from onethrone.harness.util.terminal.progress import Progress
from tests.support import sudoers
from tests.support.lab_runs import onethrone
from tests.support.programs import write_toy
from tests.support.sudoers import NOISY, RULE, USER, add_user

pytestmark = [pytest.mark.lab, pytest.mark.sudo]

HOSTS = ("n1", "n2", "n3")


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    """Three hosts that a user with sudo can use: as Debian sets it up, with a terminal of sudo's own, and closed."""
    with Lab.up(3, tmp_path_factory.mktemp("sudo") / "lab") as new_lab:
        add_user(new_lab, "n1")
        add_user(new_lab, "n2", sudoers=f"Defaults use_pty\n{RULE}", bashrc=NOISY, more=sudoers.WITH_SFTP_SERVER)
        add_user(
            new_lab, "n3", sudoers=f"Defaults secure_path=/usr/sbin:/usr/bin:/sbin:/bin\n{RULE}", bashrc="umask 077"
        )
        yield new_lab


def left_on(lab: Lab, host: str) -> dict[str, str]:
    """What a run could have left, as root sees it."""
    # Root's own login of before is gone, so it is asked through sudo.
    with Remote(host, lab.ssh_config) as remote:
        checks = {
            "files": "find /var/lib/onethrone /tmp /var/tmp /home /run -mindepth 1 -newer /root/sudo/made",
            "shared memory": "ls /dev/shm",
            "processes": "ps -eo user=,args= | grep -E 'onethrone|pyz|nft -i' | grep -vE 'grep|resolver.py'",
            "rules": "nft list tables",
        }
        outputs = {
            check_name: remote.run(["sudo", "-n", "sh", "-c", f"{how} || true"]).text
            for check_name, how in checks.items()
        }
    return {check_name: text for check_name, text in outputs.items() if text}


@pytest.mark.needs_plugins
def test_a_user_with_sudo_can_upload_programs_for_an_unprivileged_user(
    lab: Lab, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    ensemble = Ensemble({"n3": Node("n3", 1)})
    system = registry.create(str(write_toy(tmp_path, {"1.1": "#!/bin/sh\necho it runs"})), None, ensemble)
    with Remote("n3", lab.ssh_config) as remote:
        try:
            with programs.installed({"n3": remote}, {"n3": SUDO}, system, STATE_DIRECTORY, Progress()) as hosts:
                as_nobody = ["sudo", "-n", "setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"]
                path = f"PATH={hosts['n3'].environment['PATH']}"
                assert remote.run([*as_nobody, "env", path, "thingd"]).text == "it runs"
        finally:
            leftovers.clean(remote, STATE_DIRECTORY)
    assert left_on(lab, "n3") == {}


def test_hosts_where_the_check_says_fine_to_a_user_with_sudo_can_be_used(lab: Lab) -> None:
    for report in check_hosts(HOSTS, lab.ssh_config):
        assert report.usable, report.findings
        assert "passwordless sudo" in [finding.what for finding in report.findings]
        assert left_on(lab, report.host) == {}


def test_what_a_login_shell_prints_is_no_output_of_a_command_and_in_no_file(lab: Lab, tmp_path: Path) -> None:
    data = b"Welcome\n" * 300_000
    with Remote("n2", lab.ssh_config) as remote:
        assert remote.run("id -u").stdout == b"4343\n"
        assert remote.run("cat; echo oops >&2; exit 3", input=b"1\n2", check=False).stdout == b"1\n2"
        process = remote.spawn("cat")
        process.send_line(b"first")
        assert process.read_line(60) == b"first"
        process.close()
        assert remote.spawn("exit 3").read_line(60) is None
        remote.put(data, "/tmp/own/file", 0o600)
        remote.get("/tmp/own/file", tmp_path / "file")
        assert remote.run("ls -A /tmp/own; rm -r /tmp/own").text == "file"
    assert (tmp_path / "file").read_bytes() == data


@pytest.mark.parametrize("host", HOSTS)
def test_a_folder_is_the_users_whatever_the_umask_and_goes_with_those_that_were_made_for_it(
    lab: Lab, host: str, tmp_path: Path
) -> None:
    with Remote(host, lab.ssh_config) as remote:
        folder = SharedFolder(remote, SUDO, "/var/tmp/made/for/run")
        folder.make()
        assert remote.run("stat -c '%U %a' /var/tmp/made /var/tmp/made/for /var/tmp/made/for/run").text.split("\n") == [
            "root 755", "root 755", "someone 755",
        ]  # fmt: skip
        folder.run('umask 077; echo secret > "$1/injector/log"')
        with pytest.raises(HostError, match="Permission denied"):
            remote.get("/var/tmp/made/for/run/injector/log", tmp_path / "log")
        folder.chown_to_login()
        remote.get("/var/tmp/made/for/run/injector/log", tmp_path / "log")
        assert remote.run("stat -c %a /var/tmp/made/for/run/injector/log").text == "600"
        remote.run("sudo -n touch /var/tmp/made/another")
        folder.remove()
        assert remote.run("ls -A /var/tmp /var/tmp/made").text.split() == [
            "/var/tmp:",
            "made",
            "/var/tmp/made:",
            "another",
        ]
        remote.run("sudo -n rm -r /var/tmp/made")


def test_a_command_of_roots_ends_at_its_deadline_though_the_user_may_not_end_it(lab: Lab) -> None:
    """sudo's own process is root's, so that `timeout` outside of sudo ends nothing."""
    with Remote("n1", lab.ssh_config) as remote:
        folder = SharedFolder(remote, SUDO, "/var/tmp/slow", deadline_s=1.0)
        with pytest.raises(HostError):
            folder.run("sleep 4321")
        assert remote.run("ps -eo args= | grep '[s]leep 4321' || true").text == ""


# ---- hosts where it does not work ------------------------------------------------------------------------------------


REFUSALS = {
    "it asks for a password": (f"{USER} ALL=(ALL) ALL", "true", 'sudo says "sudo: a password is required"', "NOPASSWD"),
    "it wants a terminal": (f"Defaults requiretty\n{RULE}", "true", "you must have a tty to run sudo", "!requiretty"),
    "there is none": (RULE, sudoers.WITHOUT_SUDO, "sudo is not installed", "apt-get install sudo"),
    "the user is not in sudoers": ("", "true", 'sudo says "sudo: a password is required"', "NOPASSWD"),
    "it allows one command": (f"{USER} ALL=(ALL) NOPASSWD: /bin/true", "true", "a password is required", "NOPASSWD"),
    "it makes somebody else": (f"Defaults runas_default={USER}\n{RULE}", "true", "user 4343 instead of root", "root"),
    "its rules are broken": (f"{RULE} nonsense", "true", "syntax error", "sudoers"),
    "a folder is closed": (RULE, "chmod 700 /var/lib/onethrone", "may not enter a parent directory", "chmod a+x"),
    "its login runs nothing": (RULE, sudoers.WITHOUT_LOGIN, "the login shell did not run the command", ""),
    "nothing may start others": (f"Defaults noexec\n{RULE}", "true", "Permission denied", ""),
}
"""By case: the rules in sudoers, what root does on the host, and some words of the report and of its remedy."""


@pytest.fixture(scope="module")
def refused(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Lab, dict[str, HostReport]]]:
    with Lab.up(len(REFUSALS), tmp_path_factory.mktemp("refused") / "lab") as new_lab:
        for host, (rules, more, _, _) in zip(new_lab.hosts, REFUSALS.values(), strict=True):
            add_user(new_lab, host, sudoers=rules, more=more)
        reports = check_hosts(list(new_lab.hosts), new_lab.ssh_config)
        yield new_lab, dict(zip(REFUSALS, reports, strict=True))


@pytest.mark.parametrize("case", REFUSALS)
def test_a_refusal_is_one_line_in_sudos_own_words_with_what_to_do(
    refused: tuple[Lab, dict[str, HostReport]], case: str
) -> None:
    _, _, message, remedy = REFUSALS[case]
    report = refused[1][case]
    assert not report.usable
    (finding,) = [finding for finding in report.findings if finding.level == "unusable"]
    assert message in finding.what
    assert remedy in str(finding.remedy)
    assert "\n" not in finding.what


def test_a_run_on_such_hosts_is_refused_in_the_same_words_before_it_begins(
    refused: tuple[Lab, dict[str, HostReport]], tmp_path: Path
) -> None:
    lab, reports = refused
    hosts = [reports[case].host for case in ("it wants a terminal", "it asks for a password", "there is none")]
    result = onethrone("run", "-F", lab.ssh_config, "--hosts", ",".join(hosts), "--results", tmp_path / "results")
    assert result.returncode == 254, result.stdout + result.stderr
    assert re.search(r"you must have a tty to run sudo", result.stderr)
    assert not (tmp_path / "results").exists()
