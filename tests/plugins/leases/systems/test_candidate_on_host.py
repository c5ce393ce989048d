"""A candidate on a real host, under its injector: its terminal, signals, restarts, probe, and its end."""

from __future__ import annotations

import itertools
import shlex
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any

import pytest

from onethrone.harness.systems.interface import Node
from onethrone.harness.systems.reports import OpReport, ProcessStarted, ServerReport, UnreadableLine
from onethrone.plugins.leases.systems import candidate
from onethrone.plugins.leases.systems.candidate import CandidateSpec
from tests.support.injectors import DIRECTORY, RUNNING, Ensemble, ensemble, wait_for

pytestmark = [pytest.mark.lab, pytest.mark.slow]

MS = 1_000_000
WORK_LOOP = "while :; do echo ACT; sleep 0.02; done"
DAEMON = "setsid sleep 4711 &"
AWAIT_GO = "until test -e go; do sleep 0.02; done"
_NUMBERS = itertools.count()


class Running:
    """A candidate that the injector of n1 has started."""

    def __init__(
        self,
        hosts: Ensemble,
        start: str,
        skewed: bool = False,
        late_reader: bool = False,
        wrappers: Sequence[Sequence[str]] = (),
        **fields: Any,
    ) -> None:
        self.hosts = hosts
        self.directory = f"/var/tmp/candidate{next(_NUMBERS)}"
        self.candidate = candidate.server(CandidateSpec(start, lease_s=1, **fields), Node("n1", 1, "", self.directory))
        hosts.sh("n1", f"mkdir -m 755 {self.directory}")
        for path, content in self.candidate.read_files().items():
            hosts.remotes["n1"].put(content, f"{self.directory}/{path}", 0o644)
        command, argv = self.candidate.command, replace(self.candidate, wrappers=wrappers).argv
        hosts.seen.lines.clear()
        hosts.seen.events.clear()
        hosts.injectors["n1"].tail(self.directory, command.output)
        server: dict[str, Any] = {"argv": argv, "reader": command.reader, "restart_s": command.restart_s}
        if late_reader:
            server["reader"] = ["sh", "-c", 'sleep 0.5; exec "$@"', "sh", *command.reader]
        server["clock"] = command.clock if skewed else None
        hosts.ask("n1", "start", server=server | {"stdout": command.output, "stderr": command.output})

    @property
    def lines(self) -> list[str]:
        return [str(line) for line in self.hosts.seen.lines.get("n1", ())]

    def reports(self) -> list[ServerReport]:
        parser = self.candidate.parser()
        return [report for line in self.lines for report in parser.parse(line)]

    def ops(self, f: str = "act") -> list[OpReport]:
        return [report for report in self.reports() if isinstance(report, OpReport) and report.f == f]

    def starts(self) -> int:
        return sum(isinstance(report, ProcessStarted) for report in self.reports())

    def unreadable(self) -> list[UnreadableLine]:
        return [report for report in self.reports() if isinstance(report, UnreadableLine)]

    def heartbeats(self) -> int:
        return int(self.hosts.sh("n1", f"wc -l < {self.directory}/heartbeats"))

    def await_heartbeats(self, count: int) -> None:
        wanted = self.heartbeats() + count
        wait_for(lambda: self.heartbeats() >= wanted, "it keeps working")

    def await_work_reports(self, count: int = 3) -> None:
        wait_for(lambda: len(self.ops()) >= count, f"{count} work reports")

    def go(self) -> None:
        """End the candidate's AWAIT_GO."""
        self.hosts.sh("n1", f"touch {self.directory}/data/go")

    def pids(self, pattern: str) -> list[str]:
        return self.hosts.sh("n1", f"pgrep -f {shlex.quote(pattern)} || true").split()

    def leftovers(self) -> list[str]:
        return self.pids("[c]andidate_on_host|^sleep 47|[t]rap exit")

    def end(self) -> None:
        self.hosts.ask("n1", "stop")
        self.hosts.ask("n1", "drain")


def python(script: str) -> str:
    return f"python3 -c {shlex.quote(script)}"


def earliest_ns(report: OpReport) -> int:
    return int((report.at.host_ns or 0) - report.fields["window_ns"])


@pytest.fixture(scope="module")
def lab() -> Iterator[Ensemble]:
    with ensemble(1) as hosts:
        yield hosts


