"""`import` says only what the lines prove, however the file was saved.  All lines here are made up."""

from __future__ import annotations

import re
import tomllib
from pathlib import Path
from typing import NamedTuple

import pytest

from onethrone.errors import UsageError
from onethrone.plugins.incidents.analysis.summarize import summarize_history
from onethrone.plugins.incidents.analysis.summary_file import Incident
from onethrone.plugins.incidents.importer import guess
from onethrone.plugins.incidents.report.terminal_text import brief, render
from onethrone.plugins.incidents.report.view import incident_view
from tests.plugins.incidents.importer.logs import Import, import_paths, import_texts
from tests.support.paths import TESTS

SENTINEL = "3:X 09 Jun 2031 {}.000 # {}"
PATRONI = "2031-06-09 {},000 INFO: {}"
PLAIN = "2031-06-09T{}.000Z {}"
A, B = "192.0.2.1 6379", "192.0.2.2 6379"
LEADS = "no action. I am (a), the leader with the lock"
DEMOTES = "demoting self because I do not have the lock and I was a leader"


class Summary(NamedTuple):
    result: Import
    incident: Incident
    text: str
    details: str
    targets: list[str]

    @property
    def headline(self) -> str:
        return self.text.splitlines()[0]


def log(layout: str, *lines: str) -> str:
    """A log from lines such as "10:01:30 message"."""
    return "".join(layout.format(line[:8], line[9:]) + "\n" for line in lines)


def summary_of(result: Import) -> Summary:
    incident, schedule = summarize_history(result.folder), result.folder / "schedule.toml"
    guess.write(result.folder, incident)
    faults = tomllib.loads(schedule.read_text())["fault"] if schedule.exists() else []
    texts = (show(result.folder, result.verdict, incident) for show in (brief, render))
    return Summary(result, incident, *texts, [fault["targets"] for fault in faults])


def imported(folder: Path, **logs: str) -> Summary:
    return summary_of(import_texts(folder, logs))


def switches(count: int) -> str:
    pairs = [f"{A} {B}", f"{B} {A}"]
    return log(SENTINEL, *(f"10:{3 * n:02}:00 +switch-master m {pairs[n % 2]}" for n in range(count)))


@pytest.mark.parametrize("port", [26379, 5001])
def test_unreachable_sentinels_are_not_replicas(tmp_path: Path, port: int) -> None:
    one, two = (f"sdown sentinel {digit * 40} 192.0.2.{digit} {port} @ m {A}" for digit in "78")
    lines = f"10:00:00 +{one}", f"10:00:04 +{two}", "10:00:10 +tilt #tilt mode entered"
    lines += "10:00:20 +tilt #tilt mode entered", "10:00:50 -tilt #tilt mode exited", f"10:00:51 -{one}"
    summary = imported(tmp_path, s=log(SENTINEL, *lines))
    assert summary.targets == ["sentinel", "sentinel except @f1"]
    assert "no report that the primary, 192.0.2.1:6379, was down" in summary.headline
    assert re.search(r"could not reach Sentinels \S+ and \S+, first at 10:00:00", summary.text)
    assert "TILT mode at 10:00:10, and stayed in it for 40.0 s" in summary.text


def test_a_sentinel_and_the_primary_that_fail_together_each_get_a_fault(tmp_path: Path) -> None:
    lines = f"10:00:00 +sdown sentinel {'7' * 40} 192.0.2.1 26379 @ m {A}", f"10:00:01 +sdown master m {A}"
    lines += f"10:00:02 +odown master m {A} #quorum 2/2", f"10:00:04 +switch-master m {A} {B}"
    assert imported(tmp_path, s=log(SENTINEL, *lines)).targets == ["sentinel", "leader"]


def test_an_aborted_failover_does_not_end_the_primary(tmp_path: Path) -> None:
    lines = f"10:00:00 +try-failover master m {A}", f"10:00:01 -failover-abort-no-good-slave master m {A}"
    summary = imported(tmp_path, s=log(SENTINEL, *lines))
    assert (summary.incident.gaps, summary.headline) == ([], "A failover failed at 10:00:01.")


