"""Accepts the command-line options of release 0.5, as listed in `onethrone._old_names`.

The arguments are rewritten before click parses them, so old names appear neither in `--help` nor in completions:

    $ onethrone run --kinds kill,cut-clients
    onethrone: --kinds is deprecated; use --faults
    onethrone: cut-clients is deprecated; use isolate-clients
"""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping, Sequence

import click

from onethrone import _old_files, _old_names


def upgrade(command: click.Command, arguments: Sequence[str], *, quiet: bool = False) -> list[str]:
    """Returns the arguments of a command with the current names. Prints a notice for each old name, unless `quiet`."""
    notices: list[str] = []
    current = _current_arguments(command, arguments, notices.append)
    _accept_old_variables(command, notices.append)
    if not quiet:
        for notice in dict.fromkeys(notices):
            click.echo(f"onethrone: {notice}", err=True)
    return current


def _current_arguments(command: click.Command, arguments: Sequence[str], notify: Callable[[str], None]) -> list[str]:
    """Returns the arguments with deprecated option names and values replaced. Calls `notify` for each replacement."""
    options = {name: param for param in command.params if isinstance(param, click.Option) for name in param.opts}
    current: list[str] = []
    pending = list(arguments)
    while pending and pending[0] != "--":
        argument = pending.pop(0)
        if isinstance(command, click.Group) and argument in command.commands:
            return [*current, argument, *_current_arguments(command.commands[argument], pending, notify)]
        name, equals, value = argument.partition("=")
        if name not in options and _old_names.OPTIONS.get(name) in options:
            notify(f"{name} is deprecated; use {_old_names.OPTIONS[name]}")
            name = _old_names.OPTIONS[name]
        names = _old_names.PLACES["options"].get(name, {})
        if name not in options:
            current.append(_current_value(argument, _old_names.PLACES["arguments"].get(str(command.name), {}), notify))
        elif equals:
            current.append(f"{name}={_current_value(value, names, notify)}")
        elif pending and not options[name].is_flag:
            current += [name, _current_value(pending.pop(0), names, notify)]
        else:
            current.append(name)
    return [*current, *pending]


def _current_value(value: str, names: Mapping[str, str], notify: Callable[[str], None]) -> str:
    """Returns an argument with its old names replaced according to `names`. Calls `notify` for each replacement."""
    for rename in _old_files.renames_in(value, names):
        notify(f"{rename.old[0]} is deprecated; use {rename.new[0]}")
    return _old_files.with_new_names(value, names)


def _accept_old_variables(command: click.Command, notify: Callable[[str], None]) -> None:
    """Lets an old environment variable, such as ONETHRONE_RUN_KINDS, set the option that replaced its own."""
    prefix = f"ONETHRONE_{command.name}_".upper()
    for old, new in _old_names.OPTIONS.items():
        stem = prefix + old.removeprefix("--").replace("-", "_").upper()
        for variable in (stem, f"{stem}S"):  # the variable of an option that can be repeated is in the plural
            for param in command.params:
                if new in param.opts and os.environ.get(variable):
                    notify(f"{variable} is deprecated; use {prefix}{str(param.name).upper()}")
                    param.envvar = variable
