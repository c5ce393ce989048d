"""A run as Markdown: a bug report for the maintainers of the system under test.

It follows the order of the page: the damage, the story, a known bug that it resembles, and the commands.  Then come the
servers' own lines, the other violations, the set-up, and the ops of the proof.  Its reader may not know Onethrone.

Text from hosts is escaped: it makes no heading and no link, and mentions nobody by `@name`.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec

from onethrone.checker.history import read
from onethrone.checker.plural import plural
from onethrone.checker.results import Result
from onethrone.checker.summary import Untestable
from onethrone.checker.verdict import Verdict
from onethrone.harness.common.rerun import rerun_command
from onethrone.harness.report.build import build
from onethrone.harness.report.changes.table import ChangeTable
from onethrone.harness.report.explanation import Explanation
from onethrone.harness.report.formatting import duration, timestamp, truncate, visible
from onethrone.harness.report.incident import incident_text
from onethrone.harness.report.incident.incident_view import IncidentView
from onethrone.harness.report.incident.wall_clock import WallClock
from onethrone.harness.report.next_steps import steps_after_import
from onethrone.harness.report.outputs.page import start_time, system_and_version
from onethrone.harness.report.server_logs.logs import LogLine
from onethrone.harness.report.violations import ImpactCard
from onethrone.harness.results import packed_run, version
from onethrone.harness.results.folder import resolve

PROOFS_MAX = 10
"""Maximum number of ops that are quoted."""
LINE_MAX = 1000
LOG_LINE_MAX = 300
"""Maximum lengths of a quoted op, and of a quoted line of a log."""
SUMMARY_MAX = 20_000
"""Maximum length of one text in a summary.  GitHub drops the summary of a step if it exceeds 1 MiB."""


def run_markdown(path: Path, verdict: Verdict) -> str:
    """The Markdown of a run's folder, or of a bare history.  Raises HistoryError."""
    view, system = build(path, verdict), system_and_version(path)
    if "incident" in view:
        return "\n\n".join(_incident(path, verdict, view["incident"])) + "\n"
    explanation: Explanation = view["opening"]
    parts = [
        *_headline(system, verdict, view),
        *_explanation(explanation),
        *_comparison(view),
        *_contract(view),
        *_finding(view),
        *_commands(path, verdict),
        *_log_lines(view["explanation_log"], verdict.election.contender),
        *_violations(view["violated"]),
        *_members(view),
        *_limits(view),
        *_fault_impact(verdict),
        "### Setup",
        _table((name, value) for name, value in _set_up(path, system, verdict, view) if value),
        *_proof(path, verdict),
    ]
    return "\n\n".join(parts) + "\n"


def run_summary(path: Path, verdict: Verdict, failure: str = "") -> str:
    """The short form, for the page of a CI job.  `failure` is what kept the harness from finishing."""
    view, system = build(path, verdict), system_and_version(path)
    if "incident" in view:
        return "\n\n".join(_incident(path, verdict, view["incident"])) + "\n"
    word = "failed" if verdict.valid is False else "passed" if verdict.valid is True and not failure else "inconclusive"
    seed = f", seed {view['run']['seed']}" if view["run"]["seed"] else ""
    rows = (f"| {text(result.name)} | {_status(result)} |" for result in verdict.results)
    parts = [
        f"## {text(system or view['run']['name'])}{text(seed)}: {word}",
        text(truncate(failure, SUMMARY_MAX)),
        text(truncate(verdict.summary, SUMMARY_MAX)),
        "\n".join(["| guarantee | result |", "|---|---|", *rows]),
        *(_explanation(view["opening"]) if verdict.valid is False else ()),
        *_comparison(view),
        *_finding(view),
        "### What could not be verified" if verdict.reasons else "",
        "\n".join(f"- {text(truncate(reason, LINE_MAX))}" for reason in verdict.reasons[:PROOFS_MAX]),
        fenced([f"$ {rerun_command(resolve(path))}"], "console"),
    ]
    return "\n\n".join(filter(None, parts)) + "\n"


def verdict_summary(headline: str, output: str) -> str:
    """The same for a terminal's output."""
    return f"## {text(headline)}\n\n{fenced(truncate(output, SUMMARY_MAX).splitlines(), 'text')}\n"


def status_of(result: Result) -> str:
    """A promise's status, for a reader who does not know that "reported" is a status."""
    return "measured, not enforced" if result.status == "reported" else result.status


def _status(result: Result) -> str:
    return f"**violated {plural(result.violation_count, 'time')}**" if result.status == "failed" else status_of(result)


