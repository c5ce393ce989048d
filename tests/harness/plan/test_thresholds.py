"""Low thresholds (the rules of harness/plan/thresholds.py and harness/systems/thresholds.py)."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from onethrone.harness import UsageError
from onethrone.harness.plan import thresholds
from onethrone.harness.plan.file import save
from onethrone.harness.plan.schema import low_thresholds, system_of
from tests.harness.plan.planning import planned, run_op

pytestmark = pytest.mark.needs_plugins

THING = """
start = "exec thing --every {every} --batch {batch}"
snapshot_writes = "{2 * every}"
patterns = { leads = "leading (?P<epoch>.+)" }
settings = { every = 1000, batch = 0, election_ms = 1000, mode = "a" }
shortest_timeouts = { election_ms = 100 }
"""


def thing(folder: Path, entries: str) -> str:
    (folder / "thing.toml").write_text(f"{THING}lowest_thresholds = {{ {entries} }}\n")
    return str(folder / "thing.toml")


def test_the_servers_the_profile_and_the_history_get_the_low_values(tmp_path: Path) -> None:
    system = thing(tmp_path, "every = 20, batch = 2")
    own, low = planned(system=system), planned(system=system, low_thresholds=True)
    assert system_of(low).server("n1").shell_commands["start"] == "exec thing --every 20 --batch 2"
    assert [system_of(plan).profile().timing.snapshot_writes for plan in (own, low)] == [2000, 40]
    assert [run_op(plan).get("low_thresholds") for plan in (own, low)] == [None, {"every": 20, "batch": 2}]


def test_a_saved_plan_repeats_them(tmp_path: Path) -> None:
    save(planned(low_thresholds=True), tmp_path / "plan.toml")
    assert low_thresholds(planned(plan=tmp_path / "plan.toml")).keys() == {"snapshot_count", "snapshot_catchup_entries"}


@pytest.mark.parametrize(
    ("settings", "lowered", "writes"),
    [
        ({"snapshot_count": 700}, "snapshot_catchup_entries", 710),
        ({"config": "snapshot-count: 700"}, "snapshot_catchup_entries", 0),
        ({"flags": "--max-wals 3"}, "snapshot_count", 5050),  # a configuration file would silence the flag
    ],
)
def test_what_the_user_chose_stays(settings: dict[str, Any], lowered: str, writes: int) -> None:
    plan = planned(settings=settings, low_thresholds=True)
    assert (list(low_thresholds(plan)), system_of(plan).profile().timing.snapshot_writes) == ([lowered], writes)


def test_a_run_that_can_lower_nothing_is_refused(tmp_path: Path) -> None:
    from onethrone.plugins.attach.plan import AttachPlan

    assert not thresholds.why_cannot_lower(planned())
    assert thresholds.why_cannot_lower(planned().replace(attach=AttachPlan(unit="etcd")))
    for entries in ("", "every = 5000"):
        with pytest.raises(UsageError, match=r"low.thresholds"):
            planned(system=thing(tmp_path, entries), low_thresholds=True)


@pytest.mark.parametrize(("version", "has_them"), [("1.4.9", False), ("1.5.0", True), ("1.11.3", True)])
def test_a_release_that_lacks_the_thresholds_lowers_none(version: str, has_them: bool) -> None:
    why = thresholds.why_cannot_lower(planned(system=f"nomad@{version}"))
    assert why == (None if has_them else "this release has no snapshot or batch settings")


@pytest.mark.parametrize("entry", ["other = 1", "mode = 1", "every = -1", "every = 0.5", "election_ms = 5"])
def test_a_wrong_entry_is_refused(tmp_path: Path, entry: str) -> None:
    with pytest.raises(UsageError, match=rf"\[lowest_thresholds\] {entry.split(maxsplit=1)[0]}: "):
        planned(system=thing(tmp_path, entry))
