"""`onethrone compile`, and the hint that long simulations give without it."""

from __future__ import annotations

import contextlib
import signal
import time
from pathlib import Path

import click

from onethrone.harness import HarnessError, UsageError
from onethrone.harness.cli.options import dask_workers
from onethrone.harness.common import exit_codes, progress, signals
from onethrone.harness.simulator import compiled

LONG_RUNS, LONG_S = 200, 10.0
"""A simulation of this many runs, or with this time limit, is long enough for the hint."""
COMPILE_S = 120.0
"""The usual seconds of a build."""


@click.command("compile")
@click.option("--scheduler", metavar="tcp://HOST:PORT", help="Compile on the workers of this Dask cluster instead.")
def compile_command(scheduler: str | None) -> int:
    """Compile the simulator and the checkers to C, so that they run several times as fast.

    This takes about two minutes, and needs a C compiler, Python's headers, mypy and setuptools. The build goes into
    your cache folder. Compile again after you upgrade or edit Onethrone; until then, it runs uncompiled.

    \b
      onethrone compile
      onethrone compile --scheduler tcp://10.0.0.1:8786
    """
    started_at = time.monotonic()
    with signals.handled((signal.SIGTERM, signal.SIGHUP), signals.interrupt):
        if scheduler:
            for worker, folder in _build_on_workers(scheduler).items():
                click.echo(f"{worker}: compiled: {folder}")
        elif compiled.is_built():
            click.echo(f"already compiled: {compiled.build()}")
        else:
            with progress.working("compiling", usually_s=COMPILE_S):
                folder = compiled.build(on_start=_announce)
            click.echo(f"compiled in {time.monotonic() - started_at:.0f} s: {folder}")
    return exit_codes.VALID


def _announce() -> None:
    click.echo("onethrone: compiling; this takes about two minutes", err=True)


def _build_on_workers(scheduler: str) -> dict[str, Path]:
    """The folder of the build, by worker.  Workers that share a cache share one build."""
    from onethrone.harness.simulator.sweep import connect

    dask_workers(scheduler, quiet=False)
    _announce()
    with contextlib.closing(connect(scheduler)) as client, progress.working("compiling", usually_s=COMPILE_S):
        futures = {worker: client.submit(compiled.build, workers=[worker], pure=False) for worker in client.nthreads()}
        folders = {}
        for worker, future in futures.items():
            try:
                folders[worker] = future.result()
            except UsageError as error:
                raise UsageError(str(error), where=worker) from None
            except Exception as error:
                raise HarnessError(f"{worker}: {error}") from error
        return folders


def suggest_compiling(scheduler: str = "") -> None:
    """Print a hint if a long simulation is about to run uncompiled, here or on the workers of a Dask cluster."""
    if not scheduler:
        if compiled.is_missing():
            click.echo("onethrone: the simulator is not compiled; `onethrone compile` makes it faster", err=True)
        return
    from onethrone.harness.simulator.sweep import connect

    with contextlib.suppress(Exception), contextlib.closing(connect(scheduler)) as client:  # the sweep reports these
        missing = client.run(compiled.is_missing)
        if any(missing.values()):
            click.echo(
                f"onethrone: the simulator is not compiled on {sum(missing.values())} of {len(missing)} workers;"
                f" `onethrone compile --scheduler {scheduler}` makes it faster",
                err=True,
            )
