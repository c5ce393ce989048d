"""Waits for the first work report from a run's lease candidates, or explains why none arrived.

1.  The candidates start together, once the lock service is up. The run begins when one of them works as leader and the
    others have had time to start competing.
2.  No violation is reported before the first work report. Without one, a broken election looks like a wrong command.
3.  The wait ends early if it is hopeless: every candidate keeps exiting, or exactly one prints ACT in the wrong form.
4.  Candidates that all work as leader at once are not refused here. The checker decides that (`LeaseRules.objection`).
"""

from __future__ import annotations

import re
import time
from collections.abc import Mapping, Sequence

from onethrone.harness import Message, Option, Text, joined
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.runs import programs
from onethrone.harness.runs.deployment import Deployment
from onethrone.harness.runs.election_rules import NoContenderLed
from onethrone.harness.runs.servers.boot_timeout import more_time_advice
from onethrone.harness.systems.logs.log_parsing import LOG_FILES_REMEDY, by_hosts, printable
from onethrone.plugins.leases.runs.monitor import LeaseMonitor
from onethrone.plugins.leases.systems.parts import candidates_of, terms_of, traits_of
from onethrone.systems import Profile

EXITS_MAX = 3
"""The wait ends when every candidate has exited this many times."""
LOOK_EVERY_S = 2.0
"""Seconds between two reads of the candidates' output."""
LINE_UP_S = (1.0, 5.0)
"""The minimum and maximum seconds that the other candidates get to start after the first work report.

Within this range, they get as long as the first candidate took.
"""
QUOTED_LINES = 8
NEAR_MISSES = 3
"""This many lines that resemble ACT show that the program is trying to report work."""

_NEAR_MISS = re.compile(r"(?<![\w-])ACT(?![a-zA-Z-])|^\W*(?i:act|acting)\W*\d*\W*$")
_LOGS = "No fault was injected. The logs are in {}."
_OR_PROGRAMS = ", or list it under [programs] in a system file."
_CONTRACT = (
    "While it is the leader, a candidate must print the line ACT (optionally followed by a fencing token) several "
    "times a second."
)


class NoWorkReported(NoContenderLed):
    """No candidate reported working as leader in a way that can be checked, so there is nothing to test."""

    summary = "no candidate produced usable ACT lines"

    def __init__(
        self, headline: str, *, remedy: Text, host: str = "", output: Sequence[str] = (), where: str = ""
    ) -> None:
        """`output` is what the candidate on `host` printed, if that may explain the problem."""
        self.headline = headline
        last = list(dict.fromkeys(reversed(output)))[:QUOTED_LINES]  # a restarted process repeats its lines
        self.quotes = tuple(printable(line) for line in reversed(last))
        heading = ""
        if output:
            heading = f"Last lines of output from {host}:"
        elif host:
            heading = "The candidates printed nothing."
        super().__init__(
            joined("\n", [headline, heading, *(f"  | {line}" for line in self.quotes)]), where=where, remedy=remedy
        )

    @property
    def brief(self) -> str:
        """The problem on one line."""
        return f"{self.headline}; it last printed: {self.quotes[-1]}" if self.quotes else self.headline


def await_first_work(deployment: Deployment, monitor: LeaseMonitor, profile: Profile, logs: str) -> None:
    """Waits until a candidate works as leader, and the others have had time to start. Raises NoWorkReported.

    `logs` is the run's folder, which errors point to.
    """
    hosts, started, timeout = list(candidates_of(profile)), time.monotonic(), deployment.order.timeout
    timeout_s = timeout.step_s if timeout.is_from_user else traits_of(profile).first_work_s

    def keep_exiting() -> bool:
        unrunnable = all(monitor.processes.exit_code(host) in programs.UNRUNNABLE_CODES for host in hosts)
        return unrunnable or all(monitor.processes.stops[host] >= EXITS_MAX for host in hosts)

    def is_refused(_: ClusterMonitor) -> bool:
        return deployment.intake.refusal is not None

    while not monitor.wait(lambda _: bool(monitor.working()) or is_refused(monitor) or keep_exiting(), LOOK_EVERY_S):
        output = {host: deployment.files.output(host) for host in hosts}
        is_late = time.monotonic() - started >= timeout_s
        # If several candidates print such lines, they may just say something like "waiting to ACT".
        is_hopeless = traits_of(profile).prints_act_lines and len(_near_misses(output)) == 1
        if (is_late or is_hopeless) and not monitor.working():
            raise _silence_error(output, deployment.files.log_problems(), profile, timeout_s, logs)
    if not (monitor.working() or is_refused(monitor)):
        raise _exits_error({host: deployment.files.output(host) for host in hosts}, monitor, logs)
    least_s, most_s = LINE_UP_S
    monitor.wait(is_refused, max(least_s, min(most_s, time.monotonic() - started)))
    if refusal := deployment.intake.refusal:
        raise NoWorkReported(refusal.message, where=refusal.where, remedy=f"{refusal.remedy}\n  {_LOGS.format(logs)}")


