"""The injector's life: healing, watchdogs, bad input, and what is left over."""

from __future__ import annotations

import ast
import contextlib
import json
import os
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import onethrone.nemesis.injector
from tests.support.injectors import (
    DEADLINE_S,
    DIRECTORY,
    IDLE,
    LIST_PROCESSES,
    RUNNING,
    Ensemble,
    assert_host_is_clean,
    ensemble,
    wait_for,
)

pytestmark = [pytest.mark.lab, pytest.mark.slow]

DROP = {"10.42.0.9": {"drop": True}}
HEAL_AFTER_S = 4.0


def tormented(hosts: Ensemble) -> int:
    """A host with a partition, a skewed clock, a full disk and a paused server with a daemon; the server's pid."""
    hosts.ask("n1", "mount", path="/var/lib/onethrone/data")
    hosts.sh("n1", "echo 1 > /var/lib/onethrone/data/myid")
    daemon = ["env", "-i", "setsid", "--fork", "/usr/bin/python3", "-u", "-c", IDLE]
    pid = hosts.start("n1", f"import subprocess\nsubprocess.run({daemon})\n{IDLE}", clock="monotonic")
    wait_for(lambda: hosts.sh("n1", "pgrep -f '^/usr/bin/python3 -u' || true"), "its daemon runs")
    hosts.ask("n1", "net", fault="f1", links=DROP)
    hosts.ask("n1", "net", fault="f2", links=DROP, flap={"cut_ms": 20, "whole_ms": 20})
    hosts.ask("n1", "clock", fault="f3", change="freeze")
    hosts.ask("n1", "pause", fault="f4")
    hosts.ask("n1", "net", fault="f5", links={"10.42.0.9": {"slow": {"bytes_per_s": 1000}}})
    hosts.ask("n1", "fill", fault="f6")
    assert "onethrone on" in hosts.sh("n1", "mount")
    assert "htb" in hosts.sh("n1", "tc qdisc show")
    assert hosts.table("n1")
    assert hosts.state("n1", pid) == "T"
    return pid


# ---- when somebody dies ----


def test_when_the_controller_is_silent_the_host_heals_itself_and_later_the_injector_is_gone() -> None:
    with ensemble(1, HEAL_AFTER_S) as hosts:
        pid = tormented(hosts)
        hosts.injectors["n1"].close()  # as when the controller is killed: no farewell, and the channel ends
        wait_for(lambda: hosts.table("n1") == "", "the partition is undone")
        wait_for(lambda: hosts.state("n1", pid) != "T", "the server goes on")
        assert_host_is_clean(hosts)


def test_when_the_controller_comes_back_too_late_it_learns_what_was_healed() -> None:
    archive = f"{DIRECTORY}/onethrone-injector.pyz"
    with ensemble(1, 2 * HEAL_AFTER_S) as hosts:
        tormented(hosts)
        # The relay is stopped and each new one hangs, as on a host that swaps: nothing ends, and all is silent.
        hosts.sh("n1", f"mv {archive} {archive}.kept && echo 'import time; time.sleep(600)' > {archive}")
        hosts.sh("n1", "kill -STOP $(pgrep -f '[i]njector.pyz relay')")
        wait_for(lambda: hosts.table("n1") == "", "the host heals itself")
        hosts.sh("n1", f"mv {archive}.kept {archive}; pkill -9 -f '[i]njector.pyz relay' || true")
        wait_for(lambda: hosts.seen.named("n1", "healed"), "the event that the host healed itself")
        assert hosts.seen.named("n1", "healed")[0]["faults"] == ["f1", "f2", "f3", "f4", "f5", "f6"]
        assert hosts.ask("n1", "status")["faults"] == []
        assert hosts.ask("n1", "undo", fault="f1") == {"not_in_force": True}
        assert "htb" not in hosts.sh("n1", "tc qdisc show")
        assert hosts.table("n1") == ""


def test_when_the_injector_is_killed_its_watchdog_heals_the_host_and_then_ends_the_server() -> None:
    with ensemble(1, HEAL_AFTER_S) as hosts:
        pid = tormented(hosts)
        hosts.sh("n1", f"kill -9 $(cat {DIRECTORY}/pid)")
        wait_for(lambda: hosts.table("n1") == "", "the partition is undone")
        wait_for(lambda: hosts.state("n1", pid) != "T", "the server goes on")
        assert_host_is_clean(hosts)
        assert hosts.injectors["n1"].request("ping", DEADLINE_S).ok is False
        wait_for(lambda: hosts.injectors["n1"].lost, "the controller knows")
        assert "cannot reach the fault injector" in hosts.injectors["n1"].lost


