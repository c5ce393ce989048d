"""`onethrone serve`."""

from __future__ import annotations

import errno
import signal
from pathlib import Path

import click

from onethrone.harness import UsageError
from onethrone.harness.cli.options import RESULTS
from onethrone.harness.common import signals


@click.command()
@click.argument("folder", required=False, type=click.Path(path_type=Path))
@RESULTS
@click.option(
    "--host", metavar="ADDRESS", default="127.0.0.1", help="The address to listen on. 0.0.0.0: all interfaces."
)
@click.option("--port", type=click.IntRange(0, 65535), default=8470, help="The port to listen on. 0: any free port.")
def serve(folder: Path | None, results: Path, host: str, port: int) -> None:
    """Show runs and campaigns in a browser, including those in progress.

    FOLDER holds runs, or is one campaign; it replaces --results.  The server is read-only, and local
    by default.  With --host, anybody who can reach that address can read every result.  Ctrl-C stops it.

    \b
      onethrone serve
      onethrone serve nightly --port 8080
    """
    from onethrone.harness.serve.server import ResultsServer

    results, where = (folder, str(folder)) if folder else (results, f"--results {results}")
    if results.is_file():
        raise UsageError("it is a file, not a folder", where=where, remedy="Give the folder where runs are kept.")
    if not results.is_dir():
        raise UsageError(f"{where}: there is no such folder", remedy="`onethrone run` makes one.")
    try:
        server = ResultsServer(results, host, port)
    except OSError as error:
        if error.errno == errno.EADDRINUSE:
            raise UsageError(
                f"--port {port}: something else listens at {host}:{port}",
                remedy="Choose another port, or --port 0 for any that is free.",
            ) from None
        raise UsageError(f"--host {host} --port {port}: cannot listen there: {error.strerror}") from None
    except UnicodeError:  # no name of DNS: a label of it is empty, or longer than 63 characters
        raise UsageError("it is not the name of a host", where=f"--host {host}", remedy="Give an address.") from None
    try:
        with signals.handled((signal.SIGTERM, signal.SIGHUP), signals.interrupt):
            is_campaign = all((results / name).is_file() for name in ("campaign.jsonl", "report.html"))
            page = "r/report.html" if is_campaign else ""
            click.echo(f"{server.site.tree.root} is at {server.url}{page}", err=True)
            server.run()
    except KeyboardInterrupt:
        click.echo("", err=True)
    finally:
        server.close()
