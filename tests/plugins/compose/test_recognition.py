"""Who the members are: guessed from the file, and recognized in the logs.  And how a member's log is read in a run."""

from __future__ import annotations

import contextlib
import re
from pathlib import Path

import pytest

from onethrone.harness import UsageError
from onethrone.harness.systems import registry
from onethrone.harness.systems.interface import Node
from onethrone.harness.systems.reports import ProcessStopped, StateReport
from onethrone.plugins.compose import document, guess, recognition
from onethrone.plugins.compose.log import MemberLogParser, MemberNames
from onethrone.plugins.compose.recognition import ServiceLog
from onethrone.plugins.compose.system import formats
from onethrone.plugins.images.containers import Container, Service
from onethrone.plugins.system_files.patterns import PatternSet
from onethrone.plugins.system_files.tables import AssumedTable, SystemFile
from tests.support.paths import ROOT

SAMPLES = ROOT / "tests/plugins"


def service(name: str, image: str = "db", command: str = "", **fields: object) -> Service:
    return Service(name=name, container=Container(image=image, command=command.split()), **fields)  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("services", "members"),
    [
        ([service(name, name, "--peers=a:1,b:1,c:1") for name in "abc"] + [service("proxy", "x", "a b c")], "a b c"),
        (
            [service(name, "db", "--join=red,blue,sky") for name in ("red", "agent")]
            + [*map(service, ("blue", "sky"))],
            "blue red sky",
        ),
        ([*map(service, ("master", "replica", "guard10", "guard2", "guard1"))], "guard1 guard2 guard10"),
        ([service("a", "db:1"), service("b", "db:2"), service("c", "db@sha256:0"), service("ui", "ui")], "a b c"),
        ([*map(service, "abd"), service("c", depends_on={"d": "service_completed_successfully"})], "a b c"),
        ([service("a"), service("b"), service("ui", "ui")], ""),
        ([service(name, "redis:7", "redis-sentinel s.conf" * (name > "b")) for name in "abxyz"], "a b"),
    ],
)
def test_members_are_guessed_without_images(services: list[Service], members: str) -> None:
    assert guess.members(services) == members.split()


def logs_of(**texts: str) -> dict[str, ServiceLog]:
    logs = {name: ServiceLog(name, formats()) for name in texts}
    for name, text in texts.items():
        for line in text.splitlines():
            logs[name].feed(line)
    return logs


@pytest.mark.parametrize(("role", "may_grow"), [("", True), ("LOOKING", True), ("OBSERVING", False)])
def test_the_first_boot_waits_for_an_observer_that_has_not_found_its_leader(role: str, may_grow: bool) -> None:
    line = "2027-01-04 22:18:53,080 [myid:1] - INFO  [QuorumPeer[myid=1]:QuorumPeer@1518] - "
    logs = logs_of(a=f"{line}LEADING", b=f"{line}FOLLOWING", c=f"{line}FOLLOWING", late=f"{line}{role}")
    tier = recognition.tier_of([logs[name] for name in "abc"], logs.values(), None)
    assert tier is not None
    assert (tier.is_settled, tier.may_grow(logs.values())) == (True, may_grow)


@pytest.mark.parametrize(
    ("system", "path"),
    [
        ("zookeeper", "zookeeper/logs/recorded/3.9.3-logback.log"),
        ("zookeeper", "zookeeper/logs/recorded/3.8.0-kafka.log"),
        ("consul", "catalog/catalog_logs/consul.log"),
        ("nomad", "catalog/catalog_logs/nomad.log"),
        ("vault", "catalog/catalog_logs/vault-json.log"),
        ("mongodb", "catalog/catalog_logs/mongodb.log"),
        ("redis-sentinel", "catalog/catalog_logs/sentinel-two-masters.log"),
        ("nats", "../logs/nats-default-level.log"),
        ("patroni", "../logs/patroni.log"),
    ],
)
def test_each_format_of_import_is_recognized(system: str, path: str) -> None:
    (tier,) = recognition.tiers(logs_of(anything=(SAMPLES / path).read_text(), proxy="Loading success.\n"))
    assert (tier.format.name, tier.members) == (system, ["anything"])