@pytest.mark.parametrize(
    "logs",
    [
        {"a": [f"09:00:00 {LEADS}", "09:59:50 acquired session lock as a leader", "10:00:00 Lock owner: b; I am a"]},
        {"a": ["10:00:00 Lock owner: b; I am a"]},
        {"a": [f"09:59:50 {LEADS}"], "b": ["10:00:00 promoted self to leader by acquiring session lock"]},
    ],
    ids=["one log", "an excerpt", "two logs"],
)
def test_a_takeover_before_a_demotion_is_a_possible_overlap(tmp_path: Path, logs: dict[str, list[str]]) -> None:
    logs = logs | {"a": [*logs["a"], f"10:00:06 {DEMOTES}", "10:00:09 Lock owner: b; I am a"]}
    summary = imported(tmp_path, **{name: log(PATRONI, *lines) for name, lines in logs.items()})
    assert summary.headline == (
        "b held the lock by 10:00:00, before a logged stepping down at 10:00:06. There may have been two primaries."
    )
    assert (len(summary.incident.gaps), "no leader for" in summary.text + summary.details) == (1, False)
    assert summary.result.verdict.valid == "unknown"


def test_a_primary_that_never_steps_down_may_overlap(tmp_path: Path) -> None:
    summary = imported(tmp_path, a=log(PATRONI, f"10:00:00 {LEADS}", "10:00:10 Lock owner: b; I am a"))
    assert "b held the lock by 10:00:10, but Onethrone found no sign of a stepping down" in summary.headline


def test_a_demotion_before_a_takeover_is_no_overlap(tmp_path: Path) -> None:
    lines = f"10:00:00 {LEADS}", "10:00:10 demoted self because DCS is not accessible", "10:00:40 Lock owner: b; I am a"
    (gap,) = imported(tmp_path, a=log(PATRONI, *lines)).incident.gaps
    assert (gap.new_leader, gap.is_overlap, gap.demoted) == ("b", False, None)


def test_the_holder_of_the_lock_need_not_be_the_primary(tmp_path: Path) -> None:
    lines = "10:00:00 Lock owner: a; I am a", "10:00:02 not promoting because failed to update leader lock in DCS"
    incident = imported(tmp_path, a=log(PATRONI, *lines)).incident
    assert (incident.leaders, [gap.old_leader for gap in incident.gaps if gap.old_leader]) == ([], [])


def test_a_promotion_may_finish_before_the_next_line(tmp_path: Path) -> None:
    lines = "10:00:00 promoted self to leader by acquiring session lock", "10:00:01 updated leader lock during promote"
    summary = imported(tmp_path, a=log(PATRONI, *lines, f"10:00:11 {LEADS}"))
    assert summary.headline.startswith("a was primary by 10:00:11")
    assert (summary.incident.gaps[0].at_least_ns or 0) <= 10**9


def test_a_few_failovers_are_all_shown(tmp_path: Path) -> None:
    summary = imported(tmp_path, s=switches(3))
    assert "3 failovers between 10:00:00 and 10:06:00" in summary.text
    assert (summary.text.count("+switch-master"), "leaves out" in summary.text) == (3, False)
    assert "no leader for" not in summary.text + summary.details


def test_the_failovers_that_are_left_out_are_counted(tmp_path: Path) -> None:
    text = imported(tmp_path, s=switches(9)).text
    assert f"leaves out {9 - text.count('+switch-master')} failovers" in text


def test_a_reconnect_is_not_an_election(tmp_path: Path) -> None:
    follows = "[info] <0.1.0> queue '{0}' in vhost '/': detected a new leader {{'%2F_{0}',rabbit@b}} in term 5"
    summary = imported(tmp_path, a=log(PLAIN, *(f"10:00:00 {follows.format(queue)}" for queue in "xy")))
    assert ("found no election" in summary.text, "elected" in summary.text + summary.details) == (True, False)


