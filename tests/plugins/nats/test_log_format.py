"""The logs of NATS at its default level, which has notices about leaders and no terms."""

from __future__ import annotations

import pytest

from onethrone.harness.systems.logs.log_formats import ServerNames
from onethrone.harness.systems.reports import GroupCreated, ProcessStopped, StateReport
from tests.harness.systems.messages import names, read, states, symptoms

LEADS = "JetStream cluster new stream leader for 'APP > ORDERS'"
NO_LEADER = "JetStream cluster no metadata leader"
ROUTE = "10.0.0.2:41364 - rid:9 - "


def line(message: str, second: int = 0, level: str = "INF") -> str:
    return f"[7] 2031/03/04 10:00:{second:02}.100000 [{level}] {message}"


def test_the_metadata_each_stream_and_each_consumer_is_a_group() -> None:
    messages = ["JetStream cluster new metadata leader: c/main", NO_LEADER, NO_LEADER]
    messages += ["Self is new JetStream cluster metadata leader", LEADS, LEADS]
    messages += ["JetStream cluster consumer 'APP > ORDERS > billing' has NO quorum, stalled."]
    items = read("nats", *map(line, messages))
    assert [(item.group, item.label) for item in items if isinstance(item, GroupCreated)] == [
        ("_meta_", "the meta group"),
        ("APP > ORDERS", "stream ORDERS"),
        ("APP > ORDERS > billing", "consumer ORDERS > billing"),
    ]
    looking, leading = ("LOOKING", None, None, False), ("LEADING", "me", None, True)
    assert states(items) == [("FOLLOWING", "c", None, False), looking, leading, leading, leading, looking]
    assert symptoms(items) == [("lost-quorum", None)]


def test_a_debug_log_gives_the_same_reports() -> None:
    debug = line("RAFT [fjFyEjc1 - S-R3F-a] Switching to leader", level="DBG")
    assert read("nats", debug, line(LEADS)) == read("nats", line(LEADS))


def test_a_leaders_name_is_joined_with_the_hash_in_its_own_excerpt() -> None:
    assert names(read("nats", line("JetStream cluster new metadata leader: n1/main"))) == [
        ServerNames(("n1", "fjFyEjc1"))
    ]
    assert names(read("nats", line("RAFT [fjFyEjc1 - _meta_] Resetting WAL state", level="WRN"))) == [
        ServerNames(("me", "fjFyEjc1"), is_self=True)
    ]


@pytest.mark.parametrize(("host", "own"), [("10.0.0.1", {"me", "a", "10.0.0.1:6222"}), ("0.0.0.0", {"me", "a"})])
def test_a_start_gives_the_release_the_name_and_an_address_that_is_the_servers_alone(host: str, own: set[str]) -> None:
    messages = ["  Version:  2.10.4", "  Name:     a", f"Listening for route connections on {host}:6222"]
    given = names(read("nats", *map(line, messages)))
    assert ({name for item in given for name in item.names}, given[0].version) == (own, "2.10.4")


@pytest.mark.parametrize(
    ("message", "second", "expected"),
    [
        (f"{ROUTE}Router connection closed: Stale Connection", 5, [("peer-timeout", "10.0.0.2:6222")]),
        (f"{ROUTE}Router connection closed: Slow Consumer (Write Deadline) - Remote: b", 5, [("peer-timeout", "b")]),
        (f"{ROUTE}Router connection closed: Client Closed", 5, [("peer-closed", "10.0.0.2:6222")]),
        (f"{ROUTE}Router connection closed: Client Closed", 0, []),
        (f"{ROUTE}Router connection closed: Duplicate Route", 5, []),
        ("10.0.0.3:6222 - rid:10 - Route connection created", 5, []),
        (f"{ROUTE}Readloop processing time: 22.5s", 5, [("stall", 22.5)]),
        (
            "Error trying to connect to route (attempt 1): dial tcp 10.0.0.3:6222: connect: connection refused",
            5,
            [("peer-refused", "10.0.0.3:6222")],
        ),
        (
            'Error trying to connect to route (attempt 1): lookup for host "c": no such host',
            5,
            [("peer-unresolved", "c")],
        ),
    ],
)
def test_symptoms(message: str, second: int, expected: list[object]) -> None:
    items = read("nats", line(f"{ROUTE}Route connection created"), line(message, second))
    assert symptoms(items) == [("peer-back", "10.0.0.2:6222"), *expected]


def test_a_server_that_shuts_down_reports_nothing_until_it_runs_again() -> None:
    stopped = [line("Initiating Shutdown..."), line(NO_LEADER)]
    assert [type(item) for item in read("nats", *stopped)] == [ProcessStopped]
    for end in ("Starting nats-server", "Server Exiting.."):
        assert isinstance(read("nats", *stopped, line(end), line(NO_LEADER))[-1], StateReport)
