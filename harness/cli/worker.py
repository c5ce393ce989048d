"""What a child of the controller does: `python -m onethrone.harness.cli.worker PARENT WHAT ...`.

    simulate CAMPAIGN ID      the runs of a batch, each written down when it is done
    keep FOLDER               one of them again, into a folder
    judge CAMPAIGN ID HOW     a run on hosts: what is there of it is judged, and made small if it passed
    notify CAMPAIGN EVENT     the webhook
    report CAMPAIGN           the morning report
    command ...               `onethrone ...`

A child ends when its parent does: the kernel sends it SIGTERM then, which a run on hosts takes as Ctrl-C.
Each kind of work imports its own modules, since a batch has to choose the compiled ones first.
"""

from __future__ import annotations

import ctypes
import os
import signal
import sys
from pathlib import Path

from onethrone.harness.simulator import compiled

_PR_SET_PDEATHSIG = 1


def main(words: list[str]) -> int:
    parent, what, *rest = words
    _end_with(int(parent))
    if what == "command":
        from onethrone.harness.cli.commands import main as onethrone

        onethrone(rest)
    os.nice(10)  # beside runs on hosts, whose servers keep time
    campaign = Path(rest[0])
    if what == "simulate":
        compiled.use()
        from onethrone.harness.campaign.batch import simulate

        compiled.collect_seldom()
        simulate(campaign, campaign / "runs" / rest[1])
    elif what == "keep":
        from onethrone.harness.campaign.batch import save_run

        save_run(Path(rest[0]))
    elif what == "judge":
        from onethrone.harness.campaign.host_run import judge

        judge(campaign, campaign / "runs" / rest[1], rest[2], " ".join(rest[3:]))
    elif what == "notify":
        from onethrone.harness.campaign.webhook import send

        return send(campaign, rest[1])
    elif what == "report":
        from onethrone.harness.campaign.report import write

        write(campaign)
    return 0


def _end_with(parent: int) -> None:
    if sys.platform == "linux":
        ctypes.CDLL(None, use_errno=True).prctl(_PR_SET_PDEATHSIG, signal.SIGTERM)
    if os.getppid() != parent:  # it was gone before the kernel knew
        from onethrone.harness.common import exit_codes

        sys.exit(exit_codes.HARNESS_FAILED)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
