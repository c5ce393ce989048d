"""The services that connect to the cluster are part of the application."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone.checker.verdict import Verdict
from onethrone.plugins.applications.checker.requests import FIRST_PROCESS
from onethrone.plugins.applications.report.verdict_wording import wording
from tests.checker.history_builder import partition
from tests.checker.primary_builder import PrimaryHistoryBuilder

OTHERS = ["mailer", "exporter", "web"]


def stack(target: str) -> PrimaryHistoryBuilder:
    """`mailer` and `exporter` connect to the primary, and `web` only to the API. A partition is aimed at `target`."""
    names = enumerate(["api", *OTHERS], 20)
    builder = PrimaryHistoryBuilder(
        run={
            "ensemble": {name: {"sid": sid, "role": "service", "name": name, "used_by": []} for sid, name in names},
            "applications": {"api": {"kind": "http", "host": "api"}},
            "other_clients": OTHERS,
            "tools": ["exporter"],
        }
    )
    for host, to in (("mailer", "n1"), ("exporter", "n1"), ("web", "api")):
        builder.add("controller", "info", "connected", {"host": host, "to": to}, at=1)
    for time in range(1, 15):
        builder.add(FIRST_PROCESS, "invoke", "app-read", at=time, via="api")
        builder.add(FIRST_PROCESS, "ok", "app-read", at=time + 0.01, via="api")
    builder.fault("f1", "refuse", partition(target, "n1 n2"), 5, 8, targets=[target])
    return builder


def checked(builder: PrimaryHistoryBuilder, folder: Path, exited: str = "", at_s: float = 0) -> Verdict:
    if exited:
        value = {"service": exited, "exit": {"how": "exit", "code": 1}}
        builder.add("controller", "info", "service-exited", value, at=at_s)
    builder.end(15)
    return builder.check(folder)


@pytest.mark.parametrize(
    ("service", "at_s", "fails"), [("mailer", 6, True), ("mailer", 2, False), ("exporter", 6, False), ("web", 6, False)]
)
def test_only_a_worker_that_exits_after_a_fault_fails_the_application(
    service: str, at_s: float, fails: bool, tmp_path: Path
) -> None:
    verdict = checked(stack(service), tmp_path, service, at_s)
    exits = [(one.service, one.level) for one in verdict.findings if one.code == "application-exited"]
    assert exits == ([("api", "failure")] if fails else [])


@pytest.mark.parametrize(
    ("target", "exited", "untested"), [("mailer", "", []), ("api", "", ["mailer"]), ("mailer", "mailer", ["mailer"])]
)
def test_a_worker_that_no_fault_hit_is_named(target: str, exited: str, untested: list[str], tmp_path: Path) -> None:
    verdict = checked(stack(target), tmp_path, exited, 2)
    assert [phrase.partition(" (")[0] for _, phrase in wording(verdict).untested] == untested