HEAL = f"python3 {DIRECTORY}/onethrone-injector.pyz heal --dir {DIRECTORY}"


def test_when_injector_and_watchdog_are_killed_a_command_heals_the_host_and_ends_the_server_and_nobody_else() -> None:
    with ensemble(1) as hosts:
        pid = tormented(hosts)
        bystander = hosts.remotes["n1"].spawn("exec sleep 611")
        hosts.sh("n1", "for how in STOP KILL; do pkill -$how -f '[i]njector.pyz serve'; done")  # so neither heals
        wait_for(lambda: "injector.pyz" not in hosts.sh("n1", LIST_PROCESSES), "both have died of it")
        assert hosts.state("n1", pid) == "T"
        assert json.loads(hosts.sh("n1", HEAL)) == {"ended": [pid], "stuck": []}
        assert_host_is_clean(hosts)
        assert bystander.alive
        assert json.loads(hosts.sh("n1", HEAL)) is None, "there is nothing left to heal"


def test_an_injector_that_hangs_is_ended_and_what_it_left_is_healed() -> None:
    with ensemble(1) as hosts:
        pid = tormented(hosts)
        hosts.sh("n1", f"kill -STOP $(cat {DIRECTORY}/pid)")
        assert json.loads(hosts.sh("n1", HEAL)) == {"ended": [pid], "stuck": []}
        assert_host_is_clean(hosts)


def test_when_the_watchdog_is_gone_no_fault_is_begun_that_nobody_would_heal() -> None:
    with ensemble(1) as hosts:
        hosts.start("n1", IDLE)
        daemon = hosts.sh("n1", f"cat {DIRECTORY}/pid")
        watchdog = int(hosts.sh("n1", f"pgrep -P {daemon} -f '[i]njector.pyz'"))
        hosts.sh("n1", f"kill -9 {watchdog}")
        wait_for(lambda: hosts.state("n1", watchdog) == "", "the watchdog has died of it")
        assert "because the watchdog" in hosts.refused("n1", "net", fault="f1", links=DROP)
        assert "because the watchdog" in hosts.refused("n1", "pause", fault="f2")
        assert hosts.ask("n1", "status")["faults"] == []
        assert hosts.table("n1") == ""


def test_without_a_watchdog_a_fault_can_still_be_undone() -> None:
    with ensemble(1) as hosts:
        pid = hosts.start("n1", IDLE)
        hosts.ask("n1", "pause", fault="f1")
        daemon = hosts.sh("n1", f"cat {DIRECTORY}/pid")
        watchdog = int(hosts.sh("n1", f"pgrep -P {daemon} -f '[i]njector.pyz'"))
        hosts.sh("n1", f"kill -9 {watchdog}")
        wait_for(lambda: hosts.state("n1", watchdog) == "", "the watchdog has died of it")
        assert hosts.ask("n1", "undo", fault="f1")["pid"] == pid
        assert hosts.state("n1", pid) in RUNNING


# ---- when nft cannot be started for a while: a host that is short of memory, say ----


@contextlib.contextmanager
def without_nft(hosts: Ensemble) -> Iterator[None]:
    """What is called nft on the host is no program."""
    hosts.sh(
        "n1", "echo garbage > /run/no-nft; chmod +x /run/no-nft; mount --bind /run/no-nft $(readlink -f $(which nft))"
    )
    hosts.sh("n1", "while pkill -x -r R,S,D nft; do sleep 0.02; done")
    try:
        yield
    finally:
        hosts.sh("n1", "umount $(readlink -f $(which nft))")


def test_a_fault_that_did_not_begin_does_not_begin_with_the_next_one(one: Ensemble) -> None:
    with without_nft(one):
        assert "cannot start nft" in one.refused("n1", "net", fault="f1", links=DROP)
    assert one.ask("n1", "net", fault="f2", links={"10.42.0.8": {"drop": True}}) == {"rules": 1}
    assert "f1 " not in one.sh("n1", "nft list ruleset")


def test_a_partition_that_could_not_be_undone_is_undone_when_it_is_asked_for_again(one: Ensemble) -> None:
    one.ask("n1", "net", fault="f1", links=DROP)
    with without_nft(one):
        one.refused("n1", "undo-all")
    assert one.ask("n1", "status")["faults"] == ["f1"]
    assert "not_in_force" not in one.ask("n1", "undo", fault="f1")
    assert one.table("n1") == ""