def _near_misses(output: Mapping[str, Sequence[str]]) -> list[str]:
    """Returns the hosts that have printed several lines which resemble ACT."""
    return [host for host, lines in output.items() if sum(map(_resembles_act_line, lines)) >= NEAR_MISSES]


def _resembles_act_line(line: str) -> bool:
    """Returns True if the line looks like an attempt to print ACT, for example in lowercase or with extra text."""
    return _NEAR_MISS.search(line) is not None


def _exits_error(output: Mapping[str, Sequence[str]], monitor: ClusterMonitor, logs: str) -> NoWorkReported:
    """Returns the error for candidates that cannot be run or keep exiting. `output` has their last lines by host."""
    host = max(output, key=lambda name: bool(output[name]))
    end = monitor.processes.last_stop(host)
    how = f"with exit code {end.get('code')}" if end.get("how") == "exit" else "because of a signal"
    remedy: Text = "A candidate must keep running in the foreground, also while it waits for the lease."
    if end.get("code") in programs.UNRUNNABLE_CODES:
        problem = f"cannot run the candidate's command: it exited {how}"
        remedy = Message(
            f"{programs.HIDDEN}\n  Copy what the command needs to the hosts with ", Option("upload"), _OR_PROGRAMS
        )
    else:
        problem = f"no candidate worked as leader: each candidate exited {EXITS_MAX} times, {host} {how}"
        if any(re.search("No module named|Cannot find (module|package)", line) for line in output[host]):
            remedy = Message(
                "Install the missing dependency on the hosts with ",
                Option("pypi"),
                " or ",
                Option("upload"),
                _OR_PROGRAMS,
            )
    return _error(problem, host, output[host], remedy, logs)


def _silence_error(
    output: Mapping[str, Sequence[str]], log_problems: Mapping[str, str], profile: Profile, timeout_s: float, logs: str
) -> NoWorkReported:
    """Returns the error for candidates that keep running but report no work, with advice for the likely cause."""
    if traits_of(profile).prints_act_lines and (host := next(iter(_near_misses(output)), "")):
        remedy = (
            f"{_CONTRACT}\n  The line must contain nothing else. To use a different line, set `act` under [patterns] "
            "in a system file."
        )
        lines = list(filter(_resembles_act_line, output[host]))[-NEAR_MISSES:]
        return _error(
            f"no candidate reported working as leader: {host} prints lines that resemble ACT, but do not match it",
            host,
            lines,
            remedy,
            logs,
        )
    host = max(output, key=lambda name: len(output[name]))
    problem = f"no candidate reported working as leader within {timeout_s:g} s"
    if (lease := terms_of(profile)) and lease.probed:
        remedy = "The probe must exit with code 0 on the host that is working as leader."
    elif unread := {name: why for name, why in log_problems.items() if name in output}:
        problem += "".join(f"; on {line}" for line in by_hosts(unread).splitlines())
        return _error(problem, host if output[host] else "", output[host], LOG_FILES_REMEDY, logs)
    elif traits_of(profile).prints_act_lines:
        remedy = (
            f"{_CONTRACT}\n  It must flush each line. The lock service's address is in the environment variable "
            "ONETHRONE_STORE."
        )
    else:
        remedy = "`act` under [patterns] must match a line that the leader prints repeatedly."
    return _error(problem, host, output[host], joined(" ", [remedy, more_time_advice(timeout_s)]), logs)


def _error(problem: str, host: str, lines: Sequence[str], remedy: Text, logs: str) -> NoWorkReported:
    """Builds a NoWorkReported that quotes the host's `lines`, and points to the run's folder `logs`."""
    return NoWorkReported(problem, remedy=Message(remedy, f"\n  {_LOGS.format(logs)}"), host=host, output=lines)
