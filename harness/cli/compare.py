"""`onethrone compare [[BEFORE] AFTER]`: what changed from one campaign to another."""

from __future__ import annotations

from pathlib import Path

import click
import msgspec

from onethrone.harness import UsageError
from onethrone.harness.campaign import journal
from onethrone.harness.cli.options import VERBOSE, flag
from onethrone.harness.common import exit_codes, progress, provenance
from onethrone.harness.results.best_effort import warn_on_error
from onethrone.harness.results.folder import resolve

_NAME_BOTH = "Name two campaigns: onethrone compare BEFORE AFTER."
_FOR_RUNS = (
    "Two single runs differ mostly by chance. To compare systems or settings, use `onethrone failover --system A,B`.\n"
    "  To compare releases under the faults of a run, use `onethrone bisect RUN --versions A,B`."
)


@click.command()
@click.argument("folders", metavar="[[BEFORE] AFTER]", nargs=-1, type=click.Path(path_type=Path))
@click.option(
    "--out",
    type=click.Path(path_type=Path, file_okay=False),
    metavar="FOLDER",
    help="Write the page into this folder. Default: below compared/ in AFTER.",
)
@flag("results", help="Look for the latest campaign in this folder. Default: results.")
@click.option("--json", "as_json", is_flag=True, help="Print the comparison as one JSON object.")
@VERBOSE
def compare(folders: tuple[Path, ...], results: Path, out: Path | None, as_json: bool) -> int:
    """Compare two campaigns, system by system: failures, coverage, and times without a leader.

    \b
      onethrone compare                  the last two campaigns of the same system
      onethrone compare AFTER            that one, and the one before it
      onethrone compare BEFORE AFTER

    Writes a page, and prints its path. Exits with 1 if elections got slower or there is a significant new failure,
    2 if the later campaign covered too little to tell, and 0 if nothing got worse.
    """
    from onethrone.harness.campaign.outputs import compare as comparing
    from onethrone.harness.campaign.outputs import compare_report

    before, after = _campaigns(folders, results)
    comparison = comparing.compare(before, after)
    page = ""
    with warn_on_error("the page cannot be written; choose another folder with --out"):
        page = str(compare_report.write(comparison, out or compare_report.default_folder(before, after)))
    if as_json:
        click.echo(msgspec.json.encode(msgspec.to_builtins(comparison) | {"report": page or None}).decode())
    else:
        report = page and str(resolve(Path(page)))
        click.echo(compare_report.result(comparison, report, verbose=progress.current().verbose))
    return exit_codes.of(comparison.valid)


def _campaigns(folders: tuple[Path, ...], results: Path) -> tuple[Path, Path]:
    """The earlier campaign and the later one.  Raises UsageError."""
    from onethrone.harness.campaign.analysis import previous

    if len(folders) > 2:
        raise UsageError(f"{len(folders)} folders are given", remedy=_NAME_BOTH)
    for folder in folders:
        if not (folder / journal.FILE).is_file():
            message = f"this is not a campaign's folder: there is no {journal.FILE} in it"
            raise UsageError(message, where=str(folder), remedy=_FOR_RUNS if provenance.is_run(folder) else "")
    if len(folders) == 2:
        return folders[0], folders[1]
    later = previous.read(folders[0]) if folders else previous.latest(results)
    if later is None:
        raise UsageError("no campaign has finished here", where=str(results), remedy=_NAME_BOTH)
    if (earlier := previous.predecessor(later)) is None:
        problem = "no earlier campaign of the same system has finished"
        raise UsageError(problem, where=str(later.folder), remedy=_NAME_BOTH)
    return earlier.folder, later.folder
