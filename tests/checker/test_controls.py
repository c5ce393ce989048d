"""Recordings of correct systems, which no change to the checker may fail.

    idle     default faults, on two idle cores
    loaded   default faults, on one core that is shared with another lab, 3 busy loops, and 80 more for half of the time
    packed   five JVMs with short timeouts are killed and restarted on one core

The lock is examples/leases/kazoo-corrected.toml. Patroni's warning is for writes that asynchronous replication lost.
"""

from __future__ import annotations

import lzma
import re
from pathlib import Path

import pytest

from onethrone.checker.verdict import Verdict, check
from tests.support.cases import marking

CONTROLS = Path(__file__).with_name("controls")
OUTCOMES = {
    "etcd-idle": "passed",
    "zookeeper-idle": "passed",
    "patroni-idle": "warnings",
    "lock-idle": "passed",
    "etcd-loaded": "inconclusive",
    "zookeeper-loaded": "passed",
    "patroni-loaded": "warnings",
    "lock-loaded": "passed",
    "zookeeper-packed": "passed",
}
"""The outcomes with release 0.6. On a busy machine, a run may also be inconclusive."""


def recording(name: str) -> str:
    return lzma.decompress((CONTROLS / f"{name}.jsonl.xz").read_bytes()).decode()


def checked(history: str, folder: Path) -> Verdict:
    (folder / "history.jsonl").write_text(history)
    return check(folder / "history.jsonl")


@pytest.mark.slow
@pytest.mark.parametrize("name", marking(OUTCOMES, pytest.mark.needs_plugins, "patroni", "lock"))
def test_a_correct_system_never_fails_and_passes_on_an_idle_machine(name: str, tmp_path: Path) -> None:
    verdict = checked(recording(name), tmp_path)
    allowed = {OUTCOMES[name]} if name.endswith("-idle") else {OUTCOMES[name], "inconclusive"}
    assert verdict.outcome in allowed, verdict.summary
    assert "spinning" not in [reason.code for reason in verdict.inconclusive]


@pytest.mark.slow
@pytest.mark.parametrize(("system", "deadline_s"), [("etcd", 4), ("zookeeper", 12)])
def test_only_the_cpu_rules_keep_a_loaded_run_from_failing(system: str, deadline_s: int, tmp_path: Path) -> None:
    """The default deadlines are generous, so this uses tighter ones that the idle recordings still meet."""
    history = re.sub(r'"convergence_s":[\d.]+', f'"convergence_s":{deadline_s}', recording(f"{system}-loaded"))
    assert checked(history, tmp_path).outcome == "inconclusive"
    unmeasured = re.sub(r'"f":"(cpu-wait|starved|recovered)"', '"f":"ignored"', history)
    assert checked(unmeasured, tmp_path).outcome == "failed"