@pytest.fixture
def hosts(lab: Ensemble) -> Iterator[Ensemble]:
    yield lab
    lab.ask("n1", "undo-all")
    lab.ask("n1", "stop", how="kill")
    lab.ask("n1", "drain")


def test_it_has_a_terminal_its_files_and_its_environment(hosts: Ensemble) -> None:
    script = r"""#!/bin/sh
        test -t 1 && test -t 2 && cat && echo "$(id -un) says $GREETING" > /dev/stdout
        echo 'onethrone> {"f": "act"}'
        printf 'WANT\r\n\033[1;32mLEAD 0x1f\033[0m\nACT 18446744073709551615\nACT seven\nACTIVE\n\377\n' >&2
        exec sleep 4712"""
    run = Running(hosts, "./app", env={"GREETING": "hello"}, files={"app": script})
    wait_for(lambda: "\ufffd" in run.lines, "its last line")
    run.end()
    assert {"nobody says hello", "WANT", "ACTIVE"} <= {*run.lines}
    ops = [(report.f, report.fields.get("token")) for report in run.reports() if isinstance(report, OpReport)]
    assert ops == [("want", None), ("lead", 31), ("act", 2**64 - 1)]
    assert [report.line for report in run.unreadable()] == ["ACT seven"]


def test_it_can_read_a_host_file_below_several_new_folders(hosts: Ensemble) -> None:
    path = "/run/secrets/kubernetes.io/serviceaccount/namespace"
    run = Running(hosts, f'echo "found: $(cat {path} 2>&1)"; exec sleep 4712', host_files={path: "default"})
    wait_for(lambda: any(line.startswith("found: ") for line in run.lines), "it has tried to read the file")
    assert "found: default" in run.lines


def test_every_work_report_lies_in_its_window_whoever_is_paused(hosts: Ensemble) -> None:
    """Each token is the true time of its work, which is well before its line."""
    script = "import time\nwhile 1: at = time.monotonic_ns(); time.sleep(0.02); print('ACT', at)"
    run = Running(hosts, python(script))
    run.await_work_reports()
    hosts.ask("n1", "pause", fault="f1")
    hosts.sh("n1", "sleep 0.3")
    hosts.ask("n1", "undo", fault="f1")
    (reader,) = run.pids("commands.json rea[d]")
    hosts.sh("n1", f"kill -STOP {reader}; sleep 0.6; kill -CONT {reader}")
    run.await_heartbeats(2)
    wait_for(lambda: run.ops()[-1].fields["window_ns"] < 200 * MS, "its windows are short again")
    run.end()
    assert all(earliest_ns(report) <= report.fields["token"] <= (report.at.host_ns or 0) for report in run.ops())
    assert run.unreadable() == []


def test_a_kill_loses_no_line_and_takes_its_daemons_too(hosts: Ensemble) -> None:
    run = Running(hosts, f"{DAEMON} timeout 600 sleep 4712 & {WORK_LOOP}")
    run.await_work_reports()
    run.await_heartbeats(10)
    wait_for(lambda: len(run.pids("^sleep 471[12]")) == 2, "its child and its daemon")
    (reader,), (child,) = run.pids("commands.json rea[d]"), run.pids("^sleep 4712")
    hosts.sh("n1", f"kill -STOP {reader}; echo LEAD 9 > /proc/{child}/fd/1")
    hosts.ask("n1", "kill", fault="f1")
    hosts.sh("n1", f"kill -CONT {reader}")
    wait_for(lambda: any("exited" in line for line in run.lines), "the reader has caught up")
    assert [lead.fields for lead in run.ops("lead")] == [{"token": 9}]
    assert any(report.fields.get("folded") for report in run.ops())
    assert run.pids("^sleep 471[12]") == []
    hosts.ask("n1", "undo", fault="f1")
    wait_for(lambda: run.pids("^sleep 4711"), "the second life")
    run.end()
    assert run.leftovers() == []


@pytest.mark.parametrize("start", ["setsid -w sleep 4711", "(setsid sleep 4711 &); sleep 4712", "setsid -f sleep 4711"])
def test_faults_reach_a_candidate_that_leaves_its_session(hosts: Ensemble, start: str) -> None:
    run = Running(hosts, start)
    (pid,) = map(int, wait_for(lambda: run.pids("^sleep 4711"), "the candidate"))
    hosts.ask("n1", "pause", fault="f1")
    assert hosts.state("n1", pid) == "T"
    hosts.ask("n1", "undo", fault="f1")
    assert hosts.state("n1", pid) in RUNNING
    assert not hosts.seen.named("n1", "stopped")
    assert not hosts.ask("n1", "kill", fault="f2", how="stop")["killed_after_stop"]
    assert hosts.state("n1", pid) == ""


