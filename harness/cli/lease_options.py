"""The options --store, --candidate and their companions, which several commands share.

They only write a system file, which lives as long as the command.  The command then sees `--system THAT_FILE`.
"""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Callable
from typing import Any

import click

from onethrone.harness import UsageError
from onethrone.harness.cli.options import Duration
from onethrone.harness.plan import candidate_options
from onethrone.harness.systems.lease import stores
from onethrone.harness.systems.lease.from_options import CandidateOptions

Command = Callable[..., int]


def _complete_store(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    return [name for name in stores.names() if name.startswith(incomplete)]


_OPTIONS = (
    click.option(
        "--store",
        metavar="STORE",
        help="Test your own program's election through a lease in this store. `onethrone list stores` lists them.",
        shell_complete=_complete_store,
    ),
    click.option(
        "--candidate",
        metavar="COMMAND",
        help="The program that competes for the lease, and prints ACT while it leads. The files that the command names "
        "are sent to the hosts.",
    ),
    click.option(
        "--lease-time",
        metavar="15s",
        type=Duration(0.1, 3600),
        help="How long the candidate's lease lasts; it gets this as ONETHRONE_LEASE_S. Default: the store's usual.",
    ),
    click.option("--stores", metavar="N", type=click.IntRange(1, 9), help="Run the store on N hosts. Default: 1."),
    click.option(
        "--pypi",
        metavar="NAME[==VERSION]",
        multiple=True,
        help="Give the candidate this Python package. May be given several times; `bisect` searches the first.",
    ),
    click.option(
        "--upload",
        metavar="PATH",
        multiple=True,
        help="Also send this file or folder to the candidate's working directory. May be given several times.",
    ),
    click.option(
        "--probe",
        metavar="COMMAND",
        help="For a candidate that cannot print ACT: a command that exits with 0 on a host that acts.",
    ),
)


def given(command: Command) -> Command:
    """Add the options to a command, which gets them as the argument `candidates`."""

    @functools.wraps(command)
    def with_options(*arguments: Any, **values: Any) -> int:
        store, candidate, probe = (_text(name, values.pop(name)) for name in ("store", "candidate", "probe"))
        lease_s, count, pypi, uploads = (values.pop(name) for name in ("lease_time", "stores", "pypi", "upload"))
        if "" in (*pypi, *uploads):
            raise UsageError("it is empty", where="--pypi" if "" in pypi else "--upload")
        options = CandidateOptions(store, candidate, lease_s, count, pypi, uploads, probe)
        return command(*arguments, candidates=options, **values)

    for option in reversed(_OPTIONS):
        option(with_options)
    return with_options


def _text(name: str, value: str | None) -> str:
    if value is not None and not value.strip():  # an unset variable of a shell
        raise UsageError("it is empty", where=f"--{name}")
    return value or ""


def as_system(parameter: str = "system") -> Callable[[Command], Command]:
    """Add the options to a command, which sees only their effect on its argument `parameter`: a text, or a tuple."""

    def decorate(command: Command) -> Command:
        @functools.wraps(command)
        def with_system(*arguments: Any, candidates: CandidateOptions, **values: Any) -> int:
            if candidates != CandidateOptions():
                ctx, value = click.get_current_context(), values[parameter]
                is_default = ctx.get_parameter_source(parameter) is click.core.ParameterSource.DEFAULT
                named = "" if is_default else ",".join(value) if isinstance(value, tuple) else value
                system = system_for(candidates, named)
                values[parameter] = (system,) if isinstance(value, tuple) else system
                ctx.set_parameter_source(parameter, click.core.ParameterSource.COMMANDLINE)
            return command(*arguments, **values)

        return given(with_system)

    return decorate


def system_for(options: CandidateOptions, named: str) -> str:
    """The system that the options stand for, as `--system` takes it.  `named` is the user's own.  Raises UsageError."""
    ctx = click.get_current_context()
    system, notices = candidate_options.system_for(options, named, ctx.with_resource(contextlib.ExitStack()))
    for notice in () if ctx.params.get("quiet") else notices:
        click.echo(f"onethrone: {notice}", err=True)
    return system
