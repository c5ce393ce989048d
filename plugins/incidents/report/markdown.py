"""Writes the report on imported logs as Markdown."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from onethrone.checker.verdict import Verdict
from onethrone.harness.report.changes.table import ChangeTable
from onethrone.harness.report.outputs.markdown import fenced, text
from onethrone.plugins.incidents.report import terminal_text
from onethrone.plugins.incidents.report.next_steps import steps_after_import
from onethrone.plugins.incidents.report.view import IncidentView
from onethrone.plugins.incidents.report.wall_clock import WallClock


def incident_markdown(path: Path, verdict: Verdict, view: IncidentView) -> str:
    """Returns the Markdown report on the imported history or run folder at `path`."""
    return "\n\n".join(_paragraphs(path, verdict, view)) + "\n"


def _paragraphs(path: Path, verdict: Verdict, view: IncidentView) -> Iterator[str]:
    """Yields the paragraphs of the report. Some may be empty."""
    impact = [impact.text for impact in verdict.impact[:1]]
    sentences = [*impact, view.headline, view.details, *view.flapping, view.unlogged]
    headline, details = sentences[0], sentences[1:]
    yield f"## {text(f'{view.system}: {headline}')}"
    yield text(" ".join([*details, f"The logs cover {view.span}."]))
    yield text(view.verdict_text)
    blocks = {
        "Evidence": terminal_text.proof_lines(path, verdict, view),
        "Other symptoms in the logs": terminal_text.symptom_lines(view, verdict),
        "Files": terminal_text.file_lines(view),
    }
    yield from _changes(view.changes, view.clock)
    for title, lines in blocks.items():
        if block := list(lines):
            yield from (f"### {title}", fenced(block, "text"))
    yield "### Servers, clocks and assumptions"
    facts = [
        *(f"{host}: {about}" for host, about in view.servers),
        *view.assumptions,
        *terminal_text.caveats(verdict),
    ]
    yield "\n".join(f"- {text(fact)}" for fact in facts)
    step = steps_after_import(path)[0]
    yield from (f"### {step.label}", fenced([f"$ {step.command}"], "console"))


def _changes(table: ChangeTable, clock: WallClock) -> Iterator[str]:
    """Yields the heading and the table of leader changes, or nothing if there were no changes."""
    lines = ["| time | without a leader | guessed cause | next leader |", "|---|---|---|---|"]
    for row in table.rows:
        cells = [
            f"{clock.time(row.span[0])} {row.group}",
            f"{row.durations[-1].text} {row.durations[-1].note}",
            " ".join([row.why, *(f'{quote.host}: "{quote.text}"' for quote in row.quotes[:1])]),
            ", ".join([(row.leader or "nobody") + row.grant, *row.notes]),
        ]
        lines.append(f"| {' | '.join(map(text, cells))} |")
    if table.rows:
        yield from (f"### {table.title}", "\n".join(lines))
