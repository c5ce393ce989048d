"""The start of a run's candidates: it ends with the first act, or with the reason why none came.

The rules:

1.  The candidates start together, once the store serves.  The run begins when one acts and the others have lined up.
2.  Nobody is accused before the first act.  Without one, we cannot tell a broken election from a wrong command.
3.  The wait ends early when it is hopeless: every candidate keeps exiting, or just one prints ACT in the wrong way.
4.  Candidates that all act at once are not refused.  The checker judges that (`LeaseRules.objection`).
"""

from __future__ import annotations

import re
import time
from collections.abc import Mapping, Sequence

from onethrone.harness import Message, Option, Text, UsageError, joined
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.runs import programs
from onethrone.harness.runs.deployment import Deployment
from onethrone.harness.runs.servers.boot_timeout import more_time
from onethrone.harness.systems.interface import Profile
from onethrone.harness.systems.logs.log_parsing import LOG_FILES_REMEDY, by_hosts, printable

EXITS_MAX = 3
"""The wait ends when every candidate has exited this many times."""
LOOK_EVERY_S = 2.0
"""Seconds between two looks at the candidates' output."""
LINE_UP_S = (1.0, 5.0)
"""The range of seconds that the others get after the first act.  Within it: as long as the first one took."""
QUOTED_LINES = 8
NEAR_MISSES = 3
"""How many lines that resemble ACT show that the program means to act."""

_NEAR_MISS = re.compile(r"(?<![\w-])ACT(?![a-zA-Z-])|^\W*(?i:act|acting)\W*\d*\W*$")
_LOGS = "No fault was injected. The logs are in {}."
_OR_PROGRAMS = ", or list it under [programs] in a system file."
_CONTRACT = (
    "While it is the leader, a candidate must print the line ACT (optionally followed by a fencing token) several "
    "times a second."
)


class NoWorkReported(UsageError):
    """No candidate acted in a way that can be judged, so there is nothing to test."""

    def __init__(
        self, headline: str, *, remedy: Text, host: str = "", output: Sequence[str] = (), where: str = ""
    ) -> None:
        """`output` is what the candidate on `host` printed, if that may explain it."""
        self.headline = headline
        last = list(dict.fromkeys(reversed(output)))[:QUOTED_LINES]  # each life of a process repeats them
        self.quotes = tuple(printable(line) for line in reversed(last))
        heading = f"Last lines of output from {host}:" if output else host and "The candidates printed nothing."
        super().__init__(
            joined("\n", [headline, heading, *(f"  | {line}" for line in self.quotes)]), where=where, remedy=remedy
        )

    @property
    def brief(self) -> str:
        """The problem on one line."""
        return f"{self.headline}; it last printed: {self.quotes[-1]}" if self.quotes else self.headline


def await_first_work(deployment: Deployment, monitor: ClusterMonitor, profile: Profile, logs: str) -> None:
    """Wait until a candidate acts, and the others have lined up.  `logs` is the run's folder.

    Raises NoWorkReported.
    """
    hosts, started, timeout = list(profile.candidates), time.monotonic(), deployment.order.timeout
    timeout_s = timeout.step_s if timeout.is_from_user else profile.candidate_traits.first_work_s

    def keep_exiting() -> bool:
        unrunnable = all(monitor.processes.exit_code(host) in programs.UNRUNNABLE_CODES for host in hosts)
        return unrunnable or all(monitor.processes.stops[host] >= EXITS_MAX for host in hosts)

    def is_refused(_: ClusterMonitor) -> bool:
        return deployment.intake.refusal is not None

    while not monitor.wait(lambda _: bool(monitor.working()) or is_refused(monitor) or keep_exiting(), LOOK_EVERY_S):
        output = {host: deployment.files.output(host) for host in hosts}
        is_late = time.monotonic() - started >= timeout_s
        is_hopeless = (
            profile.candidate_traits.prints_act_lines and len(_near_misses(output)) == 1
        )  # if all do, it may be "waiting to ACT"
        if (is_late or is_hopeless) and not monitor.working():
            raise _silence(output, deployment.files.log_problems(), profile, timeout_s, logs)
    if not (monitor.working() or is_refused(monitor)):
        raise _exits({host: deployment.files.output(host) for host in hosts}, monitor, logs)
    least_s, most_s = LINE_UP_S
    monitor.wait(is_refused, max(least_s, min(most_s, time.monotonic() - started)))
    if refusal := deployment.intake.refusal:
        raise NoWorkReported(refusal.message, where=refusal.where, remedy=f"{refusal.remedy}\n  {_LOGS.format(logs)}")


def _near_misses(output: Mapping[str, Sequence[str]]) -> list[str]:
    """The hosts that have printed several lines which resemble ACT."""
    return [host for host, lines in output.items() if sum(map(_resembles_act_line, lines)) >= NEAR_MISSES]


def _resembles_act_line(line: str) -> bool:
    return _NEAR_MISS.search(line) is not None


def _exits(output: Mapping[str, Sequence[str]], monitor: ClusterMonitor, logs: str) -> NoWorkReported:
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


def _silence(
    output: Mapping[str, Sequence[str]], log_problems: Mapping[str, str], profile: Profile, timeout_s: float, logs: str
) -> NoWorkReported:
    if profile.candidate_traits.prints_act_lines and (host := next(iter(_near_misses(output)), "")):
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
    if profile.lease and profile.lease.probed:
        remedy = "The probe must exit with code 0 on the host that is working as leader."
    elif unread := {name: why for name, why in log_problems.items() if name in output}:
        problem += "".join(f"; on {line}" for line in by_hosts(unread).splitlines())
        return _error(problem, host if output[host] else "", output[host], LOG_FILES_REMEDY, logs)
    elif profile.candidate_traits.prints_act_lines:
        remedy = (
            f"{_CONTRACT}\n  It must flush each line. The lock service's address is in the environment variable "
            "ONETHRONE_STORE."
        )
    else:
        remedy = "`act` under [patterns] must match a line that the leader prints repeatedly."
    return _error(problem, host, output[host], joined(" ", [remedy, more_time(timeout_s)]), logs)


def _error(problem: str, host: str, lines: Sequence[str], remedy: Text, logs: str) -> NoWorkReported:
    return NoWorkReported(problem, remedy=Message(remedy, f"\n  {_LOGS.format(logs)}"), host=host, output=lines)
