"""`onethrone import LOG...`: a run's folder from the logs of an incident.

Exit codes: 1 if two leaders shared an epoch, else 2, since logs cannot prove a run valid; 254 for wrong input.
"""

from __future__ import annotations

import json
import sys
from pathlib import Path

import click
import msgspec

from onethrone.checker.history import read
from onethrone.harness.cli.options import JSON, RESULTS, VERBOSE
from onethrone.harness.common import exit_codes
from onethrone.harness.common.progress import current


@click.command("import")
@click.argument("logs", nargs=-1, required=True, metavar="LOG...", type=click.Path(readable=False, allow_dash=True))
@click.option("--system", metavar="NAME|FILE", help="Read the logs as this system's. Default: recognize it.")
@click.option(
    "--zone", metavar="ZONE", help="The zone of times that state none, as Asia/Tokyo or +09:00. Default: UTC."
)
@click.option("--year", type=int, help="The year in which the logs begin, if they state none. Default: the latest.")
@click.option("--since", metavar="TIME", help='Leave out everything before this time, such as "2031-03-04 10:20".')
@click.option("--until", metavar="TIME", help="Leave out everything after this time.")
@click.option("--name", default="incident", help="The name of the run's folder.")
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
    """Read the logs of an incident, and report who led when, each gap, and its cause.

    A LOG is a file, which may be compressed; a folder; or - for standard input. Write NAME=LOG to name its server.

    The result is a run's folder, with a report and a guessed schedule of faults. `onethrone run --schedule` on that
    folder tries to repeat the incident.

    Exits with 1 if two leaders shared an epoch, and otherwise with 2: logs cannot prove that all was well.
    """
    from onethrone.harness.importer.run import ImportOptions, import_logs
    from onethrone.harness.report.changes import incident_file
    from onethrone.harness.report.incident import incident_text
    from onethrone.harness.results import verdict_file

    folder, verdict = import_logs(logs, ImportOptions(system, zone, year, since, until, name, results))
    incident = incident_file.read(folder.path)
    assert incident is not None
    if as_json:
        imported = next(iter(read(folder.history))).value["imported"]
        more = {"folder": str(folder.path), "imported": imported, "incident": msgspec.to_builtins(incident)}
        click.echo(json.dumps(json.loads(verdict_file.text(verdict)) | more))
    else:
        render = incident_text.render if current().verbose else incident_text.brief
        click.echo(render(folder.path, verdict, incident), nl=False)
    sys.exit(exit_codes.of(verdict.valid))
