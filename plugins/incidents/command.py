"""`onethrone import LOG...`: turns the logs of an incident into a run's folder.

Exit codes: 1 if two leaders shared an epoch, or else 2, since logs cannot prove that a run passed; 254 for bad input.
"""

from __future__ import annotations

import json
import sys
from pathlib import Path

import click
import msgspec

from onethrone.checker.history import read
from onethrone.harness.cli.options import JSON, RESULTS, VERBOSE
from onethrone.harness.util.process import exit_codes
from onethrone.harness.util.terminal.progress import current


@click.command("import")
@click.argument("logs", nargs=-1, required=True, metavar="LOG...", type=click.Path(readable=False, allow_dash=True))
@click.option("--system", metavar="NAME|FILE", help="The system that wrote the logs. Default: detected automatically.")
@click.option(
    "--zone",
    metavar="ZONE",
    help="The time zone for timestamps that have none, such as Asia/Tokyo or +09:00. Default: UTC.",
)
@click.option(
    "--year",
    type=int,
    help="The year in which the logs begin, if their timestamps have none. Default: the most recent possible.",
)
@click.option("--since", metavar="TIME", help='Ignore everything before this time, such as "2031-03-04 10:20".')
@click.option("--until", metavar="TIME", help="Ignore everything after this time.")
@click.option("--name", default="incident", help="Save the result in this subfolder of the results.")
@RESULTS
@JSON
@VERBOSE
def command(
    logs: tuple[str, ...],
    system: str | None,
    zone: str | None,
    year: int | None,
    since: str | None,
    until: str | None,
    name: str,
    results: Path,
    as_json: bool,
) -> None:
    """Analyze the logs of a real incident: who was leader when, how long each outage lasted, and what caused it.

    \b
    Examples:
      # Import the logs of three servers
      onethrone import zk1.log zk2.log zk3.log
      # Import a folder of logs, starting at a given time
      onethrone import logs/ --since "2031-03-04 10:20"
      # Try to reproduce the incident on local test hosts
      onethrone run --schedule results/incident/latest

    Each LOG is a file (which may be compressed), a folder, or - for standard input. Write NAME=LOG to name the server
    that wrote it.

    The result is saved like a run, with a report and a best guess at the faults behind the incident.

    Exits with 1 if two servers were leader in the same epoch. Otherwise it exits with 2 (inconclusive), because logs
    cannot prove that nothing went wrong.
    """
    from onethrone.harness.results import verdict_file
    from onethrone.plugins.incidents.analysis import summary_file
    from onethrone.plugins.incidents.importer.run import ImportOptions, import_logs
    from onethrone.plugins.incidents.report import terminal_text

    folder, verdict = import_logs(logs, ImportOptions(system, zone, year, since, until, name, results))
    incident = summary_file.read(folder.path)
    assert incident is not None
    if as_json:
        imported = next(iter(read(folder.history))).value["imported"]
        more = {"folder": str(folder.path), "imported": imported, "incident": msgspec.to_builtins(incident)}
        click.echo(json.dumps(json.loads(verdict_file.text(verdict)) | more))
    else:
        render = terminal_text.render if current().verbose else terminal_text.brief
        click.echo(render(folder.path, verdict, incident), nl=False)
    sys.exit(exit_codes.for_verdict(verdict.valid))
