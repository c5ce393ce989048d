"""Builds the *view* of a run, which is everything that its page shows, from its history and its verdict.

    history.jsonl --> timeline, clients, connectivity, the ops that prove a violation --> view
    verdict       --> headline, figures, guarantees, violations and warnings

Memory use grows with the number of state changes and faults, not with the number of client requests. The view has two
parts: the values that the templates write as text and tables, and `data`, the columns that the page's script draws.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from pathlib import Path
from typing import Any

from onethrone.checker.analysis import failover_cost, run_stats
from onethrone.checker.conclusions import scenarios
from onethrone.checker.conclusions.summary import Untestable
from onethrone.checker.facts.table import Table
from onethrone.checker.history import FILE_NAMES, Op, ordered, read
from onethrone.checker.history.custom import is_custom, note_text
from onethrone.checker.loading import load_readable
from onethrone.checker.model.results import ViolationRecord
from onethrone.checker.verdict import Verdict
from onethrone.checker.violations.impact import ImpactSentence
from onethrone.harness.report import list_picture
from onethrone.harness.report.changes.table import ROWS_MAX, most_important
from onethrone.harness.report.chart.connectivity import connectivity, table_of
from onethrone.harness.report.chart.drawing import group_data, observed_period, run_data
from onethrone.harness.report.chart.gaps import gap_data
from onethrone.harness.report.chart.history_lines import TRUNCATION_MARK, HistoryLines
from onethrone.harness.report.chart.lanes import Lanes
from onethrone.harness.report.chart.messages import Messages, read_messages, undelivered
from onethrone.harness.report.clients import ClientRequests
from onethrone.harness.report.conclusion import with_subject
from onethrone.harness.report.elections.election_view import ElectionView, election_view, outages_after_startup
from onethrone.harness.report.elections.groups import ELECTIONS_MAX, GROUPS_MAX, group_rows, histories_of, ranked_groups
from onethrone.harness.report.events.evidence import RunEvidence
from onethrone.harness.report.events.sources import describe_op
from onethrone.harness.report.explanation import NO_EXPLANATION, Explanation, explain_violation
from onethrone.harness.report.faults import describe_latency, fault_row, fault_type_descriptions
from onethrone.harness.report.figures import key_figures
from onethrone.harness.report.formatting import (
    as_dict,
    compact,
    format_field,
    format_value,
    pretty,
    truncate,
    visible,
)
from onethrone.harness.report.host_roles import role_label
from onethrone.harness.report.incident_hooks import NO_INCIDENTS, ImportedRunReport, IncidentHooks
from onethrone.harness.report.inconclusive import group_reasons
from onethrone.harness.report.members import member_table
from onethrone.harness.report.next_steps import is_shrunk, known_finding, next_steps
from onethrone.harness.report.server_logs.log_excerpt import excerpt
from onethrone.harness.report.server_logs.logs import ServerLogs
from onethrone.harness.report.violations import (
    FORMULA_0_1,
    NotedGroup,
    ViolationRow,
    by_impact,
    guarantee_row,
    harm_of,
    headline,
    noted_groups,
    span_of,
)
from onethrone.harness.results import folder as folders
from onethrone.harness.results.rerun import rerun_command
from onethrone.harness.results.timeline.timeline import Timeline
from onethrone.plugins.applications.checker.ops import OF_APPLICATIONS
from onethrone.plugins.applications.checker.verdict_part import summaries_of
from onethrone.plugins.applications.report.events import worst_outage
from onethrone.plugins.applications.report.section import ApplicationLanes, application_views
from onethrone.plugins.leases.report.lease_view import LeaseView, lease_view

PROOFS_MAX = 120
"""Maximum number of ops that are quoted as proof. A run may violate a guarantee every second for an hour."""
PROOF_LENGTH_MAX = 8_000
UNDELIVERED_OF_MAX = 20
"""Maximum number of violations for which the page lists the messages that were lost."""

Row = dict[str, Any]


def _run_folder(history: Path) -> Path | None:
    """Returns the run's folder, given that folder or its history file. Returns None for a standalone history file."""
    if history.is_dir():
        return history
    return history.parent if history.name in FILE_NAMES else None