def test_a_leader_leads_until_the_last_line_that_only_a_leader_logs(tmp_path: Path) -> None:
    lines = (f"{at} [WRN] APP: raft: Failed to contact b in 2.5s" for at in ("10:00:00", "10:05:00", "10:05:03"))
    summary = imported(tmp_path, a=log("[9] 2031/06/09 {}.000000 {}", *lines))
    assert summary.result.imported.system == "hashicorp-raft"
    assert summary.headline.startswith("a was last seen as leader at 10:05:03")
    assert "a could not reach server b" in summary.text


def test_a_lost_peer_need_not_have_been_the_leader(tmp_path: Path) -> None:
    lines = "10:00:00 [info] <0.1.0> node rabbit@c down: connection_closed", "10:00:00 [info] <0.1.0> {} with noproc"
    follows = "10:00:02 [info] <0.1.0> queue 'x' in vhost '/': detected a new leader {x,rabbit@b} in term 5"
    again = "10:09:00 [info] <0.1.0> queue 'y' in vhost '/': detected a new leader {y,rabbit@c} in term 2"
    text = log(PLAIN, lines[0], lines[1].format("queue 'x' in vhost '/': Leader monitor down"), follows, again)
    assert [gap.old_leader for gap in imported(tmp_path, a=text).incident.gaps] == [None]


@pytest.mark.parametrize("first", [[f"02:50:00 Sentinel ID is {'a' * 40}", f"02:50:01 +monitor master m {A}"], []])
def test_a_clock_that_steps_back_is_no_second_server(tmp_path: Path, first: list[str]) -> None:
    lines = f"02:59:40 +sdown master m {A}", f"02:59:40 +odown master m {A}", f"02:00:30 +switch-master m {A} {B}"
    summary = imported(tmp_path, s=log(SENTINEL, *first, *lines))
    (gap,) = summary.incident.gaps
    assert (len(summary.result.imported.servers), gap.at_most_ns) == (1, None)
    assert ("02:59:40" in summary.headline, "jump back" in summary.text) == (True, True)


def test_no_length_is_exact_across_a_step_of_the_clock(tmp_path: Path) -> None:
    lines = f"02:59:00 {LEADS}", "02:59:40 switchover: demoting myself", "02:59:45 starting after demotion in progress"
    lines += ("02:00:30 promoted self to leader by acquiring session lock",)
    (gap,) = imported(tmp_path, a=log(PATRONI, *lines)).incident.gaps
    assert (gap.at_most_ns, gap.is_uncertain) == (None, True)


def test_joined_logs_are_two_servers_if_they_name_themselves(tmp_path: Path) -> None:
    logs = (log(SENTINEL, f"10:00:00 Sentinel ID is {own * 40}", f"10:05:00 +sdown master m {A}") for own in "ab")
    assert len(imported(tmp_path, both="".join(logs)).result.imported.servers) == 2


@pytest.mark.parametrize("name", ["s 1.log", "s.1.log", "s.prod (2).LOG", "s.log.txt"])
def test_the_name_the_mark_and_the_line_ends_do_not_matter(tmp_path: Path, name: str) -> None:
    (tmp_path / name).write_text(switches(2), encoding="utf-8-sig", newline="\r\n")
    summary, clean = summary_of(import_paths(tmp_path, tmp_path / name)), imported(tmp_path, s=switches(2))
    (host,), (file,) = summary.result.imported.servers, summary.result.imported.files
    assert (summary.headline, file.understood, file.notes) == (clean.headline, 2, [])
    assert [gap.plain() for gap in summary.incident.gaps] == [gap.plain() for gap in clean.incident.gaps]
    assert not host.lower().endswith(".log")


@pytest.mark.parametrize(("encoding", "cause"), [("utf-16", "encoded in UTF-16"), ("utf-16-be", "not a text file in")])
def test_another_encoding_is_refused_with_its_cause(tmp_path: Path, encoding: str, cause: str) -> None:
    (tmp_path / "s.log").write_text(switches(2), encoding=encoding)
    with pytest.raises(UsageError, match=cause):
        import_paths(tmp_path, tmp_path / "s.log")


