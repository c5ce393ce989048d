"""How long a gap lasted, by logs that are quiet, truncated, filtered, or in a wording that we do not know."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest

from onethrone.plugins.incidents.analysis.summarize import summarize_history
from onethrone.plugins.incidents.report.terminal_text import render
from tests.plugins.incidents.importer.logs import etcd, import_texts, zookeeper
from tests.support.paths import TESTS

Bounds = tuple[float | None, float | None]


def sample(name: str, grep: str = "", lines: slice = slice(None)) -> str:
    text = (TESTS / "logs" / f"{name}.log").read_text()
    return "".join(line for line in text.splitlines(keepends=True)[lines] if re.search(grep, line))


def summary_of(tmp_path: Path, *logs: str) -> tuple[str, list[Bounds]]:
    """The text, and the bounds of each gap that has lost a leader, or else of the last one, in seconds."""
    result = import_texts(tmp_path, {f"n{number}": log for number, log in enumerate(logs)})
    summary = summarize_history(result.folder)
    gaps = [gap for gap in summary.gaps if gap.old_leader] or summary.gaps[-1:]

    def seconds(ns: int | None) -> float | None:
        return None if ns is None else round(ns / 1e9, 1)

    return render(result.folder, result.verdict), [(seconds(gap.at_least_ns), seconds(gap.at_most_ns)) for gap in gaps]


def raft(*lines: str) -> str:
    """A log of Vault.  Each line begins with its minute and second."""
    return "".join(f"2031-05-12T14:{line[:5]}.000Z [INFO]  storage.raft: {line[6:]}\n" for line in lines)


def mongodb_election(at_s: int, message_id: int, message: str, **attributes: int) -> str:
    """Returns a log line of MongoDB's election component."""
    head = {"t": {"$date": f"2031-05-12T14:00:{at_s:02}.000+00:00"}, "s": "I", "c": "ELECTION", "id": message_id}
    return json.dumps(head | {"ctx": "ReplCoord-0", "msg": message, "attr": attributes}, separators=(",", ":")) + "\n"


FOLLOWS = 'entering follower state: follower="Node at a:8201 [Follower]" leader-address= leader-id='
TIMEOUT = "heartbeat timeout reached, starting election: last-leader-addr="
BANNER = "2031-05-13T08:52:39.000Z [INFO]  agent: Starting\n2031-05-13T08:52:41.700Z"
ZK_TIMES_OUT = (
    "2031-03-04 10:00:00,000 [myid:2] - INFO  [main:QuorumPeer@1] - tickTime set to 2000\n"
    "2031-03-04 10:00:00,000 [myid:2] - INFO  [main:QuorumPeer@1] - syncLimit set to 5\n"
) + sample("zk-control").replace("the leader\n", "the leader\njava.net.SocketTimeoutException: Read timed out\n")
ETCD_TIMES_OUT = etcd("a", "0 starts 6").replace('server", ', 'server", "election-timeout": "2s", ') + (
    sample("etcd-control").replace("a1" * 8, "a" * 16)
)