class _Run:
    """Everything that the report collects in one pass over a history, plus the server logs."""

    def __init__(
        self,
        history: Path,
        group: str | None,
        violations: Sequence[ViolationRecord],
        imported: ImportedRunReport | None,
    ) -> None:
        in_order = dict.fromkeys(index for violation in violations for index in violation.ops)
        proof_indexes = set(list(in_order)[:PROOFS_MAX])
        self.folder = _run_folder(history)
        self.ops = 0
        self.header: dict[str, Any] = {}
        """The value of the first op, including the fields that the checker's type lacks."""
        self.proofs: dict[int, Op] = {}
        self.routes: set[str] = set()
        """The proxies or Sentinels that clients sent requests through."""
        self.clients = ClientRequests()
        self.applications = ApplicationLanes()
        self.lines = HistoryLines(proof_indexes)
        self.logs = ServerLogs()
        reader = read(history)
        ops = reader if imported is None else imported.select_ops(reader, proof_indexes)
        self.timeline = Timeline(group)
        self.record = RunEvidence(self.timeline, violations, is_shrunk(history), self.logs)
        for op in ordered(self._collect(ops, proof_indexes)):
            self.record.feed(op)
        self.logs.read(self.folder, self.timeline)
        self.reader_notes = reader.notes
        self.hosts = {host: self._host(host) for host in self.timeline.transitions}
        self.lanes = {host: self._host(host) for host in self.timeline.lanes}
        """Everything that has a lane on the timeline: the `hosts`, followed by the services."""

    def _collect(self, ops: Iterable[Op], proof_indexes: set[int]) -> Iterator[Op]:
        """Feeds each op to the collectors that accept file order, and yields non-client ops for sorting by time."""
        for op in ops:
            self.ops += 1
            self.lines.feed(op)
            self.logs.feed(op)
            if op.index in proof_indexes:
                self.proofs[op.index] = op
            if (op.process, op.f) == ("controller", "run"):
                self.header = as_dict(op.value)
            if not isinstance(op.process, int):
                yield op
                continue
            self.record.feed(op)
            if op.f in OF_APPLICATIONS:
                self.applications.feed(op)
                continue
            self.clients.feed(op)
            if op.via:
                self.routes.add(op.via)

    def _host(self, host: str) -> dict[str, str]:
        """Returns the display fields of a server or service: its name, server ID, role, address and system.

        The script draws a lane according to its `role`, while `label` is the role in words.
        """
        server = as_dict(as_dict(self.header.get("ensemble")).get(host))
        is_service, run = host in self.timeline.services, self.timeline.run
        if is_service and run and host in run.coordinators:
            server = server | {"role": "coordinator"}
        return {
            "name": visible(format_value(server.get("name")) if is_service else host),
            "sid": format_value(server.get("sid")),
            "role": format_value(server.get("role")) or "participant",
            "label": role_label(run, host, self.routes) if run else "",
            "address": format_value(server.get("address")),
            "system": "" if server.get("system") == host else format_value(server.get("system")),
        }


def build(
    history: Path, verdict: Verdict, group: str | None = None, incidents: IncidentHooks = NO_INCIDENTS
) -> dict[str, Any]:
    """Builds the view of a run: a dict with everything that the report's templates and script need.

    Args:
        history: A history file, or a run's folder.
        verdict: The verdict on that history.
        group: The group for the timeline, in a run with many. Default: the group of the first violation.
        incidents: Supplies the parts for a run that was imported from logs, or that repeats an incident.

    Raises:
        HistoryError: The history cannot be read.
    """
    violations, imported = verdict.findings, incidents.imported_run(history, verdict)
    preferred = [group, *(violation.group for violation in violations), imported.group if imported else None]
    groups = ranked_groups(verdict, next((name for name in preferred if name is not None), None))
    run = _Run(history, groups[0] if groups else None, violations, imported)
    view = _view(history, verdict, run, groups, imported)
    if imported is not None:
        return imported.adapt_view(view, run.timeline, list(run.hosts))
    return view | {"comparison": run.folder and incidents.compare_with_incident(run.folder, verdict.words)}


