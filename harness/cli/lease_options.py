"""The options --store, --candidate and their companions, which several commands share.

They only write a system file, which lives as long as the command.  The command then sees `--system THAT_FILE`.
"""

from __future__ import annotations

import functools
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click

from onethrone.harness import UsageError
from onethrone.harness.cli.options import Duration
from onethrone.harness.common import files, toml
from onethrone.harness.systems import notation, registry
from onethrone.harness.systems.interface import Ensemble
from onethrone.harness.systems.lease import file, from_options, stores
from onethrone.harness.systems.lease.from_options import CandidateOptions

Command = Callable[..., int]

EXAMPLE = "--store kubernetes --candidate './my-operator'"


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
    if named:
        return named if options == CandidateOptions() else _with_overrides(named, options)
    require_both(options)
    ctx = click.get_current_context()
    document = from_options.document(options, Path.cwd())
    path = ctx.with_resource(files.temporary_folder()) / f"{document['name']}.toml"
    path.write_bytes(from_options.to_toml(document))
    sent = [*document.get("files", ()), *(entry.get("upload") for entry in document.get("programs", {}).values())]
    if (names := [_shown(Path(name)) for name in sent if name]) and not ctx.params.get("quiet"):
        click.echo(f"onethrone: the candidates get {', '.join(names)}; --upload adds more", err=True)
    if options.lease_s is None and not ctx.params.get("quiet"):
        lease_s = stores.create(document["store"], Ensemble({})).default_lease_s
        click.echo(f"onethrone: assuming a lease of {lease_s:g} s; state yours with --lease-time", err=True)
    return str(path)


def _shown(path: Path) -> str:
    """Its path on the hosts: relative to this directory, or else only its name."""
    path = path.absolute()
    return str(path.relative_to(Path.cwd())) if path.is_relative_to(Path.cwd()) else path.name


def require_both(options: CandidateOptions) -> None:
    """Raise UsageError unless there is a store and a candidate."""
    if not options.store and not options.candidate:
        remedy = f"Describe the whole election, as in {EXAMPLE}. To change a setting of a plan or a run, use --set."
        raise UsageError(f"{words(options)[0]} needs --store and --candidate", remedy=remedy)
    if not options.candidate:
        remedy = "Give the command of your program, as in --candidate './my-operator'. To test the store, use --system."
        raise UsageError("--store needs --candidate", remedy=remedy)
    if not options.store:
        remedy = f"Name where your program keeps its lease: --store {'|'.join(stores.names())}."
        raise UsageError("--candidate needs --store", remedy=remedy)


def words(options: CandidateOptions) -> list[str]:
    """The options as they are written on the command line.  Those that a file cannot override come first."""
    values = [
        ("--candidate", options.candidate),
        *(("--pypi", package) for package in options.pypi),
        *(("--upload", path) for path in options.uploads),
        ("--probe", options.probe),
        ("--store", options.store),
        ("--stores", options.stores),
        ("--lease-time", options.lease_s and f"{options.lease_s:g}s"),
    ]
    return [word for name, value in values if value for word in (name, str(value))]


def _with_overrides(system: str, options: CandidateOptions) -> str:
    """A file with the settings that --store, --stores and --lease-time stand for.  Raises UsageError."""
    path, first = notation.file_in(system), words(options)[0]
    if first in ("--candidate", "--pypi", "--upload", "--probe") or not (path and registry.is_lease(path)):
        remedy = f"Give either a system, or options such as {EXAMPLE}."
        raise UsageError(f"{first} does not go with the system {system}", remedy=remedy)
    document = toml.read(Path(path), noun="system file")
    lease = document["lease"] if isinstance(document.get("lease"), dict) else {}
    store = notation.with_files(options.store, lambda name: str(Path(name).absolute()))
    for option, value, key, written, example in (
        ("--store", store, "store", document["store"], "store"),
        ("--stores", options.stores, "stores", document.get("stores"), "stores"),
        ("--lease-time", options.lease_s, "[lease] duration_s", lease.get("duration_s"), "lease_s"),
    ):
        if value and not (setting := file.setting_in(written)):
            remedy = f'Change it there. Or write "{{{example}}}" as its value, and add {example} to [settings].'
            raise UsageError(f"{path} does not take its {key} from a setting", where=option, remedy=remedy)
        if value and "=" in str(value):
            raise UsageError("a store with settings cannot replace that of a file", where=option, remedy="Use --set.")
        system += f"/{setting}={value}" if value else ""
    return system
