"""`onethrone pack RUN`: a run in one file."""

from __future__ import annotations

from pathlib import Path

import click

from onethrone.harness.cli.options import RunPath
from onethrone.harness.results import packed_run
from onethrone.harness.runs import programs


@click.command()
@click.argument("run", type=RunPath())
@click.option(
    "--out",
    type=click.Path(path_type=Path, dir_okay=False),
    help="The file to write. Default: TIME-NAME.zip in the working directory.",
)
def pack(run: Path, out: Path | None) -> None:
    """Pack a run into one file, and print its path.

    \b
      onethrone pack results/latest
      onethrone check 20261221T073620Z-zookeeper.zip

    Every command that takes a run also takes this file, and unpacks it next to itself.
    """
    click.echo(packed_run.pack(run, out))
    for path in dict.fromkeys(record.origin for record in programs.recorded(run) if record.source == "upload"):
        click.echo(f"onethrone: the pack does not include {path}; send that separately", err=True)
