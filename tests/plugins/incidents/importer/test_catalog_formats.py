"""Whole imports of the formats in TOML: a second leader is found, and what only looks like one is not."""

from __future__ import annotations

from pathlib import Path

import pytest

import onethrone
from onethrone.plugins.incidents.analysis import summarize
from onethrone.plugins.incidents.importer.run import ImportOptions, import_logs

pytestmark = pytest.mark.slow

ELECTIONS = {
    "consul": """
{t} [INFO] raft: Node at {me}:8300 [Candidate] entering Candidate state in term 2
{t} [INFO] raft: Election won. Tally: 2
{t} [INFO] raft: Node at {me}:8300 [Leader] entering Leader state""",
    "vault": """
{t} [INFO]  storage.raft: entering candidate state: node="Node at {me}:8201 [Candidate]" term=2
{t} [INFO]  storage.raft: election won: term=2 tally=2""",
    "kraft": """
{t} INFO [RaftManager id={sid}] Completed transition to Leader(localId={sid}, epoch=2) from CandidateState(epoch=2)""",
    "mongodb": """
{t} I REPL [replexec-0] This node is {me}:27017 in the config
{t} I REPL [replexec-0] New replica set config in use: {{ _id: "{cluster}", version: 1 }}
{t} I REPL [replexec-0] transition to SECONDARY from RECOVERING
{t} I ELECTION [replexec-1] election succeeded, assuming primary role in term 2""",
    "redis-sentinel": """
{t} # +config-update-from sentinel c 192.0.2.3 26379 @ {cluster} 192.0.2.9 6379
{t} # +new-epoch 2
{t} # +try-failover master {cluster} 192.0.2.9 6379
{t} # +elected-leader master {cluster} 192.0.2.9 6379""",
}
EMPTY_STARTS = {
    "consul": "{t} [INFO] raft: Initial configuration (index=0): []",
    "vault": "{t} [INFO]  storage.raft: initial configuration: index=1 servers=[]",
    "kraft": "{t} INFO [RaftManager id={sid}] Completed transition to Unattached(epoch=0, voters=[1, 2]) from null",
    "mongodb": "{t} I CONTROL [initandlisten] db version v4.2.15",
    "redis-sentinel": "{t} # Sentinel ID is {sid}{sid}",
}


def lines(text: str, sid: int, time: str, cluster: str = "one") -> str:
    return text.strip().format(t=f"2031-03-04 {time}.100", me=f"192.0.2.{sid}", sid=sid, cluster=cluster) + "\n"


def imported(folder: Path, *logs: str) -> onethrone.Run:
    paths = [folder / f"host{number}.log" for number in range(len(logs))]
    for path, log in zip(paths, logs, strict=True):
        path.write_text(log)
    import_logs([str(path) for path in paths], ImportOptions(results=folder / "results"))
    return onethrone.load(folder / "results" / "incident" / "latest")


@pytest.mark.parametrize("system", ELECTIONS)
def test_a_second_leader_of_an_epoch_is_found(tmp_path: Path, system: str) -> None:
    run = imported(tmp_path, lines(ELECTIONS[system], 1, "10:00:00"), lines(ELECTIONS[system], 2, "10:00:05"))
    assert [violation.code for violation in run.violations] == ["two-leaders"]


@pytest.mark.parametrize("system", ELECTIONS)
def test_a_cluster_that_was_rebuilt_counts_its_epochs_again(tmp_path: Path, system: str) -> None:
    rebuilt = lines(EMPTY_STARTS[system], 2, "10:03:00") + lines(ELECTIONS[system], 2, "10:03:05")
    assert not imported(tmp_path, lines(ELECTIONS[system], 1, "10:00:00"), rebuilt).violations


@pytest.mark.parametrize("system", ["mongodb", "redis-sentinel"])
def test_each_replica_set_and_each_master_has_its_own_epochs(tmp_path: Path, system: str) -> None:
    logs = lines(ELECTIONS[system], 1, "10:00:00"), lines(ELECTIONS[system], 2, "10:00:05", cluster="two")
    assert not imported(tmp_path, *logs).violations


@pytest.mark.parametrize(("start", "servers"), [("{t} [INFO] raft: Initial configuration (index=9): []", 1), ("", 2)])
def test_a_server_that_starts_under_a_new_address_is_the_same_one(tmp_path: Path, start: str, servers: int) -> None:
    later = lines(start, 2, "10:01:00") + lines(ELECTIONS["consul"].replace("term 2", "term 3"), 2, "10:01:05")
    run = imported(tmp_path, lines(ELECTIONS["consul"], 1, "10:00:00") + later)
    assert len(list(run.folder.glob("*/server.log"))) == servers


def test_a_banner_without_a_time_belongs_to_the_server_after_it(tmp_path: Path) -> None:
    banner = "==> Starting Consul agent...\n   Node name: 'node{sid}'\n"
    log = banner + EMPTY_STARTS["consul"] + "\n{t} [INFO] raft: Node at {me}:8300 [Follower] entering Follower state"
    later = lines(ELECTIONS["consul"], 1, "10:30:00")
    run = imported(tmp_path, lines(log, 1, "10:00:00") + later + lines(log, 2, "10:00:00"))
    logs = [path.read_text() for path in run.folder.glob("*/server.log")]
    assert sorted(("'node2'" in log, "192.0.2.2" in log) for log in logs) == [(False, False), (True, True)]


def test_the_holder_of_a_lock_leads_without_its_followers(tmp_path: Path) -> None:
    leads = "{t} INFO: no action. I am (n1), the leader with the lock"
    follows = "{t} INFO: no action. I am (n2), a secondary, and following a leader (n1)"
    restart = lines("{t} INFO: Patroni global thread_pool_size = 5", 2, "10:00:20") + lines(follows, 2, "10:00:40")
    logs = lines(leads, 1, "10:00:00") + lines(leads, 1, "10:01:00"), lines(follows, 2, "10:00:01") + restart
    third = lines(follows.replace("n2", "n3"), 3, "10:00:01") + restart.replace("n2", "n3")
    assert summarize.summarize_history(imported(tmp_path, *logs, third).folder).gaps == []


def test_followers_that_never_name_their_leader_restart_without_a_gap(tmp_path: Path) -> None:
    start = (
        EMPTY_STARTS["vault"]
        + '\n{t} [INFO]  storage.raft: entering follower state: follower="Node at {me}:8201 [Follower]"'
    )
    leader = lines(ELECTIONS["vault"], 1, "10:00:00") + lines(
        "{t} [INFO]  storage.raft: snapshot complete", 1, "10:09:00"
    )
    run = imported(tmp_path, leader, lines(start, 2, "10:01:00"), lines(start, 3, "10:02:00"))
    assert [gap for gap in summarize.summarize_history(run.folder).gaps if gap.old_leader] == []
