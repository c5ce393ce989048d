"""The command line: one file a command.  click lives here alone."""

from __future__ import annotations

import atexit
import faulthandler
import gc
import signal
import sys

# Python would otherwise take every module apart as it exits, which costs a command or a worker up to 0.2 s.
atexit.register(gc.freeze)


def main(arguments: list[str] | None = None) -> None:
    """Run the command line and exit with its code.

    Until its modules are loaded there is nothing to clean up, and Ctrl-C ends the process at once, without a traceback
    of an import.  If the interpreter itself crashes, it says where each thread was.
    """
    if sys.__stderr__ is not None and not faulthandler.is_enabled():
        faulthandler.enable(sys.__stderr__)
    ours = signal.getsignal(signal.SIGINT) is signal.default_int_handler
    if ours:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
    from onethrone.harness.cli import commands

    if ours:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    commands.main(arguments)
