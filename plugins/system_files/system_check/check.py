"""Checks a system's description, either in a short run on hosts or against recorded logs."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path

import msgspec

from onethrone import _user_text
from onethrone.checker import history
from onethrone.checker.history.reader import open_file
from onethrone.checker.text.plural import plural
from onethrone.errors import UsageError
from onethrone.harness.plan.options import START_S
from onethrone.harness.plan.schema import HostsPlan, Plan, ensemble_of, system_of
from onethrone.harness.results import log_index
from onethrone.harness.runs import programs
from onethrone.harness.runs.outcome import RunOutcome
from onethrone.harness.runs.servers.boot_timeout import declared_s, more_time_advice
from onethrone.harness.systems.logs.log_parsing import LOG_FILES_REMEDY, IncompleteLog
from onethrone.harness.util.filesystem import files
from onethrone.harness.util.process import exit_codes
from onethrone.harness.util.terminal.progress import Progress
from onethrone.plugins.system_files import explain
from onethrone.plugins.system_files.file_kinds import kind_of
from onethrone.plugins.system_files.findings import Finding, format_findings
from onethrone.plugins.system_files.system_check import smoke_run
from onethrone.plugins.system_files.system_check.logs import ExplainedLine, LogCheck, Logs
from onethrone.systems import Node, System

LOG_BYTES_MAX = 1 << 30
LINE_BYTES_MAX = 1 << 20
"""A longer line is parsed in pieces."""
SHOWN_OF_ONE, SHOWN_OF_SEVERAL = 50, 10
"""Maximum number of lines to show for a server, if there is one log, and if there are several."""

Nodes = Mapping[str, Node]


class ServerSummary(msgspec.Struct, frozen=True):
    """The names of one server, and the lines of its log that the parser recognized."""

    names: list[str]
    lines: list[ExplainedLine]


class SystemCheck(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a system check, as `--json` prints it."""

    servers: dict[str, ServerSummary]
    findings: list[Finding]
    exit_code: int
    run: str | None = None
    """The folder of the run, if the check made one."""

    @property
    def problems(self) -> int:
        """The number of findings that are problems."""
        return sum(finding.level == "problem" for finding in self.findings)

    def brief_lines(self) -> Iterator[str]:
        """Yields the short output for a check without problems: the measured times and the totals."""
        yield from format_findings(finding for finding in self.findings if finding.topic == "Times")
        levels = [finding.level for finding in self.findings]
        passed, notes = plural(levels.count("ok"), "check"), plural(levels.count("note"), "note")
        yield f"{passed} passed, with {notes}. Use -v to see them all."

    def lines(self) -> Iterator[str]:
        """Yields the full output for the terminal: each server's recognized lines, then all findings."""
        shown_max = SHOWN_OF_ONE if len(self.servers) == 1 else SHOWN_OF_SEVERAL
        for host, server in self.servers.items():
            names = [name for name in server.names if name != host]
            yield f"{host}, also known as {', '.join(names)}" if names else host
            shown = _varied_sample(server.lines, shown_max)
            for line in shown:
                yield f"  line {line.number}: {line.meaning}" + (
                    f"   <- {', '.join(line.matches)}" if line.matches else ""
                )
                yield f"    | {line.text}"
            if len(shown) < len(server.lines):
                yield f"  ... and {plural(len(server.lines) - len(shown), 'more line')} (--json lists them)"
            if not shown:
                yield "  no line was recognized"
            yield ""
        yield from format_findings(self.findings)


def _varied_sample(lines: Sequence[ExplainedLine], count: int) -> list[ExplainedLine]:
    """Returns a varied sample of at most `count` lines, in their original order.

    State changes are preferred, and one line of each kind is chosen before a second line of any kind. Among the lines
    that change nothing, only the first for each pattern can be chosen.
    """
    kinds: dict[str, int] = {}
    ranks = []
    for line in lines:
        about = line.meaning if line.reported else " ".join(line.matches)
        kind = "".join(char for char in about if not char.isdigit())
        kinds[kind] = kinds.get(kind, 0) + 1
        if line.reported or kinds[kind] == 1:
            ranks.append((not line.reported, kinds[kind], line.number))
    chosen = {number for *_, number in sorted(ranks)[:count]}
    return [line for line in lines if line.number in chosen]