def _headline(system: str, verdict: Verdict, view: Mapping[str, Any]) -> Iterator[str]:
    impact = [impact.text for impact in verdict.impact]
    subject = f"{system}: " if system else ""
    if impact:
        yield f"## {text(subject + impact[0])}"
        yield text(" ".join([*impact[1:], view["unharmed"]]))
    elif reason_groups := view["reason_groups"]:
        yield f"## {text(f'{subject}INCONCLUSIVE: {reason_groups[0].title}')}"
        yield "\n".join(f"- {text(message)}" for group in reason_groups for message in group.messages)
    else:
        yield f"## {text(subject + (verdict.headline or verdict.summary))}"
        yield text(verdict.details)
    yield "" if verdict.valid is True else text(verdict.caveats)
    yield from map(text, (verdict.longest.sentence, Untestable(verdict.untestable.faults).sentence))


def _explanation(explanation: Explanation) -> Iterator[str]:
    if explanation.lines:
        yield "### What happened"
        yield from filter(None, [text(explanation.why)])
        yield "\n".join(
            f"{number}. **{timestamp(line.time)}** {text(line.text)}{' *(inferred)*' if line.inferred else ''}"
            for number, line in enumerate(explanation.lines, 1)
        )


def _incident(path: Path, verdict: Verdict, view: IncidentView) -> Iterator[str]:
    """The whole report on imported logs."""
    impact = [impact.text for impact in verdict.impact[:1]]
    sentences = [*impact, view.headline, view.details, *view.flapping, view.unlogged]
    headline, details = sentences[0], sentences[1:]
    yield f"## {text(f'{view.system}: {headline}')}"
    yield text(" ".join([*details, f"The logs cover {view.span}."]))
    yield text(view.verdict_text)
    blocks = {
        "Evidence": incident_text.proof_lines(path, verdict, view),
        "Other symptoms in the logs": incident_text.symptom_lines(view, verdict),
        "Files": incident_text.file_lines(view),
    }
    yield from _changes(view.changes, view.clock)
    for title, lines in blocks.items():
        if block := list(lines):
            yield from (f"### {title}", fenced(block, "text"))
    yield "### Servers, clocks and assumptions"
    facts = [
        *(f"{host}: {about}" for host, about in view.servers),
        *view.assumptions,
        *incident_text.caveats(verdict),
    ]
    yield "\n".join(f"- {text(fact)}" for fact in facts)
    step = steps_after_import(path)[0]
    yield from (f"### {step.label}", fenced([f"$ {step.command}"], "console"))


def _changes(table: ChangeTable, clock: WallClock) -> Iterator[str]:
    lines = ["| time | without a leader | cause | next leader |", "|---|---|---|---|"]
    for row in table.rows:
        cells = [
            f"{clock.time(row.span[0])} {row.group}",
            f"{row.figures[-1].text} {row.figures[-1].note}",
            " ".join([row.why, *(f'{quote.host} logged "{quote.text}"' for quote in row.quotes[:1])]),
            ", ".join([(row.leader or "nobody") + row.grant, *row.notes]),
        ]
        lines.append(f"| {' | '.join(map(text, cells))} |")
    if table.rows:
        yield from (f"### {table.title}", "\n".join(lines))


def _comparison(view: Mapping[str, Any]) -> Iterator[str]:
    if comparison := view["comparison"]:
        yield from ("### Comparison with the incident", text(comparison.sentence))
        rows = (f"| {' | '.join(map(text, row))} |" for row in comparison.rows)
        yield "\n".join(
            [
                "| leader in the incident | preceding outage | leader in this run | preceding outage |",
                "|---|---|---|---|",
                *rows,
            ]
        )


def _contract(view: Mapping[str, Any]) -> Iterator[str]:
    """What "acts" means, for a reader who does not know Onethrone."""
    if lease := view.get("lease"):
        seen = (
            "a probe on its host succeeds"
            if lease.terms.probed
            else "it prints a line from the loop that does the leader's work"
        )
        yield text(
            f"Test setup: {lease.setup}. A candidate counts as working as leader when {seen}. "
            "The check does not rely on the candidates' clocks."
        )


def _members(view: Mapping[str, Any]) -> Iterator[str]:
    if table := view.get("members"):
        yield from ("### Membership changes", text(table.lead))
        cells = ((timestamp(row.since), row.change, row.outcome, row.voters) for row in table.rows)
        rows = (f"| {' | '.join(map(text, row))} |" for row in cells)
        yield "\n".join(["| time | change | outcome | resulting voters |", "|---|---|---|---|", *rows])


def _limits(view: Mapping[str, Any]) -> Iterator[str]:
    if (lease := view.get("lease")) and lease.limits:
        yield "### Overlaps that no lease can prevent"
        yield "\n".join(
            f"- At {timestamp(row.limit.since)}: {text(row.explanation.why)}" for row in lease.limits[:PROOFS_MAX]
        )
        yield text(lease.advice)