def etcd(own: str, leader: str, cluster: str = "c1", *, banner: bool = True) -> str:
    role = f"{own} became leader at term 2" if own == leader else f"raft.node: {own} elected leader {leader} at term 2"
    return (
        "2031-03-04 10:00:00.000000 I | etcdmain: etcd Version: 3.4.23\n" * banner
        + f"2031-03-04 10:00:00.100000 I | etcdserver: starting member {own} in cluster {cluster}\n"
        + f"raft2031/03/04 10:00:01 INFO: {role}\n"
    )


def kraft(sid: int, *, controller: bool) -> str:
    state = "Leader(localId=1, epoch=3)" if sid == 1 else "FollowerState(fetchTimeoutMs=2000, epoch=3, leaderId=1)"
    lines = [f"[QuorumController id={sid}] Creating new QuorumController"] * controller
    lines.append(f"[RaftManager id={sid}] Completed transition to {state} from Unattached(epoch=2)")
    return "".join(f"[2031-03-04 10:00:00,100] INFO {line} (org.apache.kafka.raft.QuorumState)\n" for line in lines)


def patroni(own: str) -> str:
    role = "the leader with the lock" if own == "p1" else "a secondary, and following a leader (p1)"
    return f"2031-03-04 10:00:00,100 INFO: no action. I am ({own}), {role}\n"


STORE = {f"e{own}": etcd(own, "a") for own in "abc"}
FILE = SystemFile(compose="compose.yaml")


def test_brokers_and_agents_have_no_vote() -> None:
    kafka = {f"k{sid}": kraft(sid, controller=sid < 4) for sid in range(1, 6)}
    agent = "2031/03/04 10:00:00 [INFO] consul: New leader elected: one\n"
    assert [tier.members for tier in recognition.tiers(logs_of(agent=agent, **kafka))] == [["k1", "k2", "k3"]]


def test_another_user_of_the_raft_library_is_not_taken_for_etcd() -> None:
    assert recognition.tiers(logs_of(roach=etcd("a", "a", banner=False))) == []


@pytest.mark.parametrize(
    ("others", "choice"),
    [
        (dict.fromkeys(("pg-a", "pg-b", "pg-c"), "Traceback"), 'members = ["pg-a", "pg-b", "pg-c"]'),
        ({f"x{own}": etcd(own, "d", "c2") for own in "def"}, 'members = ["xd", "xe", "xf"]'),
    ],
)
def test_of_two_clusters_the_user_chooses_even_if_one_never_comes_up(others: dict[str, str], choice: str) -> None:
    logs = logs_of(**STORE, **others)
    with pytest.raises(UsageError, match="several clusters") as error:
        document.checked_tier(FILE, Path("compose.yaml"), logs, [], [service(name, name) for name in logs])
    assert choice in str(error.value)
    assert re.findall(r"\S+ logs: .*", str(error.value)) == ["pg-a logs: Traceback"] * ("pg-a" in others)
    assert 'members = ["ea", "eb", "ec"]' in str(error.value)


def cluster_under_test(logs: dict[str, ServiceLog], file: SystemFile = FILE) -> tuple[list[str], list[str]]:
    tier = document.checked_tier(file, Path("compose.yaml"), logs, [], [service(name, name[0], name) for name in logs])
    return tier.members, list(tier.coordinators)


def test_a_database_is_the_cluster_under_test_and_its_store_decides() -> None:
    logs = logs_of(**STORE, p1=patroni("p1"), p2=patroni("p2"), web1="", web2="")
    assert cluster_under_test(logs) == (["p1", "p2"], list(STORE))
    assert cluster_under_test(logs, SystemFile(members=("p2", "p1"))) == (["p2", "p1"], list(STORE))
    assert cluster_under_test(logs, SystemFile(members=tuple(STORE))) == (list(STORE), [])


def test_a_member_with_a_server_of_the_store_in_its_container_decides() -> None:
    logs = logs_of(p1=etcd("a", "a") + patroni("p1"), p2=etcd("b", "a") + patroni("p2"), witness=etcd("c", "a"))
    assert cluster_under_test(logs) == (["p1", "p2"], ["p1", "p2", "witness"])


