"""Taking turns on hosts that exist already."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from queue import SimpleQueue

import pytest

from onethrone.harness import HarnessError, UsageError
from onethrone.harness.hosts.provision.interface import HostSpec
from onethrone.harness.runs.reservation import reserved


def existing(*names: str, config: str = "config") -> HostSpec:
    return HostSpec("ssh", names, provisioned=False, ssh_config=Path(config))


@pytest.fixture(autouse=True)
def state_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))


def test_one_host_in_common_is_enough_to_wait_and_giving_up_releases_the_others(tmp_path: Path) -> None:
    with reserved(existing("b", "c"), print, 1):
        with pytest.raises(HarnessError, match="still using b after 0 s"), reserved(existing("b", "a"), print, 2, 0):
            pass
        with reserved(existing("a"), print, 2, 0), reserved(existing("b", config="other"), print, 2, 0):
            pass
    assert [file for file in tmp_path.rglob("*") if file.is_file()] == []


def test_labs_do_not_wait_for_each_other() -> None:
    with reserved(HostSpec("lab", ("n1",)), print, 1), reserved(HostSpec("lab", ("n1",)), print, 2, 0):
        pass


def test_a_cluster_says_that_it_waits_and_begins_when_the_hosts_are_free() -> None:
    events: SimpleQueue[str] = SimpleQueue()

    def second() -> None:
        with reserved(existing("a"), events.put, 2, 120):
            events.put("began")

    with ThreadPoolExecutor() as pool, reserved(existing("a"), print, 1):
        pool.submit(second)
        assert events.get(timeout=120) == "waiting for a, which another cluster is using"
    assert [events.get() for _ in range(events.qsize())][-1] == "began"


def test_a_process_does_not_wait_for_itself() -> None:
    with (
        reserved(existing("a"), print, 1),
        pytest.raises(UsageError, match="already has a cluster on a"),
        reserved(existing("a"), print, 1, 0),
    ):
        pass
