"""A container behaves as in Docker, and harms nothing around it."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import tarfile
from pathlib import Path
from typing import Any

import pytest

from onethrone.plugins.images import container_on_host
from onethrone.plugins.images.containers import Container, Volume
from onethrone.plugins.system_files.commands_on_host import Commands
from tests.plugins.images.launching import DEADLINE_S, Installed, install
from tests.support import images
from tests.support.lab_runs import until
from tests.support.sandbox import NEEDS_ROOT

pytestmark = [pytest.mark.containers, NEEDS_ROOT]

ENTRYPOINT = '#!/bin/sh\nchown app /data; exec gosu app "$@"\n'


def installed(folder: Path, **overrides: Any) -> Installed:
    """One image serves all tests, since unpacking takes longer than any of them."""
    contents = [
        images.member("entry", ENTRYPOINT),
        images.member("data/"),
        images.member("data/seed", "from the image"),
        images.symlink("out", "../../../../../../../../.."),
        images.symlink("absolute", "/var/tmp/onethrone-escaped"),
        images.member("zero", type=tarfile.CHRTYPE, devmajor=1, devminor=5, mode=0o666),
    ]
    image = images.busybox().derive(
        "thing", contents, Entrypoint=["/entry"], Cmd=["id", "-un"], Env=["A=image"], Volumes={"/data": {}}
    )
    return install(folder / "run", Container(image=str(image.archive()), **overrides))


@pytest.mark.parametrize(
    ("overrides", "output"),
    [
        ({}, "app"),
        ({"command": ["stat", "-c", "%U", "/data"]}, "app"),
        ({"entrypoint": ["echo", "alone"]}, "alone"),
        ({"entrypoint": [], "command": ["id", "-un"]}, "root"),
    ],
)
def test_entrypoint_and_command_combine_as_in_docker(overrides: dict[str, Any], output: str, tmp_path: Path) -> None:
    assert installed(tmp_path, **overrides).run() == (0, output)


def test_process_one_gets_its_user_variables_folder_name_and_limits(tmp_path: Path) -> None:
    limits = {"nofile": (100, 200), "memlock": (-1, -1)}
    thing = installed(
        tmp_path, user="app", environment={"B": "ours"}, working_dir="/new/one", hostname="db-1", ulimits=limits
    )
    script = "echo $$ $(id -u) $HOME $A $B $PWD $(hostname) $HOSTNAME $(ulimit -n) ${PYTEST_CURRENT_TEST-}"
    assert thing.shell(script) == "1 1001 /home/app image ours /new/one db-1 db-1 100"


def test_a_restart_keeps_the_layer_and_the_volumes_and_a_wipe_brings_back_the_image(tmp_path: Path) -> None:
    thing = installed(tmp_path, volumes=[Volume(target="/scratch", tmpfs=True)])
    thing.shell("echo layer > /etc/note; echo volume > /data/seed; touch /scratch/gone; rm /entry")
    assert thing.shell("cat /etc/note /data/seed; ls /scratch; test ! -e /entry") == "layer\nvolume"
    (thing.folder / "container/data").rename(tmp_path / "wiped")
    assert thing.shell("cat /data/seed; test -e /entry -a ! -e /etc/note") == "from the image"


def test_volumes_are_copies_that_keep_their_modes_and_follow_no_link(tmp_path: Path) -> None:
    (own := tmp_path / "own").mkdir()
    (own / "key").write_text("key")
    (own / "key").chmod(0o400)
    (tmp_path / "secret").write_text("secret")
    (own / "link").symlink_to(tmp_path / "secret")
    os.mkfifo(own / "pipe")
    volumes = [
        Volume(target="/own", source=str(own)),
        Volume(target="/etc/one", source=str(tmp_path / "secret"), read_only=True),
        Volume(target="/missing", source=str(tmp_path / "missing")),
    ]
    thing = installed(tmp_path, user="app", volumes=volumes)
    script = "stat -c '%a %U' /own/key; rm -f /own/key; touch /own/new /missing/new; ls /own; cat /etc/one"
    assert thing.shell(f"{script}; ! (cat /own/link || echo >> /etc/one) 2>/dev/null") == "400 app\nlink\nnew\nsecret"
    assert sorted(path.name for path in own.iterdir()) == ["key", "link", "pipe"]
    assert not (tmp_path / "missing").exists()


def test_links_of_the_image_lead_nowhere_outside_it(tmp_path: Path) -> None:
    (tmp_path / "mark").write_text("of the machine")
    volumes = [Volume(target=f"/out{tmp_path}"), Volume(target="/absolute")]
    thing = installed(tmp_path, volumes=volumes, working_dir="/absolute/below")
    assert thing.shell(f"touch /out{tmp_path}/new /absolute/new; ls {tmp_path}") == "new"
    assert not (tmp_path / "new").exists()
    assert not Path("/var/tmp/onethrone-escaped").exists()


def test_root_in_a_container_cannot_undo_a_fault_or_reach_a_device(tmp_path: Path) -> None:
    attempts = [
        "ip link set lo up",
        "mount -t tmpfs none /tmp",
        "mknod /tmp/disk b 8 0",
        "head -c1 /zero",
        "echo 1 > /proc/sys/net/ipv4/ip_forward",
        "hostname other",
        "unshare -U true",
    ]
    script = "; ".join(f"if ({attempt}) >/dev/null 2>&1; then echo '{attempt}'; fi" for attempt in attempts)
    assert installed(tmp_path).shell(f"{script}; grep CapBnd /proc/1/status") == "CapBnd:\t00000000a00425fb"


def test_a_container_has_its_own_files_in_etc_and_each_start_renews_them(tmp_path: Path) -> None:
    of_machine = Path("/etc/hosts").read_text()
    names = {"hostname": "db", "domainname": "example.test", "extra_hosts": [("outside", "192.0.2.1")]}
    thing = installed(tmp_path, addresses=["10.9.0.2"], **names)
    script = "echo 10.9.0.3 added >> /etc/hosts; echo $(hostname -f) $(getent hosts outside added); ls /.dockerenv"
    assert thing.shell(script) == "db.example.test 192.0.2.1 outside 10.9.0.3 added\n/.dockerenv"
    assert thing.shell("tail -1 /etc/hosts") == "10.9.0.2\tdb.example.test db"
    assert Path("/etc/hosts").read_text() == of_machine


def test_the_keys_for_privileges_and_mounts_take_effect(tmp_path: Path) -> None:
    volumes = [
        Volume(target="/data", nocopy=True),
        Volume(target="/root", tmpfs=True),
        Volume(target="/sized", tmpfs=True, tmpfs_options=["size=8m", "mode=750", "uid=1001", "exec"]),
    ]
    privileges = {"cap_drop": ["ALL"], "cap_add": ["IPC_LOCK", "SYS_NICE"], "no_new_privileges": True}
    thing = installed(tmp_path, group_add=["app", "7"], read_only=True, shm_size=1 << 20, volumes=volumes, **privileges)
    expected = {
        "grep CapBnd /proc/1/status": "CapBnd: 0000000000004400",  # outside a lab, NET_BIND_SERVICE stays
        "grep NoNewPrivs /proc/1/status": "NoNewPrivs: 1",
        "id -G | xargs -n1 | sort -n": "0 7 1001",
        "touch /tmp/file": "touch: /tmp/file: Read-only file system",
        "ls /data": "",
        "stat -c '%a %u' /root /sized": "755 0 750 1001",
        "grep -E ' /(root|sized) ' /proc/mounts | grep noexec | cut -d' ' -f2": "/root",
        "df -k /dev/shm /sized | awk 'NR > 1 { print $2 }'": "1024 8192",
    }
    output = thing.shell("; ".join(f"echo [$({command} 2>&1)]" for command in expected))
    assert output.splitlines() == [f"[{value}]" for value in expected.values()]


def test_with_an_init_program_the_command_is_its_child(tmp_path: Path) -> None:
    (init := tmp_path / "init").write_text('#!/bin/sh\nshift; "$@"; exit\n')
    init.chmod(0o755)
    assert installed(tmp_path, init=str(init)).shell("echo $PPID $(cat /proc/1/comm)") == "1 docker-init"


def test_reopening_stdout_does_not_empty_the_log(tmp_path: Path) -> None:
    assert installed(tmp_path).shell("echo first; gosu app sh -c 'echo second > /dev/stderr'") == "first\nsecond"


def test_a_long_log_loses_the_lines_of_a_loop_and_keeps_the_rare_ones(tmp_path: Path) -> None:
    thing, loop = installed(tmp_path), "seq 20000 | sed 's/^/try /'"
    script = f"{loop}; echo leading; {loop}; printf end"
    (log := thing.folder / "server.log").touch()
    assert thing.start("sh", "-c", script).wait(DEADLINE_S) == 0
    assert log.read_bytes().count(b"try ") == 40000
    os.truncate(log, container_on_host.FLOOD_BYTES + 1)
    assert thing.start("sh", "-c", script).wait(DEADLINE_S) == 0
    added = log.read_bytes()[container_on_host.FLOOD_BYTES + 1 :]
    assert container_on_host.REPEATS_MAX <= added.count(b"try ") < 5000
    assert (b"\nleading\n" in added, b"suppresses repeats" in added, added.endswith(b"\nend")) == (True, True, True)


def test_no_link_leads_the_host_out_of_the_working_directory(tmp_path: Path) -> None:
    thing, victim = installed(tmp_path), tmp_path / "victim"
    (data := thing.folder / "data").mkdir()
    victim.mkdir(0o700)
    (victim / "log").write_text("of the machine\n")
    (data / "conf").symlink_to(victim)
    (path := thing.folder / "commands.json").write_text('{"container": true, "files": {"conf/ours": ""}}')
    commands = Commands(str(path))
    assert commands.container is not None
    assert commands.environment()["HOME"] != str(data)
    argv = commands.container.follower(commands.folder_of_container, "conf/log", 0)
    with subprocess.Popen(argv, stdout=subprocess.PIPE) as follower:
        try:
            with contextlib.suppress(subprocess.TimeoutExpired):
                follower.wait(0.5)  # its chance to follow the link
            commands.create_files()
            (data / "conf/log").write_text("of the container\n")
            assert follower.stdout is not None
            assert follower.stdout.readline() == b"of the container\n"
        finally:
            follower.kill()
    assert (victim.stat().st_mode & 0o777, os.listdir(victim)) == (0o700, ["log"])


def test_the_launcher_ends_as_process_one_does(tmp_path: Path) -> None:
    thing = installed(tmp_path)
    assert thing.run("sh", "-c", "exit 137")[0] == 137
    with thing.running("sleep", "1000") as launcher:
        pass
    assert launcher.returncode == -signal.SIGKILL
    assert str(thing.folder) not in Path("/proc/mounts").read_text()


def test_a_missing_program_is_the_users_mistake_and_any_other_failure_ours(tmp_path: Path) -> None:
    thing = installed(tmp_path)
    assert (thing.run("nothing")[0], thing.run("/etc/passwd")[0], "failed" in thing.status) == (127, 126, False)
    broken = installed(tmp_path / "other", volumes=[Volume(target="/etc/passwd/below")])
    assert broken.run()[0] == 125
    assert "/etc/passwd/below" in str(broken.status["failed"])


def test_a_command_runs_beside_the_server_and_dies_with_its_caller(tmp_path: Path) -> None:
    thing = installed(tmp_path, user="app")

    def output(script: str) -> tuple[str, int]:
        process = thing.exec("sh", "-c", script)
        return process.communicate(timeout=DEADLINE_S)[0].strip(), process.returncode

    assert output("true") == ("the container is not running", 125)
    with thing.running("sleep", "1000"):
        assert output("echo $(id -un) $A $(cat /proc/1/comm); exit 3") == ("app image sleep", 3)
        finds_tail = "grep -qs '(tail) S' /proc/*/stat || exit 1"  # `sleep` reaps no orphan
        caller = thing.exec("sh", "-c", "tail -f /dev/null; true")
        until(lambda: output(finds_tail)[1] == 0, DEADLINE_S, "the command runs")
        caller.kill()
        caller.communicate(timeout=DEADLINE_S)
        until(lambda: output(finds_tail)[1] == 1, DEADLINE_S, "the command is gone")