def _fault_impact(verdict: Verdict) -> Iterator[str]:
    if verdict.fault_impact:
        yield "### Impact of data faults"
        yield text(verdict.fault_impact_text)
        yield "\n".join(f"- At {timestamp(one.time)}: {text(one.message)}" for one in verdict.fault_impact[:PROOFS_MAX])


def _finding(view: Mapping[str, Any]) -> Iterator[str]:
    if finding := view["finding"]:
        upstream = f" Upstream: {finding.url}" if finding.url else ""
        yield f"{text(finding.sentence)} See `{finding.page}` in the Onethrone repository.{upstream}"


def _commands(path: Path, verdict: Verdict) -> Iterator[str]:
    """The commands name the run's pack, since the reader does not have its folder."""
    yield "### How to reproduce it" if verdict.valid is False else "### How to run it again"
    if not path.is_dir():
        yield fenced([f"$ {rerun_command(resolve(path))}"], "console")
        return
    name = packed_run.name_of(path, verdict)
    yield "Create the archive below with `onethrone pack` and attach it. It contains the faults, settings and logs."
    yield fenced([f"$ {rerun_command(path.resolve(), name)}", f"$ onethrone report {shlex.quote(name)}"], "console")


def _log_lines(lines: Sequence[LogLine], contender: str) -> Iterator[str]:
    if lines:
        yield f"### From the {contender}s' logs"
        yield fenced(
            (f"{timestamp(line.time)}  {line.place}  {truncate(line.message, LOG_LINE_MAX)}" for line in lines), "text"
        )


def _violations(cards: Sequence[ImpactCard]) -> Iterator[str]:
    if cards:
        yield "### Violations"
        yield "\n".join(
            f"- **{text(card.impact)}** Guarantee: {text(card.statement)} "
            f"At {timestamp(card.rows[0].violation.time)}: {text(card.rows[0].message)}."
            for card in cards
        )


def _set_up(path: Path, system: str, verdict: Verdict, view: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    run, faults = view["run"], view["faults"]
    yield "System", system + (f", with the planted bug {run['bug']}" if run["bug"] else "")
    yield "Settings", ", ".join(" ".join(setting) for setting in run["settings"] if setting[0] != "version")
    where = ["simulated"] if run["simulated"] else []
    seed = [f"seed {run['seed']}"] if run["seed"] else []
    spares = sum(host["role"] == "spare" for host in view["hosts"])
    hosts = plural(len(view["hosts"]) - spares, "server") + (f" and {plural(spares, 'spare')}" if spares else "")
    if lease := view.get("lease"):
        hosts = lease.setup
        yield "Programs", "; ".join(f"{name}: {origin}" for name, origin in run["programs"])
        yield "Lock service", ", ".join(host["name"] for host in view["hosts"] if host["role"] != "candidate")
    yield "Run", ", ".join([hosts, *where, duration(run["end"]), *seed])
    fault_types = verdict.counts.get("faults_verified", {})
    yield "Faults", f"{faults['verified']} verified: {', '.join(fault_types)}" if fault_types else ""
    yield "Server errors", "; ".join(error.description for error in verdict.reported_errors[:PROOFS_MAX])
    yield "Started", "" if run["simulated"] else start_time(path)
    yield "Checked by", f"Onethrone {version.full()}"


def _proof(path: Path, verdict: Verdict) -> Iterator[str]:
    ops = [index for violation in verdict.worst_first[:1] for index in violation.ops]
    indexes = {*ops[: PROOFS_MAX - 1], *ops[-1:]}  # the last one shows the harm
    if indexes:
        lines = (truncate(msgspec.json.encode(op).decode(), LINE_MAX) for op in read(path) if op.index in indexes)
        yield f"<details><summary>Evidence from the history</summary>\n\n{fenced(lines, 'json')}\n\n</details>"


# ---- Markdown --------------------------------------------------------------------------------------------------------


def text(raw: str) -> str:
    """Text in which nothing is markup."""
    plain = re.sub(r"([\\`*\[\]<>|~#&$]|(?<!\w)_|_(?!\w))", r"\\\1", " ".join(visible(raw).split()))
    return re.sub(r"(@|#)(?=\w)", "\\1\u2060", plain)  # a word joiner, or the tracker would make a link of it


def fenced(lines: Iterable[str], language: str) -> str:
    """A block of code that none of its lines can close."""
    block = "\n".join(map(visible, lines))
    fence = "`" * max(3, *(len(run) + 1 for run in re.findall("`+", block)), 3)
    return f"{fence}{language}\n{block}\n{fence}"


def _table(rows: Iterable[tuple[str, str]]) -> str:
    return "\n".join(["| | |", "|---|---|", *(f"| {name} | {text(value)} |" for name, value in rows)])
