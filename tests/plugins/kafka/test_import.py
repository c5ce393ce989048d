"""`import` reads Kafka's partition failovers and controller elections.

The logs are excerpts from real runs. In `combined-4.4.0`, each node is a broker and a controller, there are two
partitions, and long lines are shortened.
"""

from __future__ import annotations

import tomllib
from pathlib import Path

import pytest

import onethrone
from onethrone.plugins.compose import recognition
from onethrone.plugins.compose.system import formats
from onethrone.plugins.incidents.analysis import summarize
from onethrone.plugins.incidents.importer.run import ImportOptions, import_logs
from onethrone.plugins.incidents.report import terminal_text

pytestmark = pytest.mark.slow

LOGS = Path(__file__).with_name("logs")


def imported(logs: Path, tmp_path: Path, system: str | None = None) -> tuple[Path, str]:
    """Returns the new folder and the terminal's text. No Kafka log may be a violation."""
    folder, verdict = import_logs([str(logs)], ImportOptions(system, results=tmp_path / "results"))
    assert not onethrone.load(folder.path).violations
    return folder.path, terminal_text.brief(folder.path, verdict)


def leaders(folder: Path, group: str | None = None) -> list[tuple[str, int | None]]:
    return [(one.host, one.epoch) for one in summarize.summarize_history(folder).leaders if one.group == group]


def guessed(folder: Path) -> tuple[list[str], list[str]]:
    """Returns the system of the plan, and the fault types of the schedule."""
    plan, schedule = (tomllib.loads((folder / name).read_text()) for name in ("plan.toml", "schedule.toml"))
    return list(plan["system"]), [fault["type"] for fault in schedule["fault"]]


def edited(name: str, tmp_path: Path) -> dict[Path, list[str]]:
    """Returns the lines of each of these logs, by the path of a copy that the test has yet to write."""
    (tmp_path / "logs").mkdir()
    return {tmp_path / "logs" / log.name: log.read_text().splitlines(True) for log in (LOGS / name).iterdir()}


def test_a_partitions_failover_matters_more_than_the_controllers_first_election(tmp_path: Path) -> None:
    folder, text = imported(LOGS / "isolated-4.4.0", tmp_path)
    assert leaders(folder) == [("server-3", 0), ("server-1", 1)]
    assert guessed(folder) == (["kafka"], ["partition"])
    assert "pass --system kraft" in text


def test_release_3_shows_each_way_to_lose_a_leader(tmp_path: Path) -> None:
    folder, _ = imported(LOGS / "failovers-3.9.1", tmp_path)
    assert leaders(folder) == [(f"server-{1 + epoch % 2}", epoch) for epoch in range(6)]
    assert guessed(folder) == (["kafka"], ["partition", "pause", "partition", "kill", "stop"])


def test_logs_that_begin_after_the_last_election_show_the_old_leader(tmp_path: Path) -> None:
    for path, lines in edited("isolated-4.4.0", tmp_path).items():
        path.write_text("".join(line for line in lines if "08:43:52" < line[12:20] < "08:44:20"))
    _, text = imported(tmp_path / "logs", tmp_path)
    assert "server-1 had taken over by 08:44:03, before server-3 logged stepping down at 08:44:10" in text


@pytest.mark.parametrize("old_epoch", ["epoch 2 ", "epoch 0 "], ids=["as-logged", "long-over"])
def test_a_restarted_broker_does_not_lead_what_it_replays(tmp_path: Path, old_epoch: str) -> None:
    replayed = "08:49:17,785] INFO [Broker id=2] Leader orders-2"
    assert replayed in (LOGS / "combined-4.4.0/kafka2.log").read_text()
    for path, lines in edited("combined-4.4.0", tmp_path).items():
        path.write_text("".join(one.replace("epoch 2 ", old_epoch) if replayed in one else one for one in lines))
    folder, _ = imported(tmp_path / "logs", tmp_path, system="kafka")
    gaps = [gap for gap in summarize.summarize_history(folder).gaps if gap.group == "orders-2"]
    last_kill = [gap for gap in gaps if gap.cause == "crashed"][-1]
    assert last_kill.new_leader is None, "the logs end before the broker's old session does"
    assert leaders(folder, "orders-2") == [("server-2", 0), ("server-3", 1), ("server-2", 2)]
    assert leaders(folder, "orders-0") == [("server-3", 0), ("server-1", 1)]
    assert guessed(folder) == (["kafka"], ["kill", "partition", "kill"]), "one isolation, for two partitions"


def test_combined_nodes_also_show_the_controllers_elections(tmp_path: Path) -> None:
    folder, text = imported(LOGS / "combined-4.4.0", tmp_path, system="kraft")
    assert leaders(folder) == [("server-2", 1), ("server-3", 3), ("server-2", 5), ("server-1", 6)]
    assert guessed(folder)[0] == ["kraft"]
    assert "cannot interpret" not in text


def test_a_topic_that_is_created_again_counts_its_epochs_again(tmp_path: Path) -> None:
    later_ids = {"id=1]": "id=2]", "id=2]": "id=1]"}
    logs = edited("failovers-3.9.1", tmp_path)
    states = [line for lines in logs.values() for line in lines if "starts at leader epoch" in line]
    for line in list(states):
        own = line.split()[4]
        states.append(line.replace(" 08:4", " 08:5").replace(own, later_ids.get(own, own)))
    for path in logs:
        path.write_text("".join(line for line in states if f"id={path.stem[1]}]" in line))
    imported(tmp_path / "logs", tmp_path)


def test_partitions_beyond_the_limit_are_reported(tmp_path: Path) -> None:
    for path, lines in edited("isolated-4.4.0", tmp_path).items():
        states = [line for line in lines if "starts at leader epoch" in line]
        path.write_text("".join(line.replace("onethrone-0", f"a-{n}") for line in states for n in range(201)))
    _, text = imported(tmp_path / "logs", tmp_path)
    assert "some lines were left out: the log has more than 200 groups" in text


def test_in_a_compose_file_many_partitions_do_not_hide_the_controllers() -> None:
    logs = {}
    for file in (LOGS / "combined-4.4.0").iterdir():
        lines = file.read_text().splitlines()
        logs[file.stem] = recognition.ServiceLog(file.stem, formats())
        for line in lines + 100 * [line for line in lines if "starts at leader epoch" in line]:
            logs[file.stem].feed(line)
    tiers = recognition.tiers(logs)
    assert [(tier.format.name, tier.members) for tier in tiers] == [("kraft", ["kafka1", "kafka2", "kafka3"])]