@pytest.mark.parametrize("start", ["setsid -f sleep 0.1", "sleep 4712 &", f"{DAEMON} sleep 0.1; exit 1"])
def test_a_candidate_ends_with_its_command_unless_that_only_launched_a_daemon(hosts: Ensemble, start: str) -> None:
    run = Running(hosts, start, restart_s=60)
    wait_for(lambda: hosts.seen.named("n1", "stopped"), "its exit")
    assert run.pids("^sleep 471") == []


@pytest.mark.parametrize("start", ["python3 app; true", "sh -c 'python3 app; true'"])
def test_a_stop_gives_it_time_to_resign_behind_any_wrapper(hosts: Ensemble, start: str) -> None:
    script = """import os, signal, sys, time
signal.signal(signal.SIGTERM, lambda *_: (time.sleep(0.2), print("resigned"), sys.exit(0)))
while 1: os.write(1, b"ACT\\n"); time.sleep(0.02)"""
    run = Running(hosts, start, files={"app": script})
    run.await_work_reports()
    assert not hosts.ask("n1", "kill", fault="f1", how="stop")["killed_after_stop"]
    run.end()
    assert "resigned" in run.lines


def test_it_is_restarted_after_an_exit_unless_a_fault_or_the_end_holds_it(hosts: Ensemble) -> None:
    start = f"(trap '' TERM; exec sleep 4712) & {AWAIT_GO}; rm go; kill -TERM $$"
    run = Running(hosts, start, restart_s=0.4)

    def let_it_exit() -> None:
        (child,) = wait_for(lambda: run.pids("^sleep 4712"), "its child")
        exits = len(hosts.seen.named("n1", "stopped"))
        run.go()
        wait_for(lambda: len(hosts.seen.named("n1", "stopped")) > exits, "its exit")
        assert child not in run.pids("^sleep 4712")

    let_it_exit()
    hosts.ask("n1", "pause", fault="f1")
    wait_for(lambda: hosts.ask("n1", "status")["servers"]["server"]["pid"], "a paused successor")
    hosts.ask("n1", "undo", fault="f1")
    for request, undo in (({"do": "kill", "fault": "f2"}, True), ({"do": "stop"}, False)):
        let_it_exit()
        hosts.ask("n1", **request, how="kill")
        starts = hosts.ask("n1", "status")["servers"]["server"]["starts"]
        hosts.sh("n1", "sleep 0.7")
        assert hosts.ask("n1", "status")["servers"]["server"]["starts"] == starts
        if undo:
            assert hosts.ask("n1", "undo", fault="f2")["pid"]
    run.end()
    assert run.starts() >= 3


def test_a_probe_goes_on_through_a_pause_and_a_kill_until_the_end(hosts: Ensemble) -> None:
    probe = "test -e primary && echo noise >&2 && sleep 0.05 && cat primary"
    start = f"echo 7 > new; mv new primary; {WORK_LOOP}"
    run = Running(hosts, start, probe=probe, probe_every_s=0.05, cleanup="rm primary")
    run.await_work_reports()
    for fault in ("pause", "kill"):
        hosts.ask("n1", fault, fault=fault)
        run.await_heartbeats(5)
    run.end()
    assert {report.fields["token"] for report in run.ops()} == {7}
    assert min(report.fields["window_ns"] for report in run.ops()) >= 50 * MS
    assert any(report.fields.get("folded") for report in run.ops())
    assert hosts.sh("n1", f"ls {run.directory}/data") == ""


def test_patterns_read_a_log_file_from_its_first_line_and_across_its_rotation(hosts: Ensemble) -> None:
    rotate = "mv app.log old; echo 'I1 synced 3 keys' > app.log"
    start = f"echo 'I0 won term 3' > app.log; {AWAIT_GO}; {rotate}; sleep 4712"
    patterns = {"lead": ["won term (?<token>[[:digit:]]+)"], "act": ["synced"]}
    run = Running(hosts, start, late_reader=True, patterns=patterns, log_files=["app.log"])
    wait_for(lambda: run.ops("lead"), "the line that it logged at once")
    run.go()
    run.await_work_reports(1)
    assert [lead.fields for lead in run.ops("lead")] == [{"token": 3}]


