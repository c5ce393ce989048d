"""`onethrone report PATH`: the report of a run from its history alone, as a page, or as Markdown for an issue."""

from __future__ import annotations

import json
from pathlib import Path

import click

from onethrone.checker.history import HistoryError, locate
from onethrone.harness import UsageError
from onethrone.harness.cli.options import RunPath
from onethrone.harness.common import files
from onethrone.harness.common.rerun import report_path, rerun_command
from onethrone.harness.report.page import write_report
from onethrone.harness.results import folder as folders


@click.command()
@click.argument("path", type=RunPath(or_campaign=True))
@click.option(
    "--to",
    "form",
    type=click.Choice(["html", "md"]),
    default="html",
    help="md: print a run or a campaign as Markdown, for an issue tracker.",
)
@click.option(
    "--out",
    type=click.Path(path_type=Path, dir_okay=False),
    help="The file to write. Default: report.html in the run's folder; for Markdown, standard output.",
)
@click.option(
    "--group",
    metavar="NAME",
    help="Show this group on the timeline, in a run with many leaders. Default: the group of the first violation.",
)
@click.option("--json", "as_json", is_flag=True, help="Print the result as one JSON object.")
def report(path: Path, form: str, out: Path | None, group: str | None, as_json: bool) -> None:
    """Write a run's HTML report again, and print its path.

    \b
      onethrone report results/latest
      onethrone report results/latest --to md     what broke, for an issue

    PATH is a run's folder, a bare history.jsonl, or a campaign's folder.  A run's history is judged again.  The exit
    code says only whether the report was written.
    """
    from onethrone.checker.verdict import check

    if group is not None and form == "md":
        raise UsageError("Markdown has no timeline", where="--group", remedy="Leave out --group or --to md.")
    try:
        if form == "md":
            _markdown(path, out, as_json)
            return
        if folders.is_campaign(path):
            _of_campaign(path, out, group, as_json)
            return
        verdict = check(locate(path))
        if group is not None and group not in verdict.groups:
            remedy = "The report lists the groups." if verdict.groups else "It has no groups: leave out --group."
            raise UsageError(f"this run has no group {group!r}", where="--group", remedy=remedy)
        written = write_report(
            path, verdict, out or report_path(path), rerun_command(folders.resolve(path)), group=group
        )
    except HistoryError as error:
        raise UsageError(
            str(error), remedy="The history is written by `onethrone run`; docs/history.md gives its format."
        ) from None
    except OSError as error:
        raise UsageError(
            f"the report cannot be written: {error.strerror or error}",
            where=str(out or ("standard output" if form == "md" else report_path(path))),
            remedy="Choose another place with --out.",
        ) from None
    click.echo(json.dumps({"report": str(written), "valid": verdict.valid}) if as_json else str(written))


def _of_campaign(folder: Path, out: Path | None, group: str | None, as_json: bool) -> None:
    """Write a campaign's report again, in its folder.  Raises UsageError, OSError."""
    from onethrone.harness.campaign.report import write

    if out is not None or group is not None:
        raise UsageError(
            "a campaign's report has no groups, and stays beside the runs that it links to",
            where=str(folder),
            remedy="Leave out --out and --group.",
        )
    write(folder.resolve())
    valid = json.loads(files.read(folder / "summary.json"))["valid"]
    click.echo(json.dumps({"report": str(report_path(folder)), "valid": valid}) if as_json else report_path(folder))


def _markdown(path: Path, out: Path | None, as_json: bool) -> None:
    """Print the Markdown, or write it to `out`.  Raises HistoryError, UsageError, OSError."""
    from onethrone.checker.verdict import check
    from onethrone.harness.campaign.markdown import of_campaign
    from onethrone.harness.report.markdown import run_markdown

    text = of_campaign(path) if folders.is_campaign(path) else run_markdown(path, check(path))
    if out is not None:
        files.write_atomically(out, text.encode())
    if as_json:
        click.echo(json.dumps({"markdown": text}))
    elif out is None:
        click.echo(text, nl=False)
    else:
        click.echo(out)
