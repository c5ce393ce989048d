"""`onethrone system`: validate a TOML system, and show how a log is parsed."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import click

from onethrone.checker.plural import plural
from onethrone.harness import UsageError
from onethrone.harness.cli import system_option
from onethrone.harness.cli.options import Duration
from onethrone.harness.common import exit_codes, files
from onethrone.harness.plan.schema import HostsPlan, Plan, ensemble_of, host_names, system_of
from onethrone.harness.systems import notation
from onethrone.harness.systems.interface import System
from onethrone.harness.systems.toml_system.local_server import HOST, run_local_server
from onethrone.harness.systems.toml_system.log_check import CheckedLine, LogCheck
from onethrone.harness.systems.toml_system.schema import read
from onethrone.harness.systems.toml_system.system import TomlSystem

SHOWN_MAX = 50
"""Maximum number of matching lines to show.  All are counted."""
LINE_SHOWN = 200
LAST_SHOWN = 5


@click.group()
def system() -> None:
    """Check the TOML file that defines your system.

    \b
      onethrone system check thing.toml --start 10s
      onethrone system check thing.toml --log results/latest/n1/server.log
      onethrone system check etcd --log etcd.log
    """


@system.command(short_help="Validate a TOML system, and try it on a log or on this machine.")
@click.argument("name", metavar="FILE|SYSTEM", type=click.Path())
@click.option("--log", "log_path", type=click.Path(path_type=Path), help="Try every pattern on this server log.")
@click.option("--server", type=click.IntRange(1, 99), default=1, help="Which server wrote the log, counting from 1.")
@click.option(
    "--start", "start_s", metavar="10s", type=Duration(), help="Start a single server on this machine for this long."
)
def check(name: str, log_path: Path | None, server: int, start_s: float | None) -> int:
    """Validate a TOML system.  With --log or --start, show how each line is parsed and which patterns never matched.

    Write SYSTEM as you would for `run --system`, such as etcd or nats@2.12.3.  Exits with 2 if no line shows a leader.
    """
    if log_path is not None and start_s is not None:
        raise UsageError("give either --log or --start: --start reads the log of the server that it starts")
    plan = Plan(hosts=HostsPlan(names=tuple(f"n{sid}" for sid in range(1, max(3, server) + 1))))
    host, hosts = f"n{server}", host_names(plan)
    if notation.is_file(name) or os.path.isfile(name):
        under_test: System = TomlSystem(read(Path(name)), ensemble_of(plan))
    elif start_s is not None:
        raise UsageError(f"--start needs a TOML file, and {name} is not one", remedy="Give a log with --log.")
    else:
        under_test = system_of(system_option.apply(plan, name, where=""))
    text = "" if log_path is None else _read_log(log_path)
    for line in _promises(under_test) if isinstance(under_test, TomlSystem) else ():
        click.echo(line)
    if start_s is not None:
        under_test, text, notes = run_local_server(read(Path(name)), start_s)
        host, hosts = HOST, ()
        for line in notes:
            click.echo(line)
    elif log_path is None:
        click.echo("no pattern was tried: give a log with --log, or start a server with --start 10s")
        return exit_codes.VALID
    return _explain(LogCheck(under_test, host, hosts), text)


def _explain(explainer: LogCheck, text: str) -> int:
    """Print how the log is parsed, and return the exit code."""
    shown, leaders = 0, 0
    for line in explainer.explain(text):
        shown += 1
        leaders += line.leads
        if shown <= SHOWN_MAX:
            click.echo(_format(line))
    if shown > SHOWN_MAX:
        click.echo(f"  ... and {plural(shown - SHOWN_MAX, 'more line')}")
    for key, pattern in explainer.unmatched():
        click.echo(f"never matched: [patterns] {key}: {' ... then '.join(pattern.strip().splitlines())}")
    if not shown and text:
        click.echo("no line matched; the log ends with:")
        for last in text.splitlines()[-LAST_SHOWN:]:
            click.echo(f"    {last[:LINE_SHOWN]}")
    if not leaders:
        click.echo("no line shows a leader")
    return exit_codes.VALID if leaders else exit_codes.UNKNOWN


def _read_log(log: Path) -> str:
    try:
        return files.read(log).decode(errors="replace")
    except OSError as error:
        raise UsageError(f"{log}: cannot be read as a log: {error.strerror}") from None


def _promises(under_test: System) -> Iterator[str]:
    claims = under_test.profile().claims
    judged = [
        f"{claim.promise} ({'always' if claim.kind == 'always' else f'within {claim.bound_s:g} s'})"
        for claim in claims
        if claim.kind != "reported"
    ]
    yield f"judged: {', '.join(judged) or 'nothing'}"
    yield f"not judged: {', '.join(claim.promise for claim in claims if claim.kind == 'reported')}"


def _format(line: CheckedLine) -> str:
    text = line.text if len(line.text) <= LINE_SHOWN else f"{line.text[:LINE_SHOWN]}..."
    return f"line {line.number}: {line.meaning}\n    {text}"
