"""The entry point of child processes: `python -m onethrone.harness.cli.worker PARENT TASK ...`.

    run FOLDER RESULTS HOW    a run on hosts (`harness.runs.series.process`)
    check-run CAMPAIGN ID HOW a campaign's run that was killed or hung: check what it recorded
    notify CAMPAIGN EVENT     the webhook
    report CAMPAIGN WHEN      the report, "interim" or "final"
    module NAME ...           a plug-in's own task: calls `main` of that module with the other arguments
    command ...               `onethrone ...`

A child ends when its parent does: the kernel sends it SIGTERM then, which a run on hosts takes as Ctrl-C.
Each kind of work imports its own modules, so that a child starts quickly.
"""

from __future__ import annotations

import ctypes
import importlib
import os
import signal
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from onethrone.harness.cli import collect_garbage_rarely

if TYPE_CHECKING:
    from onethrone.checker.verdict import Verdict

_PR_SET_PDEATHSIG = 1


def main(argv: list[str]) -> int:
    """Runs a child's task, and returns its exit code. `argv` has the parent's PID, the task, and its arguments."""
    parent, task, *arguments = argv
    _exit_with_parent(int(parent))
    sys.dont_write_bytecode = False  # container images often set it, and each child would compile for a second or more
    collect_garbage_rarely()
    if task == "command":
        from onethrone.harness.cli.commands import main as onethrone

        onethrone(arguments)
    if task == "run":
        from onethrone.harness.runs.series import process
        from onethrone.harness.util.terminal.printing import escaped_streams

        os.dup2(2, 1)  # custom guarantees and clients may print, and so may their subprocesses
        with escaped_streams():
            return process.main(Path(arguments[0]), Path(arguments[1]), arguments[2], _save_outcome)
    if task == "module":
        return int(importlib.import_module(arguments[0]).main(arguments[1:]))
    campaign = Path(arguments[0])
    if arguments[1:] == ["interim"]:
        os.nice(10)  # nobody waits for it, and it must not take CPU time from the servers of concurrent runs
    if task == "check-run":
        from onethrone.harness.campaign.jobs.host_run import check_run

        check_run(campaign, campaign / "runs" / arguments[1], arguments[2], " ".join(arguments[3:]))
    elif task == "notify":
        from onethrone.harness.campaign.outputs.webhook import send

        return send(campaign, arguments[1])
    elif task == "report":
        from onethrone.harness.campaign.outputs.report import write

        write(campaign)
    return 0


def _save_outcome(folder: Path, code: int, verdict: Verdict | None) -> None:
    """Saves a finished run's outcome for its campaign. The import is local, so that other runs do not pay for it."""
    from onethrone.harness.campaign.jobs.host_run import check_own_run

    check_own_run(folder, code, verdict)


def _exit_with_parent(parent: int) -> None:
    """Asks the kernel to send SIGTERM when the parent process dies. Exits at once if the parent is already gone."""
    signal.signal(signal.SIGTERM, signal.SIG_DFL)  # the parent stops us with it, even if it ignores it itself
    if sys.platform == "linux":
        ctypes.CDLL(None, use_errno=True).prctl(_PR_SET_PDEATHSIG, signal.SIGTERM)
    if os.getppid() != parent:  # the parent died before prctl took effect
        from onethrone.harness.util.process import exit_codes

        sys.exit(exit_codes.HARNESS_FAILED)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