FOLLOWS = "no action. I am (b), a secondary, and following a leader (a)"
PROMOTES = "promoted self to leader by acquiring session lock"
KLOG = "I0609 {}.000000       1 leaderelection.go:250] {}"
HELD = "lock is held by a_5f3a81c2 and has not yet expired"
REDIS = "3:S 09 Jun 2031 {}.000 * {}"
NATS = "[7] 2031/06/09 {}.000000 [INF] {}"
BELIEFS = {
    "Patroni": log(PATRONI, f"10:00:00 {FOLLOWS}", f"10:00:10 {FOLLOWS}", f"10:00:12 {PROMOTES}"),
    "Patroni 1": log(
        PATRONI,
        "10:00:00 Lock owner: a; I am b",
        "10:00:00 no action.  i am a secondary and i am following a leader",
        f"10:00:02 {PROMOTES}",
    ),
    "a long lease": log(
        KLOG,
        "10:00:00 attempting to acquire leader lease ns/one...",
        f"10:00:01 {HELD}",
        "10:00:01 failed to acquire lease ns/one",
        "10:02:00 successfully acquired lease ns/one",
    ),
    "Redis Cluster": log(
        REDIS,
        f"10:00:00 Configuration change detected. Reconfiguring myself as a replica of {'a' * 40}",
        "10:01:00 Starting a failover election for epoch 7.",
        "10:01:01 Failover election won: I'm the new master.",
    ),
}


@pytest.mark.parametrize("name", BELIEFS)
def test_a_follower_without_a_quorum_does_not_prove_its_leader_alive(tmp_path: Path, name: str) -> None:
    summary = imported(tmp_path, b=BELIEFS[name])
    (gap,) = (gap for gap in summary.incident.gaps if gap.old_leader)
    assert (gap.last_seen, gap.at_most_ns) == (None, None)
    assert not re.search(r"was still|at most|, for \d|until at least", summary.text + summary.details)


def test_a_follower_does_not_show_how_long_its_leader_led(tmp_path: Path) -> None:
    summary = imported(tmp_path, b=log(PATRONI, f"10:00:00 {FOLLOWS}", "10:00:20 something else"))
    assert summary.headline.startswith("b named a as primary at 10:00:00")
    assert "  10:00:00.000  a, according to b\n" in summary.details


def test_the_end_of_a_followers_log_is_no_sign_of_its_leader(tmp_path: Path) -> None:
    b = log(PATRONI, f"10:00:00 {FOLLOWS}", "10:00:20 something else")
    summary = imported(tmp_path, b=b, c=log(PATRONI, "10:09:00 Error communicating with DCS"))
    assert "was still" not in summary.text


def test_a_failure_to_take_the_lock_is_no_answer_of_the_lock_service(tmp_path: Path) -> None:
    lines = "10:00:00 demoted self after trying and failing to obtain lock", "10:00:01 Lock owner: a; I am a"
    assert [gap.cause for gap in imported(tmp_path, a=log(PATRONI, *lines)).incident.gaps] == ["resigned"]


def test_a_lost_lock_is_the_belief_of_its_holder(tmp_path: Path) -> None:
    summary = imported(tmp_path, a=log(PATRONI, f"10:00:00 {LEADS}", f"10:00:05 {DEMOTES}"))
    assert "a believed that it no longer held the lock" in summary.text


@pytest.mark.parametrize("end", [[], [f"10:00:09 -sdown master m {A}"]], ids=["open", "back"])
def test_a_primary_that_is_down_is_the_opinion_of_a_sentinel(tmp_path: Path, end: list[str]) -> None:
    lines = f"10:00:00 +odown master m {A} #quorum 2/2", f"10:00:02 +try-failover master m {A}"
    summary = imported(tmp_path, s=log(SENTINEL, *lines, *end), t=log(SENTINEL, f"10:00:01 +monitor master m {B}"))
    assert summary.headline.startswith("s considered 192.0.2.1:6379 down")
    assert not re.search(r"no (leader|primary) f", summary.text + summary.details)
    assert "was reported down by s." in (summary.result.folder / "schedule.toml").read_text()
    view = incident_view(summary.result.folder, summary.result.verdict)
    assert (view is not None, view and view.longest) == (True, None)


