"""The command line. No other package of the core uses click.

Each command has a module of its name, such as `run`. These are the other modules:

    commands, extensible   `onethrone` itself, with the plug-ins' commands
    options, ci_options    the options that commands share
    headings, completion   the layout of --help, and tab completion
    worker                 the entry point of child processes
"""

from __future__ import annotations

import atexit
import faulthandler
import gc
import signal
import sys

# Python would otherwise take every module apart as it exits, which costs a command or a worker up to 0.2 s.
atexit.register(gc.freeze)

GC_THRESHOLD = 50_000
"""New objects between two garbage collections. With Python's default, collecting takes a fifth of a run's imports."""


def collect_garbage_rarely() -> None:
    """Raises the garbage collector's threshold for the whole process, to save CPU time. Call it before big imports."""
    gc.set_threshold(GC_THRESHOLD)


def main(arguments: list[str] | None = None) -> None:
    """Runs the command line, and exits with its exit code.

    While modules are being imported there is nothing to clean up, so Ctrl-C ends the process at once, without a
    traceback. If the interpreter itself crashes, it prints the stack of each thread.
    """
    if sys.__stderr__ is not None and not faulthandler.is_enabled():
        faulthandler.enable(sys.__stderr__)
    collect_garbage_rarely()
    ours = signal.getsignal(signal.SIGINT) is signal.default_int_handler
    if ours:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
    from onethrone.harness.cli import commands

    if ours:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    commands.main(arguments)
