"""`onethrone replay RUN`.

Exit codes: 0 everything came out the same, 1 something did not, 2 a server's journal is missing, 254 a journal was
changed.
"""

from __future__ import annotations

import json
import sys
from pathlib import Path

import click

from onethrone.harness import UsageError
from onethrone.harness.cli.options import JSON, VERBOSE, RunPath
from onethrone.harness.results.verdict_file import saved_guarantees
from onethrone.harness.util.process import exit_codes
from onethrone.harness.util.terminal.progress import current


@click.command()
@click.argument("run", type=RunPath())
@click.option("--server", metavar="HOST", help="Replay only this server. Default: all.")
@click.option(
    "--step",
    is_flag=True,
    help="Step through one server's inputs, and show the outputs and state changes that each one causes.",
)
@click.option("--until", metavar="TIME", help="Stop at this time or line, and print the server's full state.")
@click.option(
    "--bug", metavar="NAME|none", help="Replay with this planted bug, or without any. Default: the same as in the run."
)
@JSON
@VERBOSE
def replay(
    run: Path,
    server: str | None,
    step: bool,
    until: str | None,
    bug: str | None,
    as_json: bool,
) -> int:
    """Replay the recorded inputs of the built-in test server, and check that each server behaves as it did in the run.

    \b
    Examples:
      # Replay all servers of the last run
      onethrone replay results/latest
      # Step through the inputs of n3, up to 12.5 s
      onethrone replay results/latest --server n3 --until 12.5s --step
      # Find where a server without the planted bug would behave differently
      onethrone replay results/latest --bug none

    RUN is a run's folder. If a server's state changes or outputs differ from the recording, the first difference is
    shown.
    """
    from onethrone.harness.replay.run import parse_bug, replay_run
    from onethrone.harness.replay.stepper import Position, step_through

    planted_bug = parse_bug(bug)
    if step or until:
        if server is None:
            raise UsageError("--step and --until need a server", remedy="Choose one with --server.")
        if as_json:
            raise UsageError("--json cannot be combined with --step or --until")
        on_terminal = step and sys.stdin.isatty() and sys.stdout.isatty()
        same = step_through(
            run,
            server,
            until=Position(until) if until else None,
            verbose=step,
            bug=planted_bug,
            write=click.echo,
            ask=input if on_terminal else None,
        )
        return exit_codes.PASSED if same else exit_codes.FAILED

    result = replay_run(run, server, planted_bug, saved_guarantees(run))
    click.echo(json.dumps(result.to_json()) if as_json else result.text(verbose=current().verbose))
    if result.differences or result.verdict_same is False:
        return exit_codes.FAILED
    if result.damaged:
        return exit_codes.WRONG_INPUT
    return exit_codes.INCONCLUSIVE if result.missing else exit_codes.PASSED