@pytest.mark.parametrize(
    "start",
    [
        python("import time\nwhile 1: print('ACT', ' ' * 60, flush=True); time.sleep(0.012)") + " | grep ACT | cat",
        python("import os, time\nwhile 1: os.write(1, b'ACT\\n' * 2048); time.sleep(1)"),
    ],
    ids=["pipe", "large buffer"],
)
def test_buffered_output_is_refused(hosts: Ensemble, start: str) -> None:
    run = Running(hosts, start)
    (problem,) = wait_for(run.unreadable, "the refusal")
    assert "buffered" in problem.why
    assert "flush" in problem.remedy
    heartbeats, work_reports = (
        run.heartbeats(),
        len(run.ops()),
    )  # to a reader that stalls, the first lines may have looked steady
    run.await_work_reports(work_reports + 4)
    assert run.heartbeats() == heartbeats


def test_a_loop_without_a_pause_is_not_refused_and_its_windows_move_on(hosts: Ensemble) -> None:
    """Its first work report is steady.  Otherwise one stall after its first lines would look like a buffer."""
    run = Running(hosts, f"echo ACT; {AWAIT_GO}; for token in $(seq 999); do yes ACT $token | head -n 20000; done")
    run.await_work_reports(1)
    run.go()
    run.await_work_reports()
    first_ns = run.ops()[1].at.host_ns or 0
    wait_for(lambda: earliest_ns(run.ops()[-1]) > first_ns, "a window that begins after the loop's first work report")
    run.await_heartbeats(1)
    assert run.unreadable() == []


def test_a_clock_fault_skews_the_candidate_but_not_the_dates_of_its_work_reports(hosts: Ensemble) -> None:
    """Its token is how many minutes its wall clock has gained.  The skew must break neither way of waiting."""
    script = """import threading, time
lead = time.time() - time.monotonic()
while 1:
    time.sleep(0.01), threading.Event().wait(0.01)
    print("ACT", round((time.time() - time.monotonic() - lead) / 60))"""
    hosts.sh("n1", f"chmod 755 {DIRECTORY}")
    run = Running(hosts, python(script), skewed=True)
    run.await_work_reports()
    hosts.ask("n1", "clock", fault="f1", change="jump", offset_ms=120_000)
    wait_for(lambda: run.ops()[-1].fields["token"] == 2, "it sees the jump")
    hosts.ask("n1", "undo", fault="f1")
    wait_for(lambda: run.ops()[-1].fields["token"] == 0, "its clock is right again")
    run.end()
    assert (run.ops()[-1].at.host_ns or 0) - earliest_ns(run.ops()[0]) < 120_000 * MS
    assert run.unreadable() == []


@pytest.mark.parametrize("victim", ["injector", "reader"])
def test_nothing_is_left_when_one_of_ours_is_killed(victim: str) -> None:
    with ensemble(1) as hosts:
        run = Running(hosts, f"{DAEMON} {WORK_LOOP}")
        run.await_work_reports()
        hosts.ask("n1", "pause", fault="f1")
        pid = f"$(cat {DIRECTORY}/pid)" if victim == "injector" else run.pids("commands.json rea[d]")[0]
        hosts.sh("n1", f"kill -KILL {pid}")
        if victim == "reader":
            wait_for(lambda: hosts.seen.named("n1", "reader-failed"), "the injector reports it")
            hosts.ask("n1", "undo", fault="f1")
        wait_for(lambda: not run.leftovers(), "no process is left")


def test_each_change_of_ready_is_reported(hosts: Ensemble) -> None:
    run = Running(hosts, WORK_LOOP, ready="test -e tried || { touch tried; false; }")
    wait_for(lambda: len(run.ops("ready")) == 2, "two outcomes of `ready`")
    assert [op.fields for op in run.ops("ready")] == [{"ready": False}, {"ready": True}]


def test_wrappers_apply_to_the_candidate_and_not_to_its_supervisor(hosts: Ensemble) -> None:
    start = 'test "$WRAPPED_IN" = "$PWD"; echo "wrapped, $?"; exec sleep 4712'
    run = Running(hosts, start, wrappers=[("sh", "-c", 'WRAPPED_IN=$PWD exec "$@"', "sh")])
    wait_for(lambda: any(line.startswith("wrapped") for line in run.lines), "its line")
    run.end()
    assert "wrapped, 0" in run.lines
