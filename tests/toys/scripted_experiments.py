"""Stands in for a plug-in's experiments. Each process takes the next step from `script.json` in its folder.

A step has the lines to `log` at once and `at_sigterm`. The process then exits with `code`, or waits for SIGTERM.
"""

from __future__ import annotations

import json
import signal
import sys
from pathlib import Path


def main(arguments: list[str]) -> int:
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
    folder = Path(arguments[0])
    step, *later = json.loads((folder / "script.json").read_text())
    (folder / "script.json").write_text(json.dumps(later or [step]))
    with (folder / "experiments.jsonl").open("a", buffering=1) as log:
        log.write("".join(step.get("log", [])))
        if "code" in step:
            print("out of namespaces", file=sys.stderr)
            return int(step["code"])
        signal.sigwait([signal.SIGTERM])
        log.writelines(step.get("at_sigterm", []))
    return 0