def test_a_server_of_the_store_that_never_came_up_still_counts_for_its_majority() -> None:
    logs = logs_of(e1=etcd("a", "a"), e2=etcd("b", "a"), e3="", p1=patroni("p1"), p2=patroni("p2"))
    assert cluster_under_test(logs)[1] == ["e1", "e2", "e3"]


@pytest.mark.parametrize(
    ("others", "problem"),
    [
        ({"p1": patroni("p1"), "p2": "Traceback"}, "at least 2 members, but the logs show only .* Patroni on p1"),
        ({"db": "2031-03-04 10:00:00,100 ERROR: Error communicating with DCS"}, "database on db never came up"),
        ({"db": "2031-03-04 10:00:00,100 INFO: waiting on etcd"}, "db never came up\ndb logs: .*waiting on etcd"),
    ],
)
def test_a_store_does_not_stand_in_for_its_database(others: dict[str, str], problem: str) -> None:
    with pytest.raises(UsageError, match=problem):
        cluster_under_test(logs_of(**STORE, **others))


@pytest.mark.parametrize(
    ("log", "command", "is_missing"),
    [
        ("2031-03-04 10:00:00,100 ERROR: Error communicating with DCS", "sh", True),
        ("", "/launch.sh", True),
        ("", "haproxy", False),
    ],
)
def test_a_replica_without_a_role_is_not_left_out(log: str, command: str, is_missing: bool) -> None:
    logs = logs_of(**STORE, p1=patroni("p1"), p2=patroni("p2"), late=log)
    services = [service(name, command=command if name == "late" else "/launch.sh") for name in ("p1", "p2", "late")]
    services += [service(name, "etcd") for name in STORE]
    tier = document.chosen_tier(FILE, logs, services)
    assert tier is not None
    assert document.missing_members(FILE, tier, logs, services) == ["late"] * is_missing


def redis(role: str, mode: str = "standalone") -> str:
    return f"1:{role} 04 Mar 2031 10:00:00.100 * Running mode={mode}, port=6379.\n"


SENTINEL = redis("X", "sentinel") + "1:X 04 Mar 2031 10:00:00.200 # +monitor master main 10.0.0.1 6379 quorum 2\n"
SENTINELS = dict.fromkeys(("s1", "s2", "s3"), SENTINEL)


def test_redis_is_the_cluster_under_test_wherever_its_sentinels_run() -> None:
    assert cluster_under_test(logs_of(a=redis("M"), b=redis("S"), **SENTINELS)) == (["a", "b"], list(SENTINELS))
    beside = logs_of(a=redis("M") + SENTINEL, b=SENTINEL + redis("S"), witness=SENTINEL)
    assert cluster_under_test(beside) == (["a", "b"], ["a", "b", "witness"])
    assert cluster_under_test(logs_of(cache=redis("M"), **STORE)) == (list(STORE), [])


def test_sentinels_that_never_stay_up_are_quoted() -> None:
    logs = logs_of(a=redis("M"), b=redis("S"), s1="sh: /init.sh: Permission denied", idle="")
    (tier,) = recognition.tiers(logs)
    keys = document.recognized_keys(tier, logs, AssumedTable(no_deadlines="no Sentinel"))
    with pytest.raises(UsageError) as error:
        document.require_coordinators(tier, keys, Path("compose.yaml"), logs, [])
    assert re.findall(r"\S+ logs: .*", str(error.value)) == ["s1 logs: sh: /init.sh: Permission denied"]


def test_sentinels_are_never_the_cluster_under_test() -> None:
    logs = logs_of(a="", b="", **SENTINELS)
    with pytest.raises(UsageError, match='add system = "redis-sentinel"'):
        cluster_under_test(logs)
    with pytest.raises(UsageError, match="Remove `members`"):
        cluster_under_test(logs, SystemFile(members=tuple(SENTINELS)))
    assert cluster_under_test(logs, SystemFile(members=("a", "b"), system="redis-sentinel")) == (
        ["a", "b"],
        list(SENTINELS),
    )


def test_a_database_that_exits_before_its_first_usual_line_is_quoted() -> None:
    logs = logs_of(**STORE, p1="cannot create /nowhere", p2="cannot create /nowhere")
    services = [service(name, "etcd") for name in STORE] + [service(name, command="patroni") for name in ("p1", "p2")]
    with pytest.raises(UsageError, match=r"(?s)database on p1 and p2 never came up.*cannot create /nowhere"):
        document.checked_tier(FILE, Path("compose.yaml"), logs, [], services)


