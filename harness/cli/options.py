"""Options, and types of values, that several commands share."""

from __future__ import annotations

import math
import os
import threading
from pathlib import Path
from typing import Any

import click

from onethrone.harness import UsageError
from onethrone.harness.common import files
from onethrone.harness.common.durations import duration_s
from onethrone.harness.hosts.ssh import SSH_TRANSPORTS
from onethrone.harness.results.folder import refuse_campaign

LONGEST_S = 1e9
"""The longest time that a history can hold, about: 30 years."""
NOTICE_AFTER_S = 2.0
"""Seconds without an answer from a Dask scheduler before the user is told what we wait for."""

SSH = click.option(
    "--ssh",
    type=click.Choice(SSH_TRANSPORTS),
    default=None,
    help="Connect with paramiko, or with the system's `ssh`, which obeys every line of its config. Default: paramiko.",
)

SSH_CONFIG = click.option(
    "-F",
    "--ssh-config",
    type=click.Path(resolve_path=True, path_type=Path),
    help="The OpenSSH config for the hosts. Default: your own.",
)

RESULTS = click.option(
    "--results", type=click.Path(path_type=Path), default=Path("results"), help="The folder that holds all runs."
)

JSON = click.option("--json", "as_json", is_flag=True, help="Print the result as one JSON object on standard output.")

OWN_HOSTS = click.option(
    "--yes-i-own-these-hosts",
    "own_hosts",
    is_flag=True,
    help="Allow faults on hosts that Onethrone did not create. You confirm that you have the owner's permission.",
)

PROMISE = click.option(
    "--promise",
    "promises",
    metavar="FILE.py:NAME",
    multiple=True,
    help="Also judge this custom promise: FILE.py:NAME, MODULE:NAME, or an installed one. May be given several times.",
)
TRUST = click.option(
    "--trust",
    "trusted",
    is_flag=True,
    allow_from_autoenv=False,
    help="Use the code, commands and SSH configuration of a run that you did not make here. Without this option they "
    "are listed, and not run.",
)


REPEAT = click.option(
    "--repeat",
    type=click.Choice(["conditions", "times"]),
    help="How to repeat a run's held faults: until the cluster has converged again, or for the times that they "
    "took in that run. Default: conditions.",
)
MAX_DOWN = click.option(
    "--max-down",
    metavar="N",
    type=click.IntRange(1, 99),
    help="Start no fault that would leave more than N servers down. A server is down until it has rejoined. If the "
    "plan has a limit too, the lower one applies. Default: no limit.",
)

NEVER = click.option(
    "--never",
    metavar="HOST",
    multiple=True,
    help="Keep faults off this host, as well as those that the plan names. May be given several times.",
)


class Seconds(click.FloatRange):
    """A finite number of seconds: `nan` is within any range that `click.FloatRange` knows."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        seconds = super().convert(value, param, ctx)
        if not math.isfinite(seconds) or seconds > LONGEST_S:
            self.fail(f"{value} is not a number of seconds", param, ctx)
        return seconds


class RunPath(click.Path):
    """The path of a run, or a schedule of one.  A packed run is unpacked beside its file, and the folder is taken.

    A campaign's folder is refused, unless the command takes those too (`or_campaign`).  So are imported logs, if
    the command repeats a run's faults (`needs_faults`).
    """

    def __init__(self, *, or_campaign: bool = False, needs_faults: bool = False) -> None:
        super().__init__(path_type=Path)
        self._or_campaign = or_campaign
        self._needs_faults = needs_faults

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        path = Path(os.fsdecode(super().convert(value, param, ctx)))
        if not (self._or_campaign or (ctx and ctx.resilient_parsing)):
            refuse_campaign(path)
        if ctx and ctx.resilient_parsing:
            return path
        if path.suffix == files.PACK_SUFFIX and path.is_file():
            path = _unpacked(path)
        if self._needs_faults and os.path.isdir(path):
            from onethrone.harness.results.run_op import refuse_imported

            refuse_imported(path)
        return path


def _unpacked(pack: Path) -> Path:
    from onethrone.harness.results import packed_run

    existed = packed_run.folder_of(pack).exists()
    folder = packed_run.unpack(pack)
    if not existed:
        click.echo(f"onethrone: unpacked into {folder}", err=True)
    return folder


def complete_system(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """The names of systems, also behind a host."""
    from onethrone.harness.systems import registry

    last = max(incomplete.rfind(","), incomplete.rfind("=")) + 1
    return [incomplete[:last] + name for name in registry.names() if name.startswith(incomplete[last:])]


def dask_workers(scheduler: str, quiet: bool) -> int:
    """How many tasks the cluster of `--scheduler` runs at once.  Raises UsageError."""
    from onethrone.harness.simulator.sweep import CONNECT_S, DaskClusterGone, workers_of

    waiting = f"onethrone: waiting up to {CONNECT_S} s for the scheduler at {scheduler}"
    notice = threading.Timer(NOTICE_AFTER_S, click.echo, [waiting], {"err": True})
    if not quiet:
        notice.start()
    try:
        return workers_of(scheduler)
    except ImportError:
        remedy = "Install it beside Onethrone: `pipx inject onethrone distributed`, or `pip install distributed`."
        raise UsageError("--scheduler needs Dask", remedy=remedy) from None
    except DaskClusterGone as error:
        remedy = "Start `dask scheduler` and at least one `dask worker tcp://HOST:PORT`, and give that address."
        raise UsageError(f"--scheduler {scheduler}: {error}", remedy=remedy) from None
    finally:
        notice.cancel()


class Duration(click.ParamType):  # type: ignore[type-arg]  # generic in new versions of click only
    """Seconds, from `90`, `90s`, `10m`, `8h` or `1d`, as in plans.  `least_s` and `most_s` are inclusive."""

    name = "duration"

    def __init__(self, least_s: float = 0.0, most_s: float = 30 * 86_400.0) -> None:
        self._least_s = least_s
        self._most_s = most_s

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> float:
        if isinstance(value, float):
            return value
        option = max(param.opts, key=len) if param is not None else "a length of time"
        seconds = duration_s(str(value), option)
        if not self._least_s <= seconds <= self._most_s:
            self.fail(f"from {self._least_s:g} s to {self._most_s:g} s, not {value}", param, ctx)
        return seconds
