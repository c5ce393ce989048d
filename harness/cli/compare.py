"""`onethrone compare [[BEFORE] AFTER]`: what changed from one campaign to another."""

from __future__ import annotations

from pathlib import Path

import click
import msgspec

from onethrone.harness import UsageError
from onethrone.harness.campaign import journal
from onethrone.harness.cli.options import VERBOSE, flag
from onethrone.harness.results.best_effort import warn_on_error
from onethrone.harness.results.folder import resolve
from onethrone.harness.util.filesystem import provenance
from onethrone.harness.util.process import exit_codes
from onethrone.harness.util.terminal import progress

_NAME_BOTH = "Pass two campaign folders: onethrone compare BEFORE AFTER."
_FOR_RUNS = (
    "Differences between single runs are mostly random. To compare systems or settings, use "
    "`onethrone failover --system A,B`.\n"
    "  To repeat one run's faults on several releases, use `onethrone bisect RUN --versions A,B`."
)


@click.command()
@click.argument("folders", metavar="[[BEFORE] AFTER]", nargs=-1, type=click.Path(path_type=Path))
@click.option(
    "--out",
    type=click.Path(path_type=Path, file_okay=False),
    metavar="FOLDER",
    help="Write the HTML report to this folder. Default: a subfolder of AFTER/compared.",
)
@flag("results", help="Look for the latest campaign in this folder.")
@click.option("--json", "as_json", is_flag=True, help="Print the comparison as one JSON object.")
@VERBOSE
def compare(folders: tuple[Path, ...], results: Path, out: Path | None, as_json: bool) -> int:
    """Compare the failures, coverage and failover times of two campaigns, system by system.

    \b
    Examples:
      # Compare the last two campaigns of the same system
      onethrone compare
      # Compare a campaign with the one before it
      onethrone compare AFTER
      # Compare any two campaigns
      onethrone compare BEFORE AFTER

    Writes an HTML report and prints its path. Exits with 0 if nothing got worse, 1 if elections got slower or there is
    a significant new failure, and 2 if the later campaign tested too little to tell.
    """
    from onethrone.harness.campaign.outputs import compare as comparing
    from onethrone.harness.campaign.outputs import compare_report

    before, after = _campaigns(folders, results)
    comparison = comparing.compare(before, after)
    page = ""
    with warn_on_error("cannot write the report; choose another folder with --out"):
        page = str(compare_report.write(comparison, out or compare_report.default_folder(before, after)))
    if as_json:
        click.echo(msgspec.json.encode(msgspec.to_builtins(comparison) | {"report": page or None}).decode())
    else:
        report = page and str(resolve(Path(page)))
        click.echo(compare_report.result(comparison, report, verbose=progress.current().verbose))
    return exit_codes.for_verdict(comparison.valid)


def _campaigns(folders: tuple[Path, ...], results: Path) -> tuple[Path, Path]:
    """Returns the folders of the earlier and the later campaign, and looks up any that are not given. Raises
    UsageError.
    """
    from onethrone.harness.campaign.analysis import previous

    if len(folders) > 2:
        raise UsageError(f"expected at most 2 folders, got {len(folders)}", remedy=_NAME_BOTH)
    for folder in folders:
        if not (folder / journal.FILE).is_file():
            message = f"not a campaign folder (it has no {journal.FILE})"
            raise UsageError(message, where=str(folder), remedy=_FOR_RUNS if provenance.is_run(folder) else "")
    if len(folders) == 2:
        return folders[0], folders[1]
    later = previous.read(folders[0]) if folders else previous.latest(results)
    if later is None:
        raise UsageError(f"found no finished campaign in the folder {str(results)!r}", remedy=_NAME_BOTH)
    if (earlier := previous.predecessor(later)) is None:
        problem = "found no earlier finished campaign of the same system"
        raise UsageError(problem, where=str(later.folder), remedy=_NAME_BOTH)
    return earlier.folder, later.folder
