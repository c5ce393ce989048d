"""The two ways to check a system, on hosts and on recorded logs, and their common result."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path

import msgspec

from onethrone.checker import history
from onethrone.checker.history.reader import open_file
from onethrone.checker.plural import plural
from onethrone.harness import UsageError
from onethrone.harness.common import exit_codes, files
from onethrone.harness.common.progress import Progress
from onethrone.harness.experiments.failover.rounds import read_rounds
from onethrone.harness.experiments.system_check import smoke_run
from onethrone.harness.experiments.system_check.candidates import check_candidates
from onethrone.harness.experiments.system_check.findings import Finding, format_findings
from onethrone.harness.experiments.system_check.logs import ExplainedLine, LogCheck, Logs
from onethrone.harness.plan.options import START_S
from onethrone.harness.plan.schema import HostsPlan, Plan, ensemble_of, system_of
from onethrone.harness.results import log_index
from onethrone.harness.runs import programs
from onethrone.harness.runs.run import RunOutcome
from onethrone.harness.runs.servers.boot_timeout import declared_s, more_time
from onethrone.harness.systems import explain
from onethrone.harness.systems.interface import Node, System
from onethrone.harness.systems.logs.log_parsing import LOG_FILES_REMEDY, IncompleteLog

LOG_BYTES_MAX = 1 << 30
LINE_BYTES_MAX = 1 << 20
"""A longer line is parsed in pieces."""
SHOWN_OF_ONE, SHOWN_OF_SEVERAL = 50, 10
"""Maximum number of lines to show for a server, if there is one log, and if there are several."""

Nodes = Mapping[str, Node]


class ServerSummary(msgspec.Struct, frozen=True):
    """What was understood of one server."""

    names: list[str]
    lines: list[ExplainedLine]


class SystemCheck(msgspec.Struct, frozen=True, kw_only=True):
    """The result, as `--json` prints it."""

    servers: dict[str, ServerSummary]
    findings: list[Finding]
    exit_code: int
    run: str | None = None
    """The folder of the run, if the check made one."""

    @property
    def problems(self) -> int:
        return sum(finding.level == "problem" for finding in self.findings)

    def brief_lines(self) -> Iterator[str]:
        """What is worth reading at once if nothing is wrong: the times that were measured."""
        yield from format_findings(finding for finding in self.findings if finding.topic == "Times")
        levels = [finding.level for finding in self.findings]
        passed, notes = plural(levels.count("ok"), "check"), plural(levels.count("note"), "note")
        yield f"{passed} passed, with {notes}. Use -v to see them all."

    def lines(self) -> Iterator[str]:
        """The whole result, for the terminal."""
        shown_max = SHOWN_OF_ONE if len(self.servers) == 1 else SHOWN_OF_SEVERAL
        for host, server in self.servers.items():
            names = [name for name in server.names if name != host]
            yield f"{host}, also known as {', '.join(names)}" if names else host
            shown = _varied(server.lines, shown_max)
            for line in shown:
                yield f"  line {line.number}: {line.meaning}" + (
                    f"   <- {', '.join(line.matches)}" if line.matches else ""
                )
                yield f"    | {line.text}"
            if len(shown) < len(server.lines):
                yield f"  ... and {plural(len(server.lines) - len(shown), 'more line')}"
            yield from ([""] if shown else ["  no line was recognized", ""])
        yield from format_findings(self.findings)


def _varied(lines: Sequence[ExplainedLine], count: int) -> list[ExplainedLine]:
    """At most `count` lines, in their order: changes of state first, and one of each kind before any second one.

    Of the lines that change nothing, only the first for each pattern is among them.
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


def on_logs(system: System, nodes: Nodes, logs: Logs) -> SystemCheck:
    """Check a system on recorded logs.  Raises UsageError if one cannot be read."""
    log_check = LogCheck(system, list(nodes), logs)
    return _result(log_check, list(log_check.findings()))