def test_a_store_waits_for_what_may_be_its_database() -> None:
    logs = logs_of(**STORE, p1="initdb", p2="", proxy="")
    services = [service(name, name) for name in logs]
    assert document.awaited_services(FILE, recognition.tiers(logs)[0], logs, services) == ["p1", "p2"]


def test_brokers_finished_jobs_and_single_services_are_no_second_cluster() -> None:
    kafka = {f"k{sid}": kraft(sid, controller=sid < 4) for sid in range(1, 6)}
    logs = logs_of(**kafka, seed1="done", seed2="done", ui="", proxy="")
    services = [service(name, command=f"sh -c {name}") for name in logs]
    assert len(document.checked_tier(FILE, Path("compose.yaml"), logs, [], services, ["seed1", "seed2"]).members) == 3
    assert guess.replicas([service(name, command="patroni") for name in ("east", "west")], []) == [["east", "west"]]


def test_of_two_tiers_the_chosen_one_is_tested_and_the_other_is_named() -> None:
    logs = logs_of(**{f"p{n}": patroni(f"p{n}") for n in range(1, 5)}, **STORE)
    file = SystemFile(compose="compose.yaml", members=tuple(STORE))
    tier = document.checked_tier(file, Path("compose.yaml"), logs, [])
    keys = document.recognized_keys(tier, logs, document.inspect_servers(tier, {"ea": "it is gone"}))
    assert (keys.system, keys.members) == ("etcd", ["ea", "eb", "ec"])
    assert 'members = ["p1", "p2", "p3", "p4"]' in keys.assumed.notes[0]
    assert "ea could not be inspected" in keys.assumed.no_deadlines

    other = document.chosen_tier(SystemFile(members=("p1", "p2", "p3")), logs)
    assert other is not None
    assert other.format.name == "patroni"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("other", "command", "peers", "is_standalone"),
    [
        ("solo", "", "p1 p2 p3", True),
        ("solo", "p2", "p1 p2 p3", False),
        ("solo", "", "p1 p2 p3 solo", False),
        ("solo", "", "", False),
        ("p4", "", "p1 p2 p3", False),
    ],
)
def test_a_second_leader_is_left_out_only_if_nothing_ties_it_to_the_cluster(
    other: str, command: str, peers: str, is_standalone: bool
) -> None:
    logs = logs_of(**{name: patroni(name) for name in ("p1", "p2", "p3")}, **{other: patroni("p1")})
    services = [service(name, "db", command if name == other else peers) for name in logs]
    with contextlib.nullcontext() if is_standalone else pytest.raises(UsageError, match="several leaders"):
        tier = document.checked_tier(FILE, Path("compose.yaml"), logs, [], services)
        keys = document.recognized_keys(tier, logs, AssumedTable())
        assert keys.members == ["p1", "p2", "p3"]
        assert [note.split()[0] for note in keys.assumed.notes] == ["solo"]


def test_clusters_of_one_system_are_told_apart_by_their_ids() -> None:
    logs = logs_of(**STORE, **{f"x{own}": etcd(own, "d", "c2") for own in "def"})
    assert [tier.members for tier in recognition.tiers(logs)] == [["ea", "eb", "ec"], ["xd", "xe", "xf"]]


@pytest.mark.parametrize(
    ("texts", "problem"),
    [
        ({name: etcd(name, name, f"c{name}") for name in "abc"}, "the logs show only etcd on a; etcd on b; etcd on c"),
        (STORE | {"ed": etcd("d", "d")}, "several leaders (ea and ed)"),
        (dict.fromkeys("abc", "hello\nI am the primary\nbye"), "a logs: I am the primary"),
    ],
)
def test_what_is_no_cluster_leads_to_a_system_file(texts: dict[str, str], problem: str) -> None:
    with pytest.raises(UsageError, match=r"system init --from compose\.yaml") as error:
        document.checked_tier(FILE, Path("compose.yaml"), logs_of(**texts), [])
    assert problem in str(error.value)