def _view(history: Path, verdict: Verdict, run: _Run, groups: list[str], imported: ImportedRunReport | None) -> Row:
    """Assembles the view from the collected run. `groups` has the group names, with the timeline's group first."""
    violations, noted = verdict.findings, noted_groups(verdict)
    timeline, facts = run.timeline, _facts(run)
    table = load_readable(islice(read(history), 1)) if imported else table_of(read(history), timeline)
    links, outages = connectivity(table, timeline), run_stats.outages(table)
    lanes = Lanes(timeline)
    messages = read_messages(run.folder, list(run.hosts), [span_of(violation) for violation in violations])
    rows = _violation_rows(run, violations, messages)
    rows_max = min(ROWS_MAX, ELECTIONS_MAX // min(len(groups) or 1, GROUPS_MAX))
    other_groups = {
        name: _other_group(name, ops, run, lanes, violations, rows_max)
        for name, ops in histories_of(history, groups[1:])
    }
    on_timeline = {name: index for index, name in enumerate([*groups[:1], *other_groups])}
    lease = lease_view(timeline, table, violations, verdict.noted)
    who_led = imported or lease or election_view(timeline, table, run.logs, violations)
    opening = _opening(run.record, verdict, rows, who_led)
    leaders = _leader_metrics(timeline, table, verdict)
    view: dict[str, Any] = {
        "run": facts,
        "folder": str(folders.resolve(history)),
        "rerun": rerun_command(folders.resolve(history), options=verdict.policy_options),
        "opening": opening,
        "applications": application_views(verdict, timeline),
        "on_timeline": on_timeline,
        "finding": known_finding(verdict, timeline),
        "next_steps": next_steps(folders.resolve(history), verdict, timeline),
        "words": timeline.words,
        "explanation_log": run.logs.leading_to(line.op for line in opening.lines if line.op is not None),
        **_verdict_view(verdict, rows),
        "figures": key_figures(verdict, is_outage_on_timeline=not leaders["is_longest_elsewhere"]),
        "noted": noted,
        "replay_command": _replay_command(run.folder, rows),
        "proofs": [_proof_row(op, timeline) for op in run.proofs.values()],
        "guarantees": [
            guarantee_row(result, facts["explanations"], timeline.words, verdict.plugins) for result in verdict.results
        ],
        "groups": group_rows(groups, verdict, timeline, violations),
        "hosts": list(run.hosts.values()),
        "roles": {host["name"]: host["label"] for host in run.lanes.values() if host["label"]},
        "faults": _fault_table(timeline),
        **({"members": members} if (members := member_table(timeline)) else {}),
        "clients": run.clients.view(),
        "leaders": leaders,
        "changes": who_led.changes,
        "elections": who_led if isinstance(who_led, ElectionView) else None,
        "group_elections": {name: view for name, (_, view) in other_groups.items()},
        "notes": [*_notes(run, lanes, verdict), *messages.notes, *run.logs.notes],
        "data": run_data(timeline, lanes, opening, rows, _noted_on_page(noted), on_timeline)
        | group_data(timeline, list(run.lanes), lanes, links, outages)
        | {"hosts": list(run.lanes.values()), "ops": run.lines.columns()}
        | {"clients": run.clients.columns(verdict.without_write), "gaps": gap_data(verdict.gaps, on_timeline)}
        | ({"applications": run.applications.data(verdict, timeline.now)} if summaries_of(verdict) else {})
        | {"messages": messages.columns, "groups": [data for data, _ in other_groups.values()]},
        "logs": excerpt(run.logs, timeline, violations),  # last, since the other parts cite lines
    }
    if lease is None:
        return view
    return view | {
        "lease": lease,
        "election": timeline.election,
        "run": facts | {"quorum": "", "deadlines": []},  # These belong to the lock service, which is not under test.
        "data": view["data"] | lease.data,
        "explanation_log": run.logs.during(opening.servers, opening.focus),
    }


def _opening(
    evidence: RunEvidence,
    verdict: Verdict,
    rows: Sequence[ViolationRow],
    who_led: ImportedRunReport | LeaseView | ElectionView,
) -> Explanation:
    """Returns the explanation on the first screen: that of the worst finding, or else of the longest outage."""
    if not isinstance(who_led, LeaseView | ElectionView):
        # The page of imported logs is about their incident, unless they prove a violation.
        return rows[0].explanation if verdict.violations else who_led.explanation
    if rows:
        return rows[0].explanation
    outage = worst_outage(verdict) or who_led.longest_outage
    return explain_violation(evidence, outage) if outage else NO_EXPLANATION


def _verdict_view(verdict: Verdict, rows: list[ViolationRow]) -> Row:
    """Returns the parts of the view that only restate the verdict. `rows` has a row for each of its findings."""
    return {
        "verdict": headline(verdict),
        "reason_groups": group_reasons(verdict),
        "impact": _printable(verdict.impact, verdict),
        "warning_impact": _printable(verdict.warning_impact, verdict),
        "accepted_impact": _printable(verdict.accepted_impact, verdict),
        "exceeded_limits": failover_cost.describe_exceeded_limits(verdict.violations),
        "unharmed": verdict.unharmed,
        "untestable": visible(Untestable(verdict.untestable.faults).sentence),
        "violated": by_impact(rows, verdict.impact, verdict),
        "warned": by_impact(rows, verdict.warning_impact, verdict),
        "violation_count": len(verdict.violations),
        "warning_count": len(verdict.warnings),
        "failovers": verdict.failovers,
        "setting_results": verdict.settings,
        "longest_without_write": verdict.without_write,
        "reported_errors": _reported_errors(verdict),
    }


# ---- text and tables -----------------------------------------------------------------------------------------------


def _noted_on_page(groups: Iterable[NotedGroup]) -> list[ViolationRecord]:
    """Returns the findings to embed in the page, out of those that do not affect the verdict.

    It keeps all lost writes and split brains, and the longest few of each other group.
    """
    findings: list[ViolationRecord] = []
    for group in groups:
        findings += group.findings if harm_of(group.findings[0]) else group.shown
    return findings


def _printable(sentences: Iterable[ImpactSentence], verdict: Verdict) -> list[ImpactSentence]:
    """Returns the impact sentences with their control characters escaped.

    In a run with applications, sentences about the cluster also get its name.
    """
    named = (with_subject(impact, verdict) for impact in sentences)
    return [impact._replace(text=visible(impact.text), advice=visible(impact.advice)) for impact in named]


def _facts(run: _Run) -> dict[str, Any]:
    """Returns the run's general facts for the templates, such as its name, system, seed, settings and deadlines."""
    header = run.header
    programs = header.get("programs")
    deadlines = {name: deadline for name, deadline in as_dict(header.get("bounds")).items() if deadline is not None}
    explanations = as_dict(header.get("why")) or ({} if "convergence_s" in deadlines else FORMULA_0_1)
    return {
        "name": format_value(header.get("name")) or "a run",
        "system": format_value(header.get("system")),
        "bug": format_value(header.get("bug")),
        "simulated": header.get("simulated") is True,
        "seed": format_value(header.get("seed")),
        "quorum": format_value(as_dict(header.get("quorum")).get("kind")),
        "settings": [format_field(*setting) for setting in as_dict(header.get("settings")).items()],
        "programs": [_program(as_dict(program)) for program in programs] if isinstance(programs, list) else [],
        "latency": describe_latency(run.timeline),
        "deadlines": [format_field(*deadline) for deadline in deadlines.items()],
        "explanations": {guarantee: format_value(text) for guarantee, text in explanations.items()},
        "end": run.timeline.now,
        "observed": observed_period(run.timeline),
        "ops": run.ops,
    }


def _program(fields: dict[str, Any]) -> tuple[str, str]:
    """Returns the name and a description (origin, version, checksum) of one of the `run` op's `programs`."""
    name, origin, version, sha256, original = (
        format_value(fields.get(key)) for key in ("name", "origin", "version", "sha256", "original_sha256")
    )
    changed = f" (in the original run: {original[:16]})" if original else ""
    return name, f"{origin} {version}".strip() + f", SHA-256 {sha256[:16]}{changed}"


def _violation_rows(run: _Run, violations: Sequence[ViolationRecord], messages: Messages) -> list[ViolationRow]:
    """Builds a numbered row with an explanation for each violation and warning.

    It also marks the log lines behind the first explanation as cited, so that the page includes them.
    """
    rows = []
    codes: set[str] = set()
    for number, violation in enumerate(violations, 1):
        explanation, lost = explain_violation(run.record, violation, is_brief=violation.code in codes), None
        codes.add(violation.code)
        if messages.exchange is not None and violation.since is not None and number <= UNDELIVERED_OF_MAX:
            lost = undelivered(messages.exchange, span_of(violation), explanation.servers)
        if number == 1:
            for line in explanation.lines:
                if line.op is not None and (source := run.logs.line_of(line.op)):
                    run.logs.cite(source)
        ops = [(index, index in run.proofs) for index in violation.ops]
        picture = list_picture.draw(violation, run.record.proof(violation))
        rows.append(ViolationRow(number, violation, visible(violation.message), explanation, ops, lost, picture))
    return rows


def _replay_command(folder: Path | None, rows: Sequence[ViolationRow]) -> str:
    """Returns the `onethrone replay` command that steps through a server's inputs up to a violation.

    Returns "" if no server that is involved in a violation has a journal.
    """
    for row in rows:
        for server in row.explanation.servers:
            if folder is not None and (folder / server / "journal.jsonl").exists():
                until = f"{row.violation.time / 1e9 + 0.001:.3f}s"
                run = str(folders.resolve(folder))
                return shlex.join(["onethrone", "replay", run, "--server", server, "--until", until, "--step"])
    return ""


def _proof_row(op: Op, timeline: Timeline) -> Row:
    """Returns the template fields for an op that is quoted as evidence of a violation."""
    return {
        "index": op.index,
        "time": op.time,
        "time_error": op.time_error,
        "process": visible(str(op.process)),
        "type": op.type,
        "f": visible(op.f),
        "summary": _summary(op, timeline),
        "json": truncate(pretty(op.value), PROOF_LENGTH_MAX, TRUNCATION_MARK),
        "error": visible(op.error or ""),
    }


def _summary(op: Op, timeline: Timeline) -> str:
    """Returns a one-line summary of an op, for the list of evidence."""
    value, words = as_dict(op.value), timeline.words
    if op.f == "state":
        epoch = value.get("epoch")
        phase = words.zab and value.get("phase")
        parts = (words.role(str(value.get("role"))), phase, epoch is not None and f"{words.epoch} {epoch}")
        role = " ".join(str(part) for part in parts if part) + (", established" if value.get("established") else "")
        return visible(f"{role}: {value['reason']}" if value.get("reason") else role)
    if op.f in ("act", "lead", "want", "reconfigure") or is_custom(op) or note_text(op) is not None:
        return visible(describe_op(op, timeline))
    if op.process == "nemesis":
        return visible(f"{value.get('fault')} {value.get('step')} on {format_value(value.get('hosts'))}")
    return truncate(compact(op.value), 160)


def _fault_table(timeline: Timeline) -> dict[str, Any]:
    """Returns the rows and totals of the fault table. If there are too many rows, unverified faults are kept."""
    rows = [fault_row(fault) for fault in timeline.faults.values()]
    verified = [fault.type for fault in timeline.faults.values() if fault.counts]
    return {
        "rows": most_important(rows, lambda row: row["outcome"] != "verified", ROWS_MAX),
        "all": len(rows),
        "descriptions": fault_type_descriptions(timeline),
        "fault_types": len(set(verified)),
        "verified": len(verified),
        "loads": sum(fault.is_load and fault.happened for fault in timeline.faults.values()),
        "idle": sum(fault.had_no_effect for fault in timeline.faults.values()),
        "failed": sum(row["outcome"] == "failed" for row in rows),
    }


def _leader_metrics(timeline: Timeline, table: Table, verdict: Verdict) -> Row:
    """Returns the group's number of leaderships, and the number and total length of its outages after startup.

    The key `is_longest_elsewhere` says whether the run's longest outage was in a group other than the timeline's.
    """
    stats, outages = run_stats.stats(table), outages_after_startup(table)
    return {
        "leaderships": len(timeline.leaderships_of(timeline.group)),
        "outages": len(outages),
        "leaderless_ns": sum(until - since for since, until in outages),
        "is_longest_elsewhere": bool(verdict.groups)
        and stats.get("longest_leaderless_s") != verdict.longest.leaderless_s,
    }


def _reported_errors(verdict: Verdict) -> list[Row]:
    """Returns a table row for each distinct error that the servers logged, up to `ROWS_MAX`."""
    return [
        {
            "signature": visible(error.signature),
            "count": error.count,
            "hosts": [visible(host) for host in error.hosts],
            "time": error.time,
            "first": error.first,
            "line": visible(error.line),
        }
        for error in verdict.reported_errors[:ROWS_MAX]
    ]


def _notes(run: _Run, lanes: Lanes, verdict: Verdict) -> list[str]:
    """Returns the report's notes: why the run is inconclusive, what was not tested, and what the page omits."""
    notes = [*verdict.reasons, *(f"Could not test {line}" for line in verdict.untestable.reasons), *verdict.notes]
    if verdict.scenarios:
        notes.append(scenarios.describe(verdict.scenarios))
    notes += [note for note in run.reader_notes if note not in notes]
    if not verdict.reasons and not (run.timeline.end and run.timeline.end.complete):
        notes.append("The history is incomplete: the run was killed or is still in progress.")
    if lanes.texts.full:
        notes.append(
            "Some votes and reasons for state changes were omitted to keep this page small. See history.jsonl."
        )
    if lanes.evidence.full:
        notes.append("Some election evidence was omitted to keep this page small. See history.jsonl.")
    return [visible(note) for note in notes]


def _other_group(
    name: str, ops: list[Op], run: _Run, lanes: Lanes, violations: Sequence[ViolationRecord], rows_max: int
) -> tuple[Row, ElectionView]:
    """Returns the timeline data and the elections of a group other than the one that the page opens with."""
    timeline = Timeline(name)
    timeline.transitions = {host: [] for host in run.hosts}
    for op in ordered(ops):
        timeline.feed(op)
    timeline.now, timeline.services = run.timeline.now, run.timeline.services
    table = table_of(ops, timeline)
    data = group_data(timeline, list(run.lanes), lanes, connectivity(table, timeline), run_stats.outages(table))
    return data, election_view(timeline, table, run.logs, violations, rows_max)