def on_hosts(plan: Plan, results: Path, progress: Progress) -> tuple[SystemCheck, RunOutcome]:
    """Check the plan's system in a short run.  Raises UsageError if that cannot begin."""
    outcome = smoke_run.run(plan, results, progress)
    folder, ops = outcome.folder.path, list(history.read(outcome.folder.path))
    nodes = nodes_of_run(folder)
    system = system_on(plan, nodes)
    if system.profile().lease:
        return _of_candidates(ops, outcome, system), outcome
    log_check = LogCheck(system, list(nodes), logs_of_run(folder, system, nodes))
    findings = list(log_check.findings())
    if not smoke_run.began(ops):
        ran = all(op.value.get("asked") for op in ops if op.f == "stopped")  # else the patterns are not to blame
        ran = ran and not isinstance(outcome.error, IncompleteLog)
        start_s = smoke_run.start_limit_s(plan) or max(START_S, declared_s(system.profile()))
        findings = [*_failed_start(outcome, ops, log_check, start_s), *(findings if ran else ())]
    elif outcome.failure:
        findings.append(Finding("Start", "problem", "ended-early", "the run", outcome.headline))
    else:
        rounds = [round_ for of_fault in read_rounds(folder).by_fault.values() for round_ in of_fault]
        findings += smoke_run.check_clients(ops, smoke_run.last_members(ops)) if system.profile().clients else ()
        findings += smoke_run.check_commands(ops, system)
        findings += smoke_run.check_times(ops, rounds, outcome.verdict, system.profile(), plan.time.boot_limit_s or 0.0)
        findings += smoke_run.check_guarantees(ops, outcome.verdict, explain.guarantee_needs(system))
        for key, loss in explain.unstated(system).items():
            findings.append(Finding("Reach", "note", "unstated", key, f"not set in the system file, so {loss}"))
    result = msgspec.structs.replace(_result(log_check, findings), run=str(folder))
    has_verdict = smoke_run.began(ops) or outcome.interrupted or outcome.repair
    return msgspec.structs.replace(result, exit_code=(has_verdict and outcome.exit_code) or result.exit_code), outcome


def _of_candidates(ops: Sequence[history.Op], outcome: RunOutcome, system: System) -> SystemCheck:
    findings = list(check_candidates(ops, outcome, system.profile()))
    exit_code = (
        exit_codes.INCONCLUSIVE if any(finding.level == "problem" for finding in findings) else exit_codes.PASSED
    )
    if outcome.interrupted or outcome.repair or (smoke_run.began(ops) and (outcome.failure or outcome.valid is False)):
        exit_code = outcome.exit_code
    return SystemCheck(servers={}, findings=findings, exit_code=exit_code, run=str(outcome.folder.path))


def _failed_start(
    outcome: RunOutcome, ops: Sequence[history.Op], log_check: LogCheck, start_s: float
) -> Iterator[Finding]:
    """Why the cluster did not start, and how the logs end that may show it."""
    exits = {str(op.process): op.value.get("code") for op in ops if op.f == "stopped" and not op.value.get("asked")}
    timed_out = not exits and any(op.f == "stopped" and op.time > start_s * 1e9 for op in ops)
    remedy = str(more_time(start_s)) if timed_out else ""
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
    servers = {host: ServerSummary(log_check.names[host], log_check.explained_lines(host)) for host in log_check.logs}
    failed = any(finding.level == "problem" for finding in findings)
    return SystemCheck(
        servers=servers, findings=findings, exit_code=exit_codes.INCONCLUSIVE if failed else exit_codes.PASSED
    )


# ---- recorded logs ---------------------------------------------------------------------------------------------------


class _Server(msgspec.Struct):
    sid: int
    address: str | None = None
    name: str = ""


class _Run(msgspec.Struct):
    ensemble: dict[str, _Server]


def nodes_of_run(folder: Path) -> dict[str, Node]:
    """The servers of a run, with their addresses.  Raises UsageError."""
    try:
        first = next(iter(history.read(folder)), None)
        ensemble = msgspec.convert(first and first.value, _Run).ensemble
    except history.HistoryError as error:
        raise UsageError(str(error)) from None
    except msgspec.ValidationError:
        raise UsageError("the history does not start with a `run` op", where=str(folder)) from None
    return {host: Node(host, server.sid, server.address or "", name=server.name) for host, server in ensemble.items()}


def system_on(plan: Plan, nodes: Nodes) -> System:
    """The plan's system on these servers.  Raises UsageError."""
    plan = plan.replace(hosts=HostsPlan(names=tuple(nodes), systems=plan.hosts.systems))
    return system_of(plan, ensemble_of(plan, nodes))


def logs_of_run(folder: Path, system: System, nodes: Nodes) -> Logs:
    """The logs that a run's folder has."""
    names = {host: f"{host}/{system.server(host).parser().path}" for host in nodes}
    paths = {host: folder / name for host, name in names.items()}
    return {host: partial(read_lines, path, folder) for host, path in paths.items() if os.path.isfile(path)}


def read_lines(path: Path, below: Path | None = None) -> Iterator[str]:
    """The lines of a file, which must not lead out of the folder `below`.  Raises UsageError when it is iterated."""
    try:
        with files.open_below(below, str(path.relative_to(below))) if below else open_file(path, -1) as file:
            if os.fstat(file.fileno()).st_size > LOG_BYTES_MAX:
                raise UsageError(
                    f"{path}: the log is larger than 1 GB", remedy="Pass an excerpt that contains an election."
                )
            while line := file.readline(LINE_BYTES_MAX):
                yield line.decode(errors="replace").removesuffix("\n")
    except OSError as error:
        raise UsageError(f"{path}: cannot read the log: {error.strerror}") from None
