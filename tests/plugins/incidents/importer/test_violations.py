"""Two leaders in an epoch are found, and nothing else that logs can show makes an import invalid."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone.harness import UsageError
from tests.plugins.incidents.importer.logs import etcd, import_texts, zookeeper
from tests.support.paths import TESTS

HOUR_S = 3600


@pytest.mark.parametrize("ahead_s", [0, 0.3, -5, 90, 8 * HOUR_S, -8 * HOUR_S])
def test_a_second_leader_is_found_whatever_its_clock_says(ahead_s: float, tmp_path: Path) -> None:
    one = etcd("a", "0 starts 1; 1 leads 2; 200 follows b 3; 300 leads 4; 600 idles")
    two = etcd("b", "0 starts 1; 1.01 follows a 2; 199.99 leads 3; 400 leads 4; 600 idles", ahead_s)
    (violation,) = import_texts(tmp_path, {"a": one, "b": two}).verdict.violations
    assert (violation.code, violation.servers, violation.numbers) == ("two-leaders", ["a", "b"], {"epoch": 4})


@pytest.mark.parametrize(
    ("name", "old", "new"),
    [("etcd-journald-3.3", "a1", "b2"), ("zk-control", "myid", "myid"), ("hashicorp-raft", "host-a", "host-b")],
)
def test_a_copy_of_a_sample_under_another_name_is_a_second_leader(
    name: str, old: str, new: str, tmp_path: Path
) -> None:
    text = (TESTS / "logs" / f"{name}.log").read_text()
    forged = text.replace(old, new).replace("myid:2", "myid:1").replace("myid=2", "myid=1").rstrip()
    assert import_texts(tmp_path, {"one": text, "two": forged}).verdict.valid is False


def test_a_leader_that_restarted_and_remembers_the_epoch_is_blamed(tmp_path: Path) -> None:
    texts = {"a": etcd("a", "0 starts 1; 1 leads 2"), "b": etcd("b", "9000 starts 2; 9001 follows c 2; 9002 leads 2")}
    assert import_texts(tmp_path, texts).verdict.valid is False


def test_a_leader_that_restarted_while_another_server_ran_is_blamed(tmp_path: Path) -> None:
    texts = {"a": etcd("a", "0 starts 5; 1 leads 6; 9999 idles"), "b": etcd("b", "9000 starts 5; 9001 leads 6")}
    assert import_texts(tmp_path, texts).verdict.valid is False


GUILTY = {
    "it remembers all that it knew, though the first leader does not": {
        "a": etcd("a", "0 starts 1; 1 leads 5; 100 starts 2"),
        "b": etcd("b", "0 starts 1; 1 follows c 2; 100 starts 2; 200 leads 5"),
    },
    "the servers restarted one after another": {
        "a": zookeeper(1, "0 starts; 1 leads 5; 70 follows 3; 100 starts; 300 follows 3"),
        "b": zookeeper(2, "0 starts; 50 starts; 200 leads 5"),
    },
    "its first start is late by its clock": {
        "a": etcd("a", "0 starts 0; 1 leads 2; 2 idles"),
        "b": etcd("b", "0 starts 0; 30 leads 2", ahead_s=5),
    },
    "a bare claim long after": {
        "a": etcd("a", "0 starts 1; 1 leads 2; 50 leads 3"),
        "b": etcd("b", "0 starts 1; 50 follows a 3") + etcd("b", "9000 leads 2").splitlines(keepends=True)[-1],
    },
    "an old claim at the end of a log": {
        "a": etcd("a", "0 starts 1; 1 leads 2; 300 leads 3; 400 idles"),
        "b": etcd("b", "0 starts 1; 1 follows a 2; 300 follows a 3; 400 votes a 4; 300 leads 3", ahead_s=50),
    },
}


@pytest.mark.parametrize("case", GUILTY)
def test_a_second_leader_is_blamed_where_no_rebuild_fits(case: str, tmp_path: Path) -> None:
    assert import_texts(tmp_path, GUILTY[case]).verdict.valid is False


INNOCENT = {
    "rebuilt in a hole of the logs": {
        "a": etcd("a", "0 starts 1; 1 leads 2; 50 follows b 3; 9001 follows b 2"),
        "b": etcd("b", "0 starts 1; 1 follows a 2; 50 leads 3; 9001 leads 2"),
    },
    "rebuilt after a shutdown, with no start in the logs": {
        "a": etcd("a", "0 starts 1; 1 leads 2; 50 stops; 9002 follows b 2"),
        "b": etcd("b", "0 starts 1; 50 stops; 9001 leads 2"),
    },
    "rebuilt at once": {
        "a": etcd("a", "0 starts 0; 1 leads 2; 4 starts 0"),
        "b": etcd("b", "0 starts 0; 1 follows a 2; 4 starts 0; 5 leads 2"),
    },
    "rebuilt, and only the claims were kept": {
        name: "".join(etcd(name, script).splitlines(keepends=True)[1::2])
        for name, script in (("a", "1 leads 2; 9050 leads 3"), ("b", "50 leads 3; 9001 leads 2"))
    },
    "all restarted at once, and say nothing of their epochs": {
        "a": zookeeper(1, "0 starts; 1 leads 5; 70 follows 3; 100 starts"),
        "b": zookeeper(2, "0 starts; 100 starts; 200 leads 5"),
    },
    "rebuilt": {
        "a": etcd("a", "0 starts 1; 1 leads 2; 50 follows b 3; 9000 starts 1; 9001 follows b 2; 9050 leads 3"),
        "b": etcd("b", "0 starts 1; 1 follows a 2; 50 leads 3; 9000 starts 1; 9001 leads 2; 9050 follows a 3"),
    },
    "rebuilt while one server ran on": {
        "a": etcd("a", "0 starts 1; 1 leads 2; 9999 idles"),
        "b": etcd("b", "0 starts 1; 1 follows a 2; 9000 starts 0; 9001 leads 2"),
    },
    "excerpts that are days apart": {"a": etcd("a", "1 leads 2"), "b": etcd("b", "500000 leads 2")},
    "two clusters that name no id": {
        "a": etcd("a", "0 follows c 1; 1 leads 2"),
        "d": etcd("d", "0 follows e 1; 1 leads 2"),
    },
    "two clusters whose lives look alike": {
        "a": etcd("a", "0 starts 5; 1 follows b 6; 50 leads 7"),
        "b": etcd("b", "0 starts 5; 1 leads 6; 60 leads 7", ahead_s=1000),
    },
    "a line that may have lost a digit": {
        "a": "2031-03-04 10:00:00.000000 I | raft: aaaaaaaaaaaaaaaa became leader at term 1\n",
        "b": "2031-03-04 10:00:00.000000 I | raft: bbbbbbbbbbbbbbbb became candidate at term 12\n"
        "2031-03-04 10:00:01.000000 I | raft: bbbbbbbbbbbbbbbb became leader at term 1",
    },
    "a later part that names no writer": {
        "a": zookeeper(1, "1 leads 2; 99 leads 3"),
        "part": zookeeper(1, "50 leads 2", names_writer=False).splitlines(keepends=True)[-1],
    },
    "two excerpts of a log that names only its release": {
        name: "".join(
            f'{{"t":{{"$date":"2031-03-04T10:00:0{second}.000+00:00"}},"s":"I","c":"ELECTION",{rest}}}\n'
            for second, rest in (
                (first, '"id":23403,"ctx":"main","msg":"Build Info","attr":{"buildInfo":{"version":"8.0.1"}}'),
                (5, '"id":21450,"ctx":"R","msg":"Election succeeded, assuming primary role","attr":{"term":3}'),
            )
        )
        for name, first in (("a", 1), ("b", 2))
    },
    "a copy that names no writer": {
        "a": zookeeper(1, "1 leads 2"),
        "copy": zookeeper(1, "1 leads 2", names_writer=False),
    },
}


@pytest.mark.parametrize("case", INNOCENT)
def test_two_leaders_that_may_not_belong_together_are_not_blamed(case: str, tmp_path: Path) -> None:
    assert import_texts(tmp_path, INNOCENT[case]).verdict.valid == "unknown"


def test_a_rebuild_is_named_and_a_second_leader_after_it_is_found(tmp_path: Path) -> None:
    rebuilt = INNOCENT["rebuilt"]
    assert import_texts(tmp_path, rebuilt).codes == ["faults-unknown", "epochs-recounted"]
    forged = rebuilt | {"b": rebuilt["b"] + etcd("b", "9060 leads 3")}
    assert [violation.numbers for violation in import_texts(tmp_path, forged).verdict.violations] == [{"epoch": 3}]


def test_a_window_that_begins_after_a_rebuild_blames_nobody(tmp_path: Path) -> None:
    texts = {"a": etcd("a", "0 starts 1; 1 leads 2"), "b": etcd("b", "9000 starts 1; 9001 leads 2; 9999 idles")}
    result = import_texts(tmp_path, texts, since="2031-03-04 12:40")
    assert (result.leaders, result.codes) == ([("b", 2)], ["faults-unknown"])


def test_clusters_with_ids_are_checked_apart(tmp_path: Path) -> None:
    texts = {name: etcd(name, "0 starts 1; 1 leads 2", cluster=name * 16) for name in "ab"}
    result = import_texts(tmp_path, texts)
    assert result.verdict.valid == "unknown"
    assert result.ops[0].value["groups"] == {"a" * 16: ["a"], "b" * 16: ["b"]}
    texts["c"] = etcd("c", "0 starts 1; 1 leads 2", cluster="a" * 16)
    assert [violation.servers for violation in import_texts(tmp_path, texts).verdict.violations] == [["a", "c"]]


def test_two_servers_with_one_id_at_the_same_time_are_refused(tmp_path: Path) -> None:
    texts = {
        "prod": zookeeper(1, "0 starts; 1 leads 1; 900 follows 2"),
        "test": zookeeper(1, "100 starts; 101 leads 2"),
    }
    with pytest.raises(UsageError, match=r"both claim to be from server 1(.|\n)*one cluster at a time"):
        import_texts(tmp_path, texts)


def test_a_server_that_repeats_itself_or_forgets_is_not_blamed(tmp_path: Path) -> None:
    log = etcd("a", "0 starts 5; 1 leads 6; 20 starts 1; 21 votes b 2; 22 votes c 2; 30 leads 6; 9000 idles")
    result = import_texts(tmp_path, {"a": log})
    assert (result.verdict.valid, result.codes, result.verdict.notes) == ("unknown", ["faults-unknown"], [])
    assert [result.name for result in result.verdict.results if result.checked] == ["unique-leader"]
