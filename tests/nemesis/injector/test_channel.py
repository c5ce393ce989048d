"""The channel to an injector: when it breaks or falls silent, nothing is lost and nothing is done twice."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import threading
import time
from typing import Any

import pytest

from onethrone.harness.hosts.ssh.connection import Deadline, SshConnection
from onethrone.nemesis.injector.daemon import UNPROCESSED_MAX_BYTES
from onethrone.nemesis.injector.file_streams import LINE_MAX_BYTES
from tests.support.injectors import DEADLINE_S, DIRECTORY, IDLE, STALL, Ensemble, ensemble, wait_for

pytestmark = [pytest.mark.lab, pytest.mark.slow]


def test_a_request_that_is_sent_twice_is_done_once_and_answered_alike(one: Ensemble) -> None:
    pid = one.start("n1", IDLE)
    injector = one.injectors["n1"]
    pending = injector.prepare({"do": "kill", "fault": "f1"})
    injector.send(pending)
    first = injector.wait(pending, DEADLINE_S + 1e9)
    again = injector.prepare({"do": "undo", "fault": "f1"})
    injector.send(again)
    second = injector.wait(again, DEADLINE_S + 1e9)
    assert first.verified["pid"] == pid
    pending.answered.clear()
    injector.send(pending)  # the kill, under its old id, though the server runs again
    repeated = injector.wait(pending, DEADLINE_S + 1e9)
    assert repeated.verified == first.verified
    status = one.ask("n1", "status")["servers"]["server"]
    assert (status["pid"], status["starts"]) == (second.verified["pid"], 2)


def cut_channel(hosts: Ensemble) -> None:
    hosts.sh("n1", "pkill -9 -f '[i]njector.pyz relay' || true")


def test_streams_go_on_where_they_were_when_channels_break_with_nothing_lost_and_nothing_twice(one: Ensemble) -> None:
    count = 20_000
    one.seen.lines["n1"] = []
    write = f"import time\nfor n in range({count}):\n print(n, flush=True)\n if n % 100 == 0: time.sleep(0.01)"
    path = f"{DIRECTORY}/counted"
    writer = one.remotes["n1"].spawn(f'exec python3 -c "{write}" > {path}')
    one.injectors["n1"].tail("counted", path)
    for part in range(1, 5):
        wait_for(lambda part=part: len(one.seen.lines["n1"]) > part * count // 8, "lines come")  # type: ignore[misc]
        cut_channel(one)
    wait_for(lambda: not writer.alive, "all is written")
    drained = wait_for(lambda: one.injectors["n1"].drain(DEADLINE_S), "all has come")
    assert one.seen.lines["n1"] == [str(n) for n in range(count)]
    assert drained["counted"] == {"sent": count, "received": count}


def test_replies_come_while_a_flood_of_lines_waits_in_its_file(one: Ensemble, monkeypatch: pytest.MonkeyPatch) -> None:
    injector, path, may_parse = one.injectors["n1"], f"{DIRECTORY}/flood", threading.Event()
    line_bytes = 1000
    count = 2 * UNPROCESSED_MAX_BYTES // line_bytes
    monkeypatch.setattr(injector, "_on_lines", lambda *_: may_parse.wait(DEADLINE_S))
    injector.tail("flood", path)
    injector.ping()
    try:
        one.sh("n1", f"yes {'x' * (line_bytes - 1)} | head -n {count} > {path}")
        wait_for(lambda: injector._streams["flood"][1] >= UNPROCESSED_MAX_BYTES, "the window is full")
        one.ask("n1", "ping")
        assert injector.received["flood"] == 0
        assert injector._streams["flood"][1] <= UNPROCESSED_MAX_BYTES + LINE_MAX_BYTES
    finally:
        may_parse.set()
    assert injector.drain(DEADLINE_S)["flood"] == {"sent": count, "received": count}


def test_no_channel_is_made_to_a_host_that_is_away_and_its_connection_is_left_alone(one: Ensemble) -> None:
    """Whoever brings it back has commands under way, which a new connection would end."""
    injector = one.injectors["n1"]
    connection = injector._remote._connection
    injector.offline = True
    cut_channel(one)
    wait_for(lambda: injector._process is None, "the channel is given up")
    one.sh("n1", "sleep 3")
    assert injector._process is None
    injector.offline = False
    wait_for(lambda: injector.request("ping").ok, "there is a new channel")
    assert injector._remote._connection is connection


def test_a_silent_channel_is_kept_if_it_answers_by_the_time_that_there_is_a_new_connection(
    one: Ensemble, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A host that was frozen is slow to make a new channel, and it would heal itself meanwhile."""
    injector = one.injectors["n1"]
    remote = injector._remote
    channel, connect, woken = injector._process, remote._connect, threading.Event()
    relay = "$(pgrep -f '[i]njector.pyz relay')"

    def wake_and_connect(deadline: Deadline) -> SshConnection:
        one.sh("n1", f"kill -CONT {relay} || true")
        woken.set()
        return connect(deadline)

    monkeypatch.setattr("onethrone.harness.hosts.ssh.remote.REVIVAL_S", DEADLINE_S)
    monkeypatch.setattr(remote, "_connect", wake_and_connect)
    one.sh("n1", f"kill -STOP {relay}")
    wait_for(woken.is_set, "the silence is noticed")
    one.ask("n1", "ping")
    assert injector._process is channel