def check_on_logs(system: System, nodes: Nodes, logs: Logs) -> SystemCheck:
    """Checks a system against recorded logs. Raises UsageError if a log cannot be read."""
    log_check = LogCheck(system, list(nodes), logs)
    return _result(log_check, list(log_check.findings()))


def check_on_hosts(plan: Plan, results: Path, progress: Progress) -> tuple[SystemCheck, RunOutcome]:
    """Checks the plan's system in a short run, and returns the result and the run's outcome.

    Raises UsageError if the run cannot begin.
    """
    outcome = smoke_run.run(plan, results, progress)
    folder, ops = outcome.folder.path, list(history.read(outcome.folder.path))
    nodes = nodes_of_run(folder)
    system = system_on(plan, nodes)
    own_findings = kind_of(system.profile().plugins).check_run(ops, outcome, system.profile())
    if own_findings is not None:
        return _result_without_logs(ops, outcome, own_findings), outcome
    log_check = LogCheck(system, list(nodes), logs_of_run(folder, system, nodes))
    findings = list(log_check.findings())
    if not smoke_run.began(ops):
        ran = all(op.value.get("asked") for op in ops if op.f == "stopped")  # else the patterns are not to blame
        ran = ran and not isinstance(outcome.error, IncompleteLog)
        start_s = smoke_run.start_limit_s(plan) or max(START_S, declared_s(system.profile()))
        log_findings = findings if ran else []
        findings = [*_failed_start(outcome, ops, log_check, start_s), *log_findings]
    elif outcome.failure:
        findings.append(Finding("Start", "problem", "ended-early", "the run", outcome.headline))
    else:
        rounds = smoke_run.measured_rounds(folder)
        if system.profile().clients:
            findings += smoke_run.check_clients(ops, smoke_run.last_members(ops))
        findings += smoke_run.check_commands(ops, system)
        findings += smoke_run.check_times(
            ops, rounds, outcome.verdict, system.profile(), plan.time.start_timeout_s or 0.0
        )
        findings += smoke_run.check_guarantees(ops, outcome.verdict, explain.guarantee_needs(system))
        for key, loss in explain.unstated(system).items():
            findings.append(Finding("Reach", "note", "unstated", key, f"not set in the system file, so {loss}"))
    result = msgspec.structs.replace(_result(log_check, findings), run=str(folder))
    has_verdict = smoke_run.began(ops) or outcome.interrupted or outcome.repair
    if has_verdict and outcome.exit_code:
        result = msgspec.structs.replace(result, exit_code=outcome.exit_code)
    return result, outcome


def _result_without_logs(ops: Sequence[history.Op], outcome: RunOutcome, findings: list[Finding]) -> SystemCheck:
    """Returns the result for a kind of file that checks its short run itself."""
    exit_code = (
        exit_codes.INCONCLUSIVE if any(finding.level == "problem" for finding in findings) else exit_codes.PASSED
    )
    if outcome.interrupted or outcome.repair or (smoke_run.began(ops) and (outcome.failure or outcome.valid is False)):
        exit_code = outcome.exit_code
    return SystemCheck(servers={}, findings=findings, exit_code=exit_code, run=str(outcome.folder.path))


