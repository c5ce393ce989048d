"""`onethrone pack RUN`: a run in one file."""

from __future__ import annotations

import contextlib
import os
import shlex
from collections.abc import Iterator
from pathlib import Path

import click

from onethrone.checker.plural import join_with_and
from onethrone.harness import UsageError
from onethrone.harness.cli.options import RunPath, flag
from onethrone.harness.common import toml
from onethrone.harness.plan import custom
from onethrone.harness.plan import file as plan_file
from onethrone.harness.results import packed_run
from onethrone.harness.runs import programs
from onethrone.harness.systems import notation
from onethrone.harness.systems.compose import copies
from onethrone.harness.systems.toml_system import placeholders, schema, sources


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
    click.echo(pack := packed_run.pack(run, out))
    for line in (*_contents(run), f"its receiver runs it with: onethrone run --schedule {shlex.quote(pack.name)}"):
        click.echo(f"onethrone: {line}", err=True)


def _contents(run: Path) -> Iterator[str]:
    """What the pack lacks, and what was masked in it."""
    uploads = [record.origin for record in programs.recorded(run) if record.is_local]
    for path in dict.fromkeys([*uploads, *_code_left_behind(run)]):
        yield f"the pack does not include {path}; send that separately"
    variables = copies.variables_in(run)
    if variables:
        yield f"its receiver must set {join_with_and(list(variables))}"
    if masked := [name for name in variables if variables[name]]:
        yield f"masked: the values of {join_with_and(masked)}, and those of their parts that look like secrets"
    if others := [name for name in variables if not variables[name]]:
        yield f"logs may show {join_with_and(others)}: short values, common words, host names and paths are not masked"
    nothing = "nothing else" if masked else "nothing"
    yield f"{nothing} was masked; check the run's logs and files for secrets before you share it"


def _code_left_behind(run: Path) -> Iterator[str]:
    with contextlib.suppress(UsageError):  # a run may lack its plan
        plan = plan_file.read(run / "plan.toml")
        yield from map(str, custom.files_of(plan))
        if notation.is_file(plan.system):
            system, table = Path(plan.system), toml.read(run / "plan.toml")["system"]
            settings = table.get(system.name) if isinstance(table, dict) else None  # `read` leaves them out
            names = sources.names(schema.document_of(system), placeholders.defaults(settings or {}, []))
            yield from (name for name in names if not os.path.isfile(sources.copy_path(system, name)))
        elif ":" in plan.system:
            yield f"the plug-in {plan.system}"
