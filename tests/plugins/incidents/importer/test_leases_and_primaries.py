"""Kubernetes's elections in each of their wordings, and the primaries of Sentinel and Patroni."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from onethrone.plugins.incidents.analysis.summarize import summarize_history
from onethrone.plugins.incidents.analysis.summary_file import Incident
from onethrone.plugins.incidents.report.terminal_text import render
from tests.plugins.incidents.importer.logs import START, import_paths, import_texts
from tests.support.paths import TESTS

URL = "https://192.0.2.9:6443/apis/coordination.k8s.io/v1/namespaces/ns/leases/one?timeout=5s"
MESSAGES = {
    "waits": ("attempting to acquire leader lease {lock}...", "Attempting to acquire leader lease..."),
    "wins": ("successfully acquired lease {lock}", "Successfully acquired lease"),
    "fails": ("error retrieving resource lock {lock}: {err}", "Error retrieving lease lock"),
    "loses": ("failed to renew lease {lock}: timed out waiting for the condition", "Failed to renew lease"),
    "sees": ("lock is held by pod-7_5f3a81c2 and has not yet expired", ""),
    "yields": ("failed to acquire lease {lock}", ""),
    "exits": ("Stopping and waiting for non leader election runnables", "Requested to terminate, exiting"),
}
STYLES = {
    "klog": lambda at, old, new, fields: f"I0304 {at}       1 leaderelection.go:250] {old}",
    "structured klog": lambda at, old, new, fields: (
        f'I0304 {at}       1 leaderelection.go:250] "{new}" '
        + " ".join(f"{key}={json.dumps(value)}" for key, value in fields.items())
    ),
    "JSON": lambda at, old, new, fields: json.dumps({"ts": f"2031-03-04T{at}Z", "msg": old}),
    "structured JSON": lambda at, old, new, fields: json.dumps({"ts": f"2031-03-04T{at}Z", "msg": new, **fields}),
    "zap": lambda at, old, new, fields: f"2031-03-04T{at}Z\tINFO\tleaderelection\t{new}\t{json.dumps(fields)}",
    "logfmt": lambda at, old, new, fields: f'time="2031-03-04T{at}Z" level=info msg={json.dumps(old)} subsys=klog',
}


def clock(seconds: str) -> str:
    return f"{START.hour + int(seconds) // 3600}:{int(seconds) // 60 % 60:02}:{int(seconds) % 60:02}.000000"


def candidate(script: str, style: str = "klog", err: str = f'Get "{URL}": context deadline exceeded') -> str:
    """A log of client-go, from events such as "60 loses" or "60 wins two", which names the lease."""
    lines = []
    for at, verb, *lease in map(str.split, script.split(";")):
        fields = {"lock": f"ns/{[*lease, 'one'][0]}"} | ({"err": err} if verb == "fails" else {})
        old, new = MESSAGES[verb]
        lines.append(STYLES[style](clock(at), old.format(**fields), new, fields))
    return "\n".join(lines) + "\n"


def incident_of(tmp_path: Path, **logs: str) -> Incident:
    return summarize_history(import_texts(tmp_path, logs).folder)


def changes(incident: Incident) -> list[tuple[str | None, str | None, str, float]]:
    return [(gap.old_leader, gap.new_leader, gap.cause, gap.length_ns / 1e9) for gap in incident.gaps]


@pytest.mark.slow
@pytest.mark.parametrize("style", STYLES)
def test_a_lost_lease_is_read_in_every_style(tmp_path: Path, style: str) -> None:
    log = candidate("0 waits; 1 wins; 55 fails; 60 loses; 60 exits; 62 waits; 77 wins", style)
    result = import_texts(tmp_path, {"a": log})
    assert changes(summarize_history(result.folder)) == [("a", "a", "store-slow", 17)]
    assert "deadline exceeded" in render(result.folder, result.verdict)


@pytest.mark.parametrize(
    ("err", "cause"),
    [
        (f'Get "{URL}": dial tcp 192.0.2.9:6443: connect: connection refused', "store-lost"),
        ('leases.coordination.k8s.io "one" is forbidden: User "x" cannot get resource', "refused"),
        ("etcdserver: request timed out", "store-slow"),
    ],
)
def test_the_error_of_a_renewal_is_the_cause(tmp_path: Path, err: str, cause: str) -> None:
    assert changes(incident_of(tmp_path, a=candidate("55 fails; 60 loses", err=err))) == [("a", None, cause, 0)]


@pytest.mark.parametrize(
    "event",
    [
        'Event(v1.ObjectReference{Kind:"Lease", Namespace:"ns", Name:"one"}): reason: \'LeaderElection\' %s',
        '"Event occurred" object="ns/one" kind="Lease" reason="LeaderElection" message="%s"',
        'events\t%s\t{"object": {"kind":"Lease","namespace":"ns","name":"one"}, "reason": "LeaderElection"}',
    ],
)
def test_an_event_names_the_leader_and_its_lease(tmp_path: Path, event: str) -> None:
    log = f"I0304 {clock('0')}       1 event.go:1] {event % 'pod-7_5f3a81c2-7d10 became leader'}\n"
    incident = incident_of(tmp_path, a=log + candidate("60 loses"))
    assert [(leader.host, leader.until) for leader in incident.leaders] == [("pod-7", 60 * 10**9)]


def test_each_lease_of_a_process_is_a_group(tmp_path: Path) -> None:
    incident = incident_of(tmp_path, a=candidate("0 waits; 1 wins; 2 waits two; 3 wins two; 60 loses two; 61 wins"))
    assert [(own.group, own.until) for own in incident.leaders] == [("ns/one", None), ("ns/two", 60 * 10**9)]


def test_the_programs_of_one_host_are_different_servers(tmp_path: Path) -> None:
    logs = {"sched": candidate("0 waits; 1 wins; 60 loses"), "ctrl": candidate("9 waits two; 9 wins two; 70 yields")}
    logs = {unit: log.replace("I0304", f"Mar 04 10:00:00 m1 {unit}[7]: I0304") for unit, log in logs.items()}
    logs["ctrl"] = logs["ctrl"].replace("ns/one", "ns/two")
    assert [leader.host for leader in incident_of(tmp_path, **logs).leaders] == ["m1-sched", "m1-ctrl"]


def test_a_standby_does_not_show_a_gap(tmp_path: Path) -> None:
    assert incident_of(tmp_path, a=candidate("0 waits; 3000 wins")).gaps == []


def test_a_candidate_without_a_log_may_have_held_the_lease(tmp_path: Path) -> None:
    (gap,) = incident_of(tmp_path, a=candidate("0 wins; 60 loses; 62 waits; 7260 wins")).gaps
    assert (gap.at_least_ns, round((gap.at_most_ns or 0) / 1e9)) == (0, 7200)


def test_a_lease_outlives_its_holder(tmp_path: Path) -> None:
    (gap,) = incident_of(tmp_path, a=candidate("0 waits; 1 sees; 1 yields; 16 wins")).gaps
    assert (gap.old_leader, gap.at_most_ns) == ("pod-7", None)


def test_another_name_for_the_holder_is_no_other_leader(tmp_path: Path) -> None:
    incident = incident_of(tmp_path, a=candidate("0 waits; 1 wins"), b=candidate("4 waits; 5 sees; 5 yields"))
    assert [leader.host for leader in incident.leaders] == ["a"]


def test_sentinel_s_explanation_is_about_the_primary(tmp_path: Path) -> None:
    result = import_paths(tmp_path, TESTS / "logs" / "sentinel-failover.log")
    (gap,) = summarize_history(result.folder).gaps
    assert (gap.at_least_ns, gap.at_most_ns, gap.failed_elections) == (61_500_000_000, None, 1)
    assert render(result.folder, result.verdict).startswith("192.0.2.21:6379 lost leadership at 03:44:10; 192.0.2.23")
    assert result.leaders == [("sentinel-failover", 5)]


def test_several_sentinels_tell_each_outage_once(tmp_path: Path) -> None:
    """A real run: a kill, a forced failover, a pause of the primary and of s3, and a pause of every Redis."""
    gaps = summarize_history(import_paths(tmp_path, TESTS / "logs" / "sentinel-three-watchers.log").folder).gaps
    ports = [((gap.old_leader or "")[-1], (gap.new_leader or "")[-1], gap.cause) for gap in gaps]
    assert ports == [("1", "2", "silent"), ("2", "3", "transferred"), ("3", "2", "silent"), ("2", "2", "silent")]
    assert (gaps[-1].at_least_ns or 0) > 8 * 10**9  # s3 saw only its last 2.4 s
    assert all((gap.at_least_ns or 0) / 1e9 <= true_s for gap, true_s in zip(gaps, (3.4, 0.5, 5.2, 12.2), strict=True))


@pytest.mark.parametrize(
    ("script", "expected"),
    [
        ("0 +sdown; 1 -sdown; 2 +sdown; 4 -sdown", [(1, True), (2, True)]),
        ("0 +sdown; 600 +odown; 605 -sdown", [(5, False)]),
        ("0 +sdown; 0 +odown; 9 -failover-abort-no-good-slave", [(9, False)]),
    ],
)
def test_one_sentinel_s_word_is_no_outage(tmp_path: Path, script: str, expected: list[tuple[int, bool]]) -> None:
    events = map(str.split, script.split(";"))
    log = "".join(f"9:X 04 Mar 2031 {clock(at)[:-3]} # {event} master m 192.0.2.1 6379\n" for at, event in events)
    assert [(gap.length_ns / 1e9, gap.is_partial) for gap in incident_of(tmp_path, a=log).gaps] == expected


@pytest.mark.parametrize(
    ("messages", "expected"),
    [
        (
            [
                "no action. I am (b), a secondary, and following a leader (a)",
                "promoted self to leader by acquiring session lock",
                "updated leader lock during promote",
            ],
            ("a", "b", "unknown", 20),
        ),
        (
            [
                "no action. I am (b), the leader with the lock",
                "starting primary after failure",
                "Lock owner: b; I am b",
            ],
            ("b", "b", "failed", 20),
        ),
    ],
)
def test_patroni_s_lock_alone_makes_no_primary(tmp_path: Path, messages: list[str], expected: object) -> None:
    lines = enumerate([*messages, "no action. I am (b), the leader with the lock"])
    log = "".join(f"2031-03-04 10:00:{index}0,000 INFO: {message}\n" for index, message in lines)
    assert changes(incident_of(tmp_path, b=log)) == [expected]