@pytest.mark.parametrize(
    ("other", "peers", "is_missing"),
    [
        (service("e4"), "", True),
        (service("late"), "late", True),
        (service("late", "other", "e1 e2 e3"), "late", True),
        (service("shell", "db", "e1 e2 e3"), "", False),
        (service("tracer", "other"), "tracer", False),
    ],
)
def test_a_member_that_is_slow_is_not_taken_for_a_service(other: Service, peers: str, is_missing: bool) -> None:
    logs = logs_of(e1=etcd("a", "a"), e2=etcd("b", "a"), e3=etcd("c", "a"), **{other.name: "sleeping"})
    services = [*(service(f"e{n}", command=peers) for n in (1, 2, 3)), other]
    with pytest.raises(UsageError, match="never logged a role") if is_missing else contextlib.nullcontext():
        document.checked_tier(FILE, Path("compose.yaml"), logs, [], services)
    named = SystemFile(compose="compose.yaml", members=("e1", "e2", "e3"))
    assert document.checked_tier(named, Path("compose.yaml"), logs, [], services).members == ["e1", "e2", "e3"]


def test_an_agent_that_is_named_like_the_servers_lacks_one_of_their_flags() -> None:
    servers = [service(f"c{n}", command=f"--server=c{n}") for n in (1, 2, 3)]
    others = [service("c4", command="--join=c1"), service("c5", command="--server=c5")]
    assert guess.peers([*servers, *others], ["c1", "c2", "c3"]) == ["c5"]


def test_a_broker_that_is_named_like_the_controllers_is_not_missed() -> None:
    logs = logs_of(**{f"k{sid}": kraft(sid, controller=sid < 4) for sid in range(1, 5)})
    assert document.missing_members(FILE, recognition.tiers(logs)[0], logs, [*map(service, logs)]) == []


def parsers() -> dict[str, MemberLogParser]:
    """The service n2 runs on the host n1, and so on."""
    nodes = {host: Node(host, sid, f"10.0.0.{sid}") for sid, host in enumerate(("n1", "n2"), 1)}
    names = MemberNames({"n1": service("n2"), "n2": service("n3")}, nodes, {host: [host] for host in nodes})
    none, log_format = PatternSet("patterns", {}), registry.log_format("etcd")
    return {host: MemberLogParser(lambda: log_format.reader("x"), "", host, names, none, none, none) for host in nodes}


def states(parser: MemberLogParser, text: str) -> list[tuple[str, str | None]]:
    reports = [report for line in text.splitlines() for report in parser.parse(line)]
    return [(report.role, report.leader) for report in reports if isinstance(report, StateReport)]


def test_a_leader_is_named_by_its_host_once_it_has_logged_its_id() -> None:
    n1, n2 = parsers().values()
    assert states(n2, etcd("b", "a")) == [("FOLLOWING", None)]
    assert states(n1, etcd("a", "a")) == [("LEADING", "n1")]
    assert states(n2, etcd("b", "a")) == [("FOLLOWING", "n1")]
    assert [n1.names.resolve(name, "n1") for name in ("n2:27017", "n3.lab", "10.0.0.2:8300")] == ["n1", "n2", "n2"]


def test_a_leader_that_steps_down_while_it_shuts_down_no_longer_leads() -> None:
    shutdown = (
        "2031-03-04 10:00:05.000000 N | pkg/osutil: received terminated signal, shutting down...\n"
        "raft2031/03/04 10:00:05 INFO: a became follower at term 3\n"
    )
    assert states(parsers()["n1"], etcd("a", "a") + shutdown) == [("LEADING", "n1"), ("LOOKING", None)]


@pytest.mark.parametrize(
    ("before", "exits"),
    [
        (etcd("a", "a"), 1),
        (etcd("a", "a").splitlines(keepends=True)[0], 0),
        (
            etcd("a", "a")
            + "2031-03-04 10:00:05.000000 N | pkg/osutil: received terminated signal, shutting down...\n",
            0,
        ),
    ],
    ids=["after it led", "before it joined", "after a shutdown"],
)
def test_a_restart_by_the_entrypoint_is_an_exit(before: str, exits: int) -> None:
    parser = parsers()["n1"]
    reports = [report for line in (before + etcd("a", "a")).splitlines() for report in parser.parse(line)]
    assert sum(isinstance(report, ProcessStopped) for report in reports) == exits