def test_a_second_undo_removes_the_table_that_doubled_packets(one: Ensemble) -> None:
    """That table is of another family.  The first undo fails after it has read the counters."""
    one.ask("n1", "net", fault="f1", links=DROP)
    one.ask("n1", "net", fault="f2", links={"10.42.0.8": {"duplicate": {"percent": 100}}})
    one.sh("n1", "nft add chain inet onethrone theirs; nft add rule inet onethrone theirs counter name c_f2")
    one.refused("n1", "undo", fault="f2")
    one.sh("n1", "nft flush chain inet onethrone theirs")
    one.ask("n1", "undo", fault="f2")
    assert "f2" not in one.sh("n1", "nft list ruleset")


def test_a_watchdog_removes_the_rules_as_soon_as_it_can() -> None:
    with ensemble(1) as hosts:
        hosts.ask("n1", "net", fault="f1", links=DROP)
        daemon = hosts.sh("n1", f"cat {DIRECTORY}/pid")
        with without_nft(hosts):
            hosts.sh("n1", f"kill -9 {daemon}")
            wait_for(lambda: "healing" in hosts.sh("n1", f"cat {DIRECTORY}/injector.log"), "the watchdog is at it")
        wait_for(lambda: hosts.table("n1") == "", "the partition is undone")
        assert_host_is_clean(hosts)


def test_healing_that_cannot_undo_everything_says_what_it_did_and_goes_on_with_the_rest() -> None:
    archive = f"{DIRECTORY}/onethrone-injector.pyz"
    with ensemble(1, 2 * HEAL_AFTER_S) as hosts:
        pid = hosts.start("n1", IDLE)
        hosts.ask("n1", "net", fault="f1", links=DROP)
        hosts.ask("n1", "pause", fault="f2")
        with without_nft(hosts):
            hosts.sh("n1", f"mv {archive} {archive}.kept && echo 'import time; time.sleep(600)' > {archive}")
            hosts.sh("n1", "kill -STOP $(pgrep -f '[i]njector.pyz relay')")
            wait_for(lambda: hosts.state("n1", pid) in RUNNING, "the server goes on")
        wait_for(lambda: hosts.table("n1") == "", "the partition is undone")
        hosts.sh("n1", f"mv {archive}.kept {archive}; pkill -9 -f '[i]njector.pyz relay' || true")
        wait_for(lambda: len(hosts.seen.named("n1", "healed")) == 2, "both are reported")
        assert [event["faults"] for event in hosts.seen.named("n1", "healed")] == [["f2"], ["f1"]]


def test_a_shutdown_undoes_everything_stops_the_server_and_leaves_nothing() -> None:
    with ensemble(1) as hosts:
        tormented(hosts)
        answer = hosts.injectors["n1"].shutdown(DEADLINE_S)
        assert answer.ok
        assert answer.verified["faults"] == ["f1", "f2", "f3", "f4", "f5", "f6"]
        assert_host_is_clean(hosts)


# ---- bad input, and hosts that are full ----


def test_garbage_is_answered_and_survived() -> None:
    with ensemble(1) as hosts:
        hosts.injectors["n1"].close()  # or it would take the channel back
        survive_garbage(hosts)


def survive_garbage(hosts: Ensemble) -> None:
    process = hosts.remotes["n1"].spawn(f"exec python3 {DIRECTORY}/onethrone-injector.pyz relay --dir {DIRECTORY}")

    def answered() -> dict[str, Any]:
        while True:
            answer: dict[str, Any] = json.loads(process.read_line(DEADLINE_S) or b"{}")
            if "event" not in answer:  # the host may be starved just now
                return answer

    for line, says in [
        (b"garbage \xff\x00", "this line is not a JSON object"),
        (b"[1, 2]", "this line is not a JSON object"),
        (b'{"do": "ping"}', "a request needs an integer id"),
        (b'{"id": "x", "do": "ping"}', "a request needs an integer id"),
        (b'{"id": 1, "do": "dance"}', "unknown request 'dance'; valid requests: start, define, stop, "),
        (b'{"id": 2, "do": "net"}', "fault: None is not a valid id"),
        (b'{"id": 3, "do": "ping", "at": 99999999999999999}', "the limit is 1 s"),
        (b'{"id": 4, "do": ["ping"]}', 'a request needs a string in "do"'),
        (b'{"id": 5, "do": "kill", "fault": "f1", "name": {}}', "no server {} has been started on this host"),
        (b'{"id": 6, "do": "tail", "stream": 1}', "a tail request needs a stream, a path"),
    ]:
        process.send_line(line)
        answer = answered()
        assert not answer["ok"]
        assert says in answer["error"]
    process.send_line(b"x" * (2 << 20))
    answer = answered()
    assert "longer than" in answer["error"]
    process.send_line(b'{"id": 7, "do": "ping"}')
    answer = answered()
    assert answer["ok"]
    process.close()


