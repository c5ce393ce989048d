"""Tab completion in bash, zsh and fish, for commands, options, and values that are cheap to look up.

A shell asks for completions by running `onethrone` with `_ONETHRONE_COMPLETE` set, and click completes commands and
options. `COMPLETERS` completes values by the name of the parameter, so any command with a parameter called `run` or
`bug` gets completion for free. Answers must be instant, so nothing here imports paramiko or networkx, or reads a
history.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from pathlib import Path

import click
from click.shell_completion import CompletionItem, get_completion_class

from onethrone.harness import UsageError
from onethrone.harness.util.filesystem import user_dirs

VARIABLE = "_ONETHRONE_COMPLETE"
"""Set by a shell that asks for completions."""

RUNS_MAX = 40
FOLDERS_MAX = 2000
"""Maximum number of folders to scan: results on a slow disk must not hold up a shell."""

Completer = Callable[[click.Context, click.Parameter, str], list[CompletionItem]]


@click.command()
@click.argument("shell", type=click.Choice(["bash", "fish", "zsh"]))
@click.option(
    "--install", is_flag=True, help="Install the script in the shell's completion folder, and print its path."
)
@click.pass_context
def completion(ctx: click.Context, shell: str, install: bool) -> None:
    """Print the tab completion script for your shell.

    \b
    Examples:
      # Enable completion in bash (also works in ~/.bashrc)
      source <(onethrone completion bash)
      # Enable it in zsh (in ~/.zshrc, put this after compinit)
      source <(onethrone completion zsh)
      # Enable it in fish
      onethrone completion fish | source
      # Install it permanently (bash needs the bash-completion package)
      onethrone completion bash --install
    """
    completer_class = get_completion_class(shell)
    assert completer_class is not None
    # click's script for fish splits at every comma; ours in `--faults kill,pause` belong to the value.
    text = (
        completer_class(ctx.find_root().command, {}, "onethrone", VARIABLE)
        .source()
        .replace('split ","', 'split --max 1 ","')
    )
    if not install:
        click.echo(text)
        return
    path = user_dirs.completions(shell)
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text + "\n", encoding="utf-8")
    except OSError as error:
        raise UsageError(f"cannot write the file: {error.strerror}", where=str(path)) from None
    click.echo(path)
    if shell == "zsh":
        click.echo("To load it, add this line to ~/.zshrc:  fpath=(~/.zfunc $fpath); autoload -Uz compinit; compinit")


# ---- values ----------------------------------------------------------------------------------------------------------


def bugs(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[CompletionItem]:
    """Completes the names of planted bugs, and the extra words in the option's metavar, such as `all` in `NAME|all`."""
    from onethrone.node.bugs import names

    others = (param.metavar or "").split("|")[1:]
    return [CompletionItem(name) for name in [*names(), *others] if name.startswith(incomplete)]


def fault_types(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[CompletionItem]:
    """Completes the last fault type in a comma-separated list, without offering those that are already listed."""
    from onethrone.nemesis.faults import FAULT_TYPES

    done, comma, last = incomplete.rpartition(",")
    taken = done.split(",")
    return [
        CompletionItem(f"{done}{comma}{fault_type}")
        for fault_type in FAULT_TYPES
        if fault_type.startswith(last) and fault_type not in taken
    ]


def runs(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[CompletionItem]:
    """Completes run folders, newest first. If none matches, falls back to the shell's own file completion."""
    results = Path(ctx.params.get("results") or "results")
    matches = [text for text in map(str, _run_folders(results)) if text.startswith(incomplete)]
    if not matches:
        return [CompletionItem(incomplete, type="file")]
    return [CompletionItem(text) for text in matches[:RUNS_MAX]]


def _run_folders(results: Path) -> Iterator[Path]:
    """Yields the `latest` links in `results`, and then its run folders, newest first. Skips campaigns."""
    stamps: list[tuple[str, Path]] = []
    try:
        if (results / "latest").exists() and not _is_campaign(results / "latest"):
            yield results / "latest"
        for name in sorted(os.scandir(results), key=lambda entry: entry.name):
            if name.is_dir(follow_symlinks=False):
                latest = results / name.name / "latest"
                if latest.exists() and not _is_campaign(latest):
                    yield latest
                stamps += [(entry.name, Path(entry.path)) for entry in os.scandir(name) if not entry.is_symlink()]
            if len(stamps) > FOLDERS_MAX:
                break
    except OSError:
        return
    yield from (path for _, path in sorted(stamps, reverse=True) if path.is_dir() and not _is_campaign(path))


def _is_campaign(folder: Path) -> bool:
    """Returns True if the folder belongs to a campaign."""
    return (folder / "campaign.jsonl").exists()


COMPLETERS: dict[str, Completer] = {
    "bug": bugs,
    "faults": fault_types,
    "path": runs,
    "run": runs,
    "schedule": runs,
}


class _CompletedType(click.ParamType[object]):
    """A click type that only completes values. It replaces a parameter's real type during tab completion."""

    name = "known"

    def __init__(self, completer: Completer) -> None:
        self._completer = completer

    def shell_complete(self, ctx: click.Context, param: click.Parameter, incomplete: str) -> list[CompletionItem]:
        return self._completer(ctx, param, incomplete)


def add_completers(command: click.Command) -> None:
    """Enables value completion for the parameters of a command and its subcommands, by replacing their types."""
    for param in command.params:
        # An argument with a metavar of its own ([PLAN.toml|FOLDER]) is not a run.
        if param.name in COMPLETERS and not (isinstance(param, click.Argument) and param.metavar):
            param.type = _CompletedType(COMPLETERS[param.name])
    if isinstance(command, click.Group):
        for subcommand in command.commands.values():
            add_completers(subcommand)