CASES: dict[str, tuple[str, str, list[Bounds]]] = {
    "deposed": (
        sample("vault-deposed"),
        "safe-a lost leadership at 14:20:19; it was reelected after 8.2 s",
        [(8.2, 8.2)],
    ),
    "deposed, cut": (sample("vault-deposed", lines=slice(2, None)), "after 8.2 s", [(8.2, 8.2)]),
    "deposed, cut more": (sample("vault-deposed", lines=slice(3, None)), "after at least 8.2 s", [(8.2, None)]),
    "deposed, no end": (
        sample("vault-deposed", lines=slice(8)),
        "safe-a stopped being leader at 14:20:19",
        [(0, None)],
    ),
    "died": (
        sample("consul-leader-died"),
        "was still leader at 08:10:00; elm had taken over by 08:52:42.",
        [(0, 2562)],
    ),
    "died, banner": (
        sample("consul-leader-died").replace("2031-05-13T08:52:41.700Z", BANNER),
        "at 08:10:00",
        [(0, 2562)],
    ),
    "died, cut": (sample("consul-leader-died", lines=slice(11)), "stopped being leader at 08:10:00", [(0, None)]),
    "out of touch": (etcd("a", "0 follows c 7; 60 votes b 8; 90 follows b 9"), "an unknown time", [(0, 90)]),
    "unknown wording, last": (
        sample("nats-no-meta-leader", lines=slice(2)) + "[31] 2031/05/14 09:30:00.000000 [WRN] We have no leader\n",
        "bus-0 named bus-1 as leader at 09:00:01; Onethrone could not tell who was leader after that",
        [],
    ),
    "follows nobody": (
        raft(f"00:00 {FOLLOWS}", f"00:08 {TIMEOUT}", "00:09 election won: term=9"),
        "after at least 9.0 s without a leader",
        [(9, None)],
    ),
    "wins again": (
        sample("patroni", lines=slice(1, 3)) + "2031-03-04 10:40:00,000 INFO: promoted self to leader\n",
        "was still primary at 10:20:40",
        [(0, 1160)],
    ),
    "resigned": (sample("zk-zxid-rollover"), "took over after at most 2.7 s", [(0, 2.7)]),
    "health check": (
        sample("nats-no-meta-leader"),
        "no leader from 09:30:00; Onethrone found no sign of a recovery",
        [(9.4, None)],
    ),
    "refused, cut": (sample("nats-no-meta-leader", lines=slice(7)), "no leader from 09:30:00", [(1, None)]),
    "gives up late": (
        sample("nats-no-meta-leader", lines=slice(7))
        + "[31] 2031/05/14 09:30:12.000000 [WRN] JetStream cluster no metadata leader\n",
        "Connections to bus-1 were closed",
        [(12, None)],
    ),
    "contact": (sample("patroni-2.1-replica"), "pg-a had lost leadership by 22:01:33", [(0, None)]),
    "remembered": (sample("kafka4-pre-vote"), "at 10:20:00; server-0 took over after at least 9.0 s", [(9, 9.3)]),
    "grep, two elections": (
        sample("zk-control", "LOOKING$|LEADING$|quorum of"),
        "after at least 289 ms",
        [(0.3, None)],
    ),
    "grep, silence": (
        sample("zk-control", "00,400.*LOOKING$|LEADING$|quorum of"),
        "after at least 69 ms",
        [(0.1, None)],
    ),
    "grep, soon": (
        sample("zk-control", "LOOKING$|quorum of").replace("10:20:", "10:00:2").replace(":200,", ":20,"),
        "after at least 289 ms",
        [(0.3, None)],
    ),
    "unlogged leader": (
        raft(f"00:00 {TIMEOUT}b:8201", f"00:01 {FOLLOWS}", f"00:20 {TIMEOUT}c:8201", "00:22 election won: term=9"),
        "c lost leadership at 14:00:20",
        [(0, None), (2, None)],
    ),
    "ZooKeeper's timeout": (ZK_TIMES_OUT, "at least 7.8 s (at most 11.3 s)", [(7.8, 11.3)]),
    "etcd's timeout": (ETCD_TIMES_OUT, "at least 1.5 s (at most 4.0 s)", [(1.5, 4)]),
    "missing terms": (etcd("a", "0 leads 7; 60 votes b 8; 80 leads 12"), "an unknown time", [(0, 80)]),
    "unknown wording": (
        sample("patroni-2.1-replica")
        .replace("no action. I am a secondary", "idle as")
        .replace(
            "2031-05-18 22:00:00,310",
            "2031-05-18 22:00:00,300 INFO: Lock owner: None; I am pg-b\n2031-05-18 22:00:00,310",
        ),
        "could not interpret 10 lines about the",
        [(0, None)],
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", CASES)
def test_a_gap_has_honest_bounds(tmp_path: Path, name: str) -> None:
    log, phrase, bounds = CASES[name]
    text, stated = summary_of(tmp_path, log)
    assert (phrase in text, stated) == (True, bounds), text


def test_a_leader_whose_witnesses_have_no_more_log_does_not_lead_on(tmp_path: Path) -> None:
    text, _ = summary_of(tmp_path, zookeeper(1, "0 leads 3"), zookeeper(2, "500 starts"))
    assert "(epoch 3), until at least 10:00:00.000" in text


def test_a_follower_whose_log_begins_with_its_timeout_has_seen_the_loss(tmp_path: Path) -> None:
    follower = raft(f"30:00 {TIMEOUT}a:8201", "30:02 election won: term=9")
    text, _ = summary_of(tmp_path, raft(f"00:00 {FOLLOWS}", "00:01 election won: term=8"), follower)
    assert "lost leadership at 14:30:00; n1 took over after at least 2.0 s" in text


def test_a_short_lower_bound_never_stands_alone_in_the_headline(tmp_path: Path) -> None:
    follows = FOLLOWS.replace("at a:", "at b:").replace("leader-address=", "leader-address=a:8201")
    log = raft(f"00:00 {follows}", f"01:00 {TIMEOUT}a:8201", "01:01 election won: term=9")
    text, _ = summary_of(tmp_path, log.replace("01:01.000", "01:00.043"))
    assert "after at least 43 ms and at most 1 min" in text.splitlines()[0]


@pytest.mark.parametrize("servers", [1, 3])
def test_one_log_does_not_prove_who_leads_at_its_end(tmp_path: Path, servers: int) -> None:
    logs = [zookeeper(1, "0 leads 3"), zookeeper(2, "0 follows 1 3"), zookeeper(3, "0 follows 1 3")]
    text, _ = summary_of(tmp_path, *logs[:servers])
    assert ("the last few seconds are uncertain" in text) == (servers == 1)


@pytest.mark.parametrize(("back_at", "least_s"), [("00:13", 3.0), ("00:50", 0)])
def test_without_epochs_another_may_have_led_while_a_lone_leader_was_long_away(
    tmp_path: Path, back_at: str, least_s: float
) -> None:
    wins = "Self is new JetStream cluster metadata leader"
    lines = {"00:00": wins, "00:10": "JetStream cluster no metadata leader", back_at: wins}
    log = "".join(f"[7] 2031/03/04 10:{at}.000000 [INF] {text}\n" for at, text in lines.items())
    assert summary_of(tmp_path, log)[1][0][0] == least_s


@pytest.mark.parametrize("follower_s", [9.999, 10, 10.001])
def test_a_reelection_is_no_sign_of_life_of_the_previous_term(follower_s: float, tmp_path: Path) -> None:
    """The filter drops the loss of leadership, and the follower may log the new term before the leader does."""
    logs = [etcd("a", f"1 follows b 7; {follower_s} follows b 9"), etcd("b", "1 follows b 7; 10 follows b 9")]
    _, bounds = summary_of(tmp_path, *("".join(re.findall(".*elect.*\n", log)) for log in logs))
    assert bounds == [(0, 9)]


def test_one_server_without_a_leader_does_not_prove_an_outage(tmp_path: Path) -> None:
    """The filter drops the line in which the restarted server finds the leader."""
    logs = [etcd("a", "0 starts 7; 9 follows b 8"), etcd("b", "9 leads 8"), etcd("c", "8 votes b 8")]
    text, _ = summary_of(tmp_path, *("".join(re.findall(".*became.*\n", log)) for log in logs))
    assert "at least 9.0 s" not in text


def test_a_timeout_long_before_a_gap_does_not_lengthen_it(tmp_path: Path) -> None:
    """The filter drops the line in which a follower that was isolated finds the leader again."""
    timeout = "Starting an election, since we've seen no PRIMARY in election timeout period"
    won = "Election succeeded, assuming primary role"
    leader = mongodb_election(0, 21450, won, term=6)
    follower = "".join(mongodb_election(at_s, 4615652, timeout, electionTimeoutPeriodMillis=10000) for at_s in (15, 31))
    _, [(at_least_s, _)] = summary_of(tmp_path, leader, follower + mongodb_election(31, 21450, won, term=7))
    assert at_least_s is not None
    assert at_least_s <= 10
