"""`onethrone pack RUN`: a run in one file."""

from __future__ import annotations

from pathlib import Path

import click

from onethrone.checker.plural import join_with_and
from onethrone.harness.cli.options import RunPath, flag
from onethrone.harness.results import packed_run
from onethrone.harness.runs import programs
from onethrone.harness.systems.compose import copies


@click.command()
@click.argument("run", type=RunPath())
@click.option(
    "--out",
    type=click.Path(path_type=Path, dir_okay=False),
    help="The file to write. Default: SYSTEM-RELEASE-VIOLATION.zip here, with a number if it exists.",
)
@flag("results", help="The folder in which to look for the latest campaign.")
def pack(run: Path, out: Path | None, results: Path) -> None:
    """Pack a run into one file, and print its path.

    \b
      onethrone pack results/latest
      onethrone pack g1           a failure of the latest campaign
      onethrone pack small        the case that `shrink` found, with its test
      onethrone check pysyncobj-0.3.14-two-leaders.zip

    Every command that takes a run also takes this file, and unpacks it next to itself.
    """
    click.echo(packed_run.pack(run, out))
    for path in dict.fromkeys(record.origin for record in programs.recorded(run) if record.is_local):
        click.echo(f"onethrone: the pack does not include {path}; send that separately", err=True)
    if variables := copies.variables_in(run):
        click.echo(f"onethrone: the pack holds no secrets; its receiver must set {join_with_and(variables)}", err=True)
