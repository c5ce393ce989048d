"""No client of a run ends without a word (harness/workloads/registers.py)."""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from onethrone.checker.history import Writer, read
from onethrone.harness import UsageError
from onethrone.harness.workloads.interface import Connect
from onethrone.harness.workloads.registers import Workload


class Kept:
    """Clients of a system that keeps numbers; `connect` and `write` may be given something else to do."""

    usable = True

    def __init__(self, connecting: Callable[[], Any] = lambda: None, writing: Callable[[], Any] = lambda: None) -> None:
        self.connecting, self.writing = connecting, writing
        self.written: list[int] = []

    def connect(self, connect: Connect, deadline_s: float) -> Kept:
        self.connecting()
        return self

    def write(self, value: int) -> None:
        self.writing()
        self.written.append(value)

    def read(self, value: int) -> int | None:
        return value if value in self.written else None

    def read_all(self, deadline_s: float) -> list[int]:
        return self.written

    def close(self) -> None:
        pass

    abort = close


def workload(clients: Kept, history: Writer) -> Workload:
    return Workload(["n1", "n2"], clients, lambda *_: None, history, time.monotonic_ns, rate_per_s=500)  # type: ignore[arg-type]


def until(what: Callable[[], object]) -> None:
    end = time.monotonic() + 30
    while not what():
        assert time.monotonic() < end
        time.sleep(0.01)


@pytest.mark.parametrize(
    "error", [KeyError("x"), RuntimeError("no"), UnicodeDecodeError("utf-8", b"\xff", 0, 1, "bad")]
)
def test_a_client_that_crashes_is_reported(error: Exception, tmp_path: Path) -> None:
    def writing() -> None:
        raise error

    with Writer(tmp_path / "history.jsonl") as history:
        work = workload(Kept(writing=writing), history)
        work.start()
        until(lambda: len(work.errors) == 3)
        assert work.stop()
    assert all(type(error).__name__ in said for said in work.errors)
    ops = list(read(tmp_path / "history.jsonl"))
    assert [op.type for op in ops if op.f == "create"] == ["invoke"] * 3, "nobody knows whether they happened"


def test_clients_that_find_no_session_since_the_config_is_gone_go_on_when_it_is_back(tmp_path: Path) -> None:
    gone = [True]
    tried: list[int] = []

    def connecting() -> None:
        tried.append(1)
        if gone[0]:
            raise UsageError("cannot be read", where="ssh_config")

    with Writer(tmp_path / "history.jsonl") as history:
        clients = Kept(connecting=connecting)
        work = workload(clients, history)
        work.start()
        until(lambda: len(tried) > 6)
        assert list(work.read_all(0.1)) == ["n1", "n2"]
        gone[0] = False
        until(lambda: clients.written)
        assert work.stop()
    assert work.errors == []