def _failed_start(
    outcome: RunOutcome, ops: Sequence[history.Op], log_check: LogCheck, start_s: float
) -> Iterator[Finding]:
    """Yields findings that say why the cluster did not start, and that quote the ends of the relevant logs."""
    exits = {str(op.process): op.value.get("code") for op in ops if op.f == "stopped" and not op.value.get("asked")}
    timed_out = not exits and any(op.f == "stopped" and op.time > start_s * 1e9 for op in ops)
    remedy = str(more_time_advice(start_s)) if timed_out else ""
    if isinstance(outcome.error, IncompleteLog):
        remedy = LOG_FILES_REMEDY
    if any(code in programs.UNRUNNABLE_CODES for code in exits.values()):
        remedy = f"A program could not be executed. {programs.HIDDEN} Upload the program with [programs]."
    yield Finding("Start", "problem", "no-start", "the cluster", outcome.headline, remedy)
    counts = dict.fromkeys(exits, sys.maxsize)
    if timed_out and not isinstance(outcome.error, IncompleteLog):  # later lines are about the shutdown
        counts = dict.fromkeys(log_check.logs, 0)
        for batch in log_index.read(outcome.folder.path):
            if batch.until <= start_s * 1e9 and batch.host in counts:
                counts[batch.host] += batch.count
    yield from log_check.log_endings(counts)


def _result(log_check: LogCheck, findings: list[Finding]) -> SystemCheck:
    """Returns the result with these findings. Its exit code is INCONCLUSIVE if any finding is a problem."""
    servers = {host: ServerSummary(log_check.names[host], log_check.explained_lines(host)) for host in log_check.logs}
    failed = any(finding.level == "problem" for finding in findings)
    return SystemCheck(
        servers=servers, findings=findings, exit_code=exit_codes.INCONCLUSIVE if failed else exit_codes.PASSED
    )


# ---- recorded logs ---------------------------------------------------------------------------------------------------


class _Server(msgspec.Struct):
    """The fields of a server in a history's `run` op that the check needs."""

    sid: int
    address: str | None = None
    name: str = ""


class _Run(msgspec.Struct):
    """The fields of a history's `run` op that the check needs."""

    ensemble: dict[str, _Server]


def nodes_of_run(folder: Path) -> dict[str, Node]:
    """Returns the servers of a saved run, with their addresses, by host. Raises UsageError."""
    try:
        first = next(iter(history.read(folder)), None)
        ensemble = msgspec.convert(first and first.value, _Run).ensemble
    except history.HistoryError as error:
        raise UsageError(str(error)) from None
    except msgspec.ValidationError:
        raise UsageError("the history does not start with a `run` op", where=str(folder)) from None
    return {host: Node(host, server.sid, server.address or "", name=server.name) for host, server in ensemble.items()}


def system_on(plan: Plan, nodes: Nodes) -> System:
    """Returns the plan's system, configured for these servers. Raises UsageError."""
    plan = plan.replace(hosts=HostsPlan(names=tuple(nodes), systems=plan.hosts.systems))
    return system_of(plan, ensemble_of(plan, nodes))


def logs_of_run(folder: Path, system: System, nodes: Nodes) -> Logs:
    """Returns a function that reads the server log for each host that has one in the run folder."""
    names = {host: f"{host}/{system.server(host).parser().path}" for host in nodes}
    paths = {host: folder / name for host, name in names.items()}
    return {host: partial(read_lines, path, folder) for host, path in paths.items() if os.path.isfile(path)}


def read_lines(path: Path, below: Path | None = None) -> Iterator[str]:
    """Yields the lines of a log file. Raises UsageError during iteration if it is unreadable or too large.

    If `below` is given, the path must not lead out of that folder.
    """
    try:
        with files.open_below(below, str(path.relative_to(below))) if below else open_file(path, -1) as file:
            if os.fstat(file.fileno()).st_size > LOG_BYTES_MAX:
                raise UsageError(
                    f"{path}: the log is larger than 1 GB", remedy="Pass an excerpt that contains an election."
                )
            while line := file.readline(LINE_BYTES_MAX):
                if file.tell() == len(line):
                    _user_text.refuse_utf16(line)
                yield line.decode("utf-8-sig", errors="replace").removesuffix("\n").removesuffix("\r")
    except OSError as error:
        raise UsageError(f"{path}: cannot read the log: {error.strerror}") from None