def test_the_election_of_one_server_is_only_its_own_outage(tmp_path: Path) -> None:
    lines = "10:00:00 Starting a failover election for epoch 7.", "10:00:01 Failover election won: I'm the new master."
    summary = imported(tmp_path, b=log(REDIS, "10:00:00 Manual failover user request accepted.", *lines))
    assert (summary.headline, "b had no leader for" in summary.details) == ("b became primary at 10:00:01.", True)
    view = incident_view(summary.result.folder, summary.result.verdict)
    assert (view is not None, view and view.longest) == (True, None)


@pytest.mark.parametrize("first", [[], [f"09:59:59 +odown master m {A} #quorum 2/2"]], ids=["manual", "outage"])
def test_a_failed_failover_is_told_once(tmp_path: Path, first: list[str]) -> None:
    lines = f"10:00:00 +try-failover master m {A}", f"10:00:01 -failover-abort-no-good-slave master m {A}"
    assert imported(tmp_path, s=log(SENTINEL, *first, *lines)).details.count("failover failed") == 1


def test_a_peer_gets_no_port_that_its_lines_lack(tmp_path: Path) -> None:
    lines = "10:00:00 192.0.2.7:50123 - rid:9 - Router connection closed: Write Error"
    summary = imported(tmp_path, a=log(NATS, lines, "10:00:01 JetStream cluster no metadata leader"))
    assert ("to 192.0.2.7 were closed" in summary.text, "6222" in summary.details) == (True, False)


ABOUT_ALL_LINES = re.compile(
    r"logs (do not (say|name|show (?!which faults))|show no|end without)|end of the logs|not in the logs"
    r"|\bno line|not about elections|in the logs has|(leader|primary) in the logs|in these logs|is shown|Only \S+ saw"
    r"|did not (log|restart)|\bnever (?!pass)",
    re.IGNORECASE,
)


@pytest.mark.slow
@pytest.mark.parametrize("path", sorted(TESTS.glob("logs/*.log")), ids=lambda path: path.stem)
def test_nothing_is_claimed_about_the_lines_that_were_not_understood(tmp_path: Path, path: Path) -> None:
    summary = summary_of(import_paths(tmp_path, path))
    schedules = [file.read_text().replace("\n# ", " ") for file in summary.result.folder.glob("schedule.toml")]
    assert not ABOUT_ALL_LINES.search(" ".join([summary.text, summary.details, *schedules]))


def test_a_log_is_not_said_to_lack_what_was_not_recognized(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="Onethrone recognized no lines about leader election"):
        imported(tmp_path, a=log(PATRONI, "10:00:00 Lock owner: a; I am a", "10:00:01 a new way to say so"))


@pytest.mark.parametrize("back", [[], ["10:05:00 Patroni global thread_pool_size = 5"]], ids=["gone", "restarts"])
def test_only_a_heartbeat_shows_that_a_primary_still_worked(tmp_path: Path, back: list[str]) -> None:
    last_words = (f"10:00:{second} some trouble" for second in (12, 20, 28))
    a = log(PATRONI, f"10:00:00 {LEADS}", f"10:00:10 {LEADS}", *last_words, *back)
    summary = imported(tmp_path, a=a, b=log(PATRONI, f"10:00:01 {FOLLOWS}", f"10:00:40 {PROMOTES}"))
    assert summary.headline.startswith("a was still primary at 10:00:10")


def test_a_replica_does_not_prolong_a_primary_whose_log_has_ended(tmp_path: Path) -> None:
    a, b = log(PATRONI, f"10:00:00 {LEADS}", f"10:00:10 {LEADS}"), log(PATRONI, f"10:00:01 {FOLLOWS}", "10:00:30 idle")
    summary = imported(tmp_path, a=a, b=b, c=log(PATRONI, "10:09:00 Error communicating with DCS"))
    assert summary.headline.startswith("a was still primary at 10:00:10")