def test_a_request_under_way_when_the_channel_breaks_is_done_once_and_its_answer_comes_later(one: Ensemble) -> None:
    slow = "import signal, sys, time\nsignal.signal(15, lambda *_: (time.sleep(1.5), sys.exit(5)))\nprint('slow')\n"
    pid = one.start("n1", slow + "while True: time.sleep(60)")
    wait_for(lambda: "slow" in one.sh("n1", f"cat {DIRECTORY}/out"), "the handler is there")
    answers = []
    asking = threading.Thread(target=lambda: answers.append(one.ask("n1", "kill", fault="f1", how="stop")))
    asking.start()
    cut_channel(one)
    asking.join(DEADLINE_S)
    assert answers == [{"pid": pid, "gone": True, "code": 5, "killed_after_stop": False}]


def test_an_event_that_happens_while_there_is_no_channel_is_reported_afterwards_once(one: Ensemble) -> None:
    pid = one.start("n1", IDLE)
    cut_channel(one)
    one.sh("n1", f"kill -9 {pid}")

    def reported() -> list[dict[str, Any]]:
        return [event for event in one.seen.named("n1", "stopped") if event["pid"] == pid]

    wait_for(reported, "its end is reported")
    one.ask("n1", "ping")
    ends = reported()
    assert [(event["how"], event["code"], event["asked"]) for event in ends] == [("signal", 9, None)]


def test_a_host_clock_is_mapped_to_ours_within_the_bound(one: Ensemble) -> None:
    """A lab's hosts have the controller's own clock, so the true answer is known."""
    before = time.monotonic_ns()
    answer = one.injectors["n1"].request("ping", DEADLINE_S)
    after = time.monotonic_ns()
    assert before - answer.time_error_ns <= answer.began_ns <= answer.done_ns <= after + answer.time_error_ns
    host = time.monotonic_ns()
    one.ask("n1", "ping")
    ours, error = one.injectors["n1"].clock.to_controller_time(host)
    assert abs(ours - host) <= error
    assert 0 < error < 500_000_000


def test_a_host_on_which_nothing_runs_for_a_while_says_so_and_when_it_was(one: Ensemble) -> None:
    """Every process of the host is late then; here the injector stands for them."""
    began, before = wait_for(lambda: one.in_time("n1"), "it is not starved already")
    one.sh("n1", f"pid=$(cat {DIRECTORY}/pid); {STALL}")
    wait_for(lambda: len(one.seen.named("n1", "starved")) > before, "it is starved")
    wait_for(lambda: one.in_time("n1"), "it has recovered")
    recovered = max(one.seen.named("n1", "recovered")[before:], key=lambda event: event["longest_ns"])
    recovered_at = recovered["host_time"]  # a lab's hosts have our clock
    assert began < recovered_at - recovered["lasted_ns"] + 10**9, "it began when it stopped, or a busy host did before"
    assert recovered["longest_ns"] > 400_000_000
    assert recovered["lasted_ns"] >= recovered["longest_ns"] + 10**9, "the wake in time before it, and a second after"
    assert recovered_at < time.monotonic_ns()


def test_the_host_of_a_service_does_not_measure_starvation() -> None:
    with ensemble(1) as hosts:
        hosts.start("n1", IDLE, service=True)
        wait_for(lambda: len(hosts.sh("n1", f"ls /proc/$(cat {DIRECTORY}/pid)/task").split()) == 1, "its thread ends")
        hosts.ask("n1", "drain")
        before = len(hosts.seen.named("n1", "starved"))
        hosts.sh("n1", f"pid=$(cat {DIRECTORY}/pid); {STALL}")
        hosts.ask("n1", "drain")
        assert len(hosts.seen.named("n1", "starved")) == before


def test_a_host_reports_that_its_server_waits_for_a_cpu() -> None:
    """The server shares one core with a busy loop that is not one of its processes."""
    core = min(os.sched_getaffinity(0))
    spin = f"import os\nos.sched_setaffinity(0, [{core}])\nwhile True: pass"
    # Linux may divide the CPU by session. In pytest's busy session, the loop would then hardly delay the server.
    with ensemble(1) as hosts, subprocess.Popen([sys.executable, "-c", spin], start_new_session=True) as rival:
        try:
            hosts.start("n1", spin)
            wait_for(
                lambda: any(event["waited_ns"] > event["span_ns"] / 3 for event in hosts.seen.named("n1", "cpu-wait")),
                "it reports the wait",
            )
        finally:
            rival.kill()


def test_an_event_before_the_controller_greets_comes_after_the_greeting_in_its_order() -> None:
    with ensemble(1) as hosts:
        hosts.injectors["n1"].close()  # or it would take the channel back
        process = hosts.remotes["n1"].spawn(f"exec python3 {DIRECTORY}/onethrone-injector.pyz relay --dir {DIRECTORY}")

        def exchange(number: int, do: str, **fields: Any) -> list[dict[str, Any]]:
            """The events that come before the answer."""
            process.send_line(json.dumps({"id": number, "do": do, **fields}).encode())
            events = []
            while (message := json.loads(process.read_line(DEADLINE_S) or b"{}")).get("id") != number:
                events.append(message)
            return events

        assert exchange(1, "ping") == []
        hosts.sh("n1", f"pid=$(cat {DIRECTORY}/pid); {STALL}")
        assert exchange(2, "drain") == [], "by now it has noticed that it was starved"
        events = exchange(3, "hello", events_from=0)
        assert [event["seq"] for event in events] == list(range(len(events)))
        assert "starved" in [event["event"] for event in events]
        process.close()