def test_faults_begin_and_end_on_a_full_disk(one: Ensemble) -> None:
    one.start("n1", IDLE, clock="monotonic")
    one.sh("n1", f"mount -t tmpfs -o size=64k none {DIRECTORY} 2>/dev/null; true")
    one.sh("n1", f"head -c 1M /dev/zero > {DIRECTORY}/full 2>/dev/null; true")
    try:
        assert one.ask("n1", "clock", fault="f1", change="freeze")["rate"] == 0
        one.ask("n1", "undo", fault="f1")
        one.ask("n1", "net", fault="f2", links=DROP)
        assert one.table("n1")
        assert one.ask("n1", "undo", fault="f2")["rules"] == 0
    finally:
        one.sh("n1", f"umount {DIRECTORY}")
    assert one.ask("n1", "clock", fault="f3", change="freeze")["rate"] == 0
    assert one.ask("n1", "undo", fault="f3")["clock"]["rate"] > 0.5


def test_two_injectors_cannot_hold_one_host_and_a_second_of_the_same_folder_is_the_first(one: Ensemble) -> None:
    serve = f"python3 {DIRECTORY}/onethrone-injector.pyz serve --dir"
    again = json.loads(one.sh("n1", f"{serve} {DIRECTORY}"))
    assert again == {"ready": int(one.sh("n1", f"cat {DIRECTORY}/pid")), "already": True}
    other = one.remotes["n1"].run(f"{serve} /run/other", check=False)
    assert other.status == 255
    assert b"another run's injector is active on this host" in other.stderr


@pytest.mark.parametrize(
    ("arguments", "says"),
    [
        ("serve --dir /proc/nowhere", "--dir: /proc/nowhere: No such file"),
        ("serve --dir /run/x --heal-after 0", "--heal-after: 0 is not between 0.2"),
        (f"serve --dir /run/{'x' * 120}", "too long for a Unix socket"),
        ("relay --dir /run/none", "cannot connect to the injector at /run/none/socket"),
    ],
)
def test_wrong_usage_is_one_clear_line(one: Ensemble, arguments: str, says: str) -> None:
    done = one.remotes["n1"].run(f"python3 {DIRECTORY}/onethrone-injector.pyz {arguments}", check=False)
    assert done.status in (254, 255)
    assert says in done.stderr.decode()
    assert "Traceback" not in done.stderr.decode()


def test_capabilities_are_found_by_trying(one: Ensemble) -> None:
    supported = one.ask("n1", "capabilities")
    assert supported["nft"] == ""
    assert supported["vdso"] == ""
    assert supported["tbf"] == ""
    assert supported["dup"] == ""
    assert supported["delay-line"] == ""
    assert "netem" in supported["netem"], "this kernel has none, and it says so"
    assert one.table("n1") == ""


# ---- growth ----


def test_a_hundred_faults_add_no_thread_no_descriptor_and_no_process(one: Ensemble) -> None:
    one.start("n1", IDLE, clock="monotonic")
    daemon = one.sh("n1", f"cat {DIRECTORY}/pid")

    def counts() -> list[int]:
        threads = [thread for thread in threading.enumerate() if thread.name != "SSH deadlines"]  # it comes and goes
        here = [len(threads), len(os.listdir("/proc/self/fd"))]
        listed = f"ls /proc/{daemon}/fd | wc -l; ls /proc/{daemon}/task | wc -l; pgrep -P {daemon} | wc -l"
        return here + [int(count) for count in one.sh("n1", listed).split()]

    def torment(number: int) -> None:
        one.ask("n1", "net", fault=f"a{number}", links=DROP)
        one.ask("n1", "pause", fault=f"b{number}")
        one.ask("n1", "undo", fault=f"b{number}")
        one.ask("n1", "undo", fault=f"a{number}")
        if number % 5 == 0:
            one.ask("n1", "kill", fault=f"c{number}")
            one.ask("n1", "undo", fault=f"c{number}")
            one.ask("n1", "clock", fault=f"d{number}", change="jump", offset_ms=10)
            one.ask("n1", "undo", fault=f"d{number}")

    torment(0)
    before = counts()
    for number in range(1, 41):
        torment(number)

    def no_more_than_before() -> bool:  # what other tests left open here may be closed meanwhile
        return all(now <= then for now, then in zip(counts(), before, strict=True))

    wait_for(no_more_than_before, "no more than before")


def test_the_injector_is_written_in_python_3_9() -> None:
    for path in Path(onethrone.nemesis.injector.__file__).parent.rglob("*.py"):
        ast.parse(path.read_text(encoding="utf-8"), str(path), feature_version=(3, 9))
