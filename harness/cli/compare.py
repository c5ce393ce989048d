"""`onethrone compare BEFORE AFTER`: what changed from one campaign to another."""

from __future__ import annotations

from pathlib import Path

import click
import msgspec

from onethrone.harness import UsageError
from onethrone.harness.campaign import journal
from onethrone.harness.common import exit_codes, provenance
from onethrone.harness.results.best_effort import warn_on_error

_FOR_RUNS = (
    "Two single runs differ mostly by chance. To compare systems or settings, use `onethrone failover --system A,B`.\n"
    "  To compare releases under the faults of a run, use `onethrone bisect RUN --versions A,B`."
)


@click.command()
@click.argument("before", type=click.Path(path_type=Path))
@click.argument("after", type=click.Path(path_type=Path))
@click.option(
    "--out",
    type=click.Path(path_type=Path, file_okay=False),
    metavar="FOLDER",
    help="Write the page into this folder. Default: below compared/ in AFTER.",
)
@click.option("--json", "as_json", is_flag=True, help="Print the comparison as one JSON object.")
def compare(before: Path, after: Path, out: Path | None, as_json: bool) -> int:
    """Compare two campaigns, system by system: failures, coverage, and times without a leader.

    \b
      onethrone compare results/nightly/20261220T210000Z results/nightly/latest

    Writes a page, and prints its path. Exits with 1 if elections got slower or there is a significant new failure,
    2 if the later campaign covered too little to tell, and 0 if nothing got worse.
    """
    from onethrone.harness.campaign.outputs import compare as comparing
    from onethrone.harness.campaign.outputs import compare_report

    for folder in (before, after):
        if not (folder / journal.FILE).is_file():
            message = f"this is not a campaign's folder: there is no {journal.FILE} in it"
            raise UsageError(message, where=str(folder), remedy=_FOR_RUNS if provenance.is_run(folder) else "")
    comparison = comparing.compare(before, after)
    page = ""
    with warn_on_error("the page cannot be written; choose another folder with --out"):
        page = str(compare_report.write(comparison, out or compare_report.default_folder(before, after)))
    if as_json:
        click.echo(msgspec.json.encode(msgspec.to_builtins(comparison) | {"report": page or None}).decode())
    else:
        click.echo(f"{compare_report.table(comparison)}\n\n{page}".rstrip())
    return exit_codes.of(comparison.valid)
