"""`onethrone compare BEFORE AFTER`: what changed from one campaign to another."""

from __future__ import annotations

from pathlib import Path

import click
import msgspec

from onethrone.harness import UsageError
from onethrone.harness.campaign import journal
from onethrone.harness.common import exit_codes


@click.command()
@click.argument("before", type=click.Path(path_type=Path))
@click.argument("after", type=click.Path(path_type=Path))
@click.option("--json", "as_json", is_flag=True, help="Print the comparison as one JSON object.")
def compare(before: Path, after: Path, as_json: bool) -> int:
    """Compare two campaigns: failures that appeared or disappeared, coverage, and times without a leader.

    \b
      onethrone compare results/nightly/20261220T210000Z results/nightly/latest

    Exits with 1 if elections got slower or there is a significant new failure, 2 if the later campaign covered
    too little to tell, and 0 if nothing got worse.
    """
    from onethrone.harness.campaign import compare as comparing

    for folder in (before, after):
        if not (folder / journal.FILE).is_file():
            raise UsageError(f"this is not a campaign's folder: there is no {journal.FILE} in it", where=str(folder))
    comparison = comparing.compare(before, after)
    click.echo(msgspec.json.encode(comparison).decode() if as_json else comparing.table(comparison))
    return exit_codes.of(comparison.valid)
