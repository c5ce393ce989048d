"""`onethrone pack RUN`: a run in one file."""

from __future__ import annotations

import contextlib
import shlex
from collections.abc import Iterator
from fnmatch import fnmatchcase
from pathlib import Path

import click

from onethrone.checker.plural import join_with_and
from onethrone.harness import UsageError
from onethrone.harness.cli.options import RunPath, flag
from onethrone.harness.common.terminal import printable
from onethrone.harness.pack import packing
from onethrone.harness.pack.packing import Pack
from onethrone.harness.plan import file as plan_file
from onethrone.harness.plan import supplies
from onethrone.harness.plan.left_out import FILE
from onethrone.harness.runs import programs
from onethrone.harness.systems import notation
from onethrone.harness.systems.compose import copies
from onethrone.harness.systems.toml_system import sources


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

    Secrets, files that look like secrets, and uploads are left out.  The command lists them, and says how the
    receiver supplies each one.
    """
    packed = packing.pack(run, out)
    click.echo(packed.path)
    command = f"onethrone run --schedule {shlex.quote(packed.path.name)}"
    lines = [*_to_supply(packed, run), *_masked(packed, run), f"its receiver runs it with: {command}"]
    for line in lines:
        click.echo(f"onethrone: {printable(line)}", err=True)


def _to_supply(packed: Pack, run: Path) -> Iterator[str]:
    """What the pack lacks, and how its receiver supplies that."""
    for item in packed.needed:
        if item.kind != FILE:
            yield f"the pack does not include the secret {item.name}; its receiver must {item.how_to_set}"
            continue
        origin = packed.origins.get(item, item.name)
        is_private = supplies.needs_upload(item) or any(sources.secret_files(Path(origin)))
        how = item.how_to_upload if is_private else f"put it beside the pack as {item.name}, or {item.how_to_upload}"
        yield f"the pack does not include {origin}; send that separately, and its receiver must {how}"
    marked = [str(packed.origins.get(item, item.name)) for item in packed.needed if item.kind == FILE]
    for record in {record.origin: record for record in programs.recorded(run) if record.is_local}.values():
        if not any(fnmatchcase(record.origin, f"*{path.replace('{version}', '*')}") for path in marked):
            yield f"the pack does not include {record.origin}; send that separately"
    with contextlib.suppress(UsageError):  # a run may lack its plan
        plan = plan_file.read(run / "plan.toml")
        for file in dict.fromkeys(file for text in plan.hosts.systems.values() for file in notation.files_in(text)):
            if file != plan.system:
                yield f"the pack does not include {file}; send that too, and its receiver must name it in --system"
        for reference in (plan.system, *(plan.guarantees or ()), plan.workload.custom_client):
            module = reference.rpartition(":")[0]
            if all(part.isidentifier() for part in module.split(".")) and not module.endswith(".py"):
                yield f"the pack does not include the module {module}; its receiver needs it in the working directory"
    if variables := copies.variables_in(run):
        yield f"its receiver must set {join_with_and(list(variables))}"


def _masked(packed: Pack, run: Path) -> Iterator[str]:
    """What was masked, and what may still be there."""
    for name in packed.omitted:
        yield f"the pack does not include {name}, which may hold a secret; no rerun needs it"
    variables = copies.variables_in(run)
    if masked := list(dict.fromkeys([*(name for name in variables if variables[name]), *packed.masked])):
        yield f"masked: the values of {join_with_and(masked)}, and those of their parts that look like secrets"
    if others := [*(name for name in variables if not variables[name]), *packed.common]:
        yield f"logs may show {join_with_and(others)}: short values, common words, host names and paths are not masked"
    nothing = "nothing else" if masked else "nothing"
    yield f"{nothing} was masked; check the run's logs and files for secrets before you share it"
