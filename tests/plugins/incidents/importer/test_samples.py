"""The logs of tests/logs, in the formats of public reports: each has to give its explanation."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone.plugins.incidents.analysis import summarize
from tests.plugins.incidents.importer.logs import Import, import_paths
from tests.support.paths import TESTS

LOGS = TESTS / "logs"
A, C = "a1" * 8, "c3" * 8
Z = ["10:00:00.622 2 follows 3", "10:20:00.010 2 looks", "10:20:00.231 2 is elected", "10:20:00.300 2 leads 6"]
E = [f"10:00:00.300 {A} follows {C} 7", f"10:20:01.200 {A} looks", f"10:20:01.210 {A} leads 8"]
E_IN_SECONDS = [f"10:00:00.000 {A} follows {C} 7", f"10:20:01.000 {A} looks", f"10:20:01.000 {A} leads 8"]
EXPECTED_LINES = {
    **dict.fromkeys(["zk-control", "zk-hadoop-layout", "zk-ecs-json", "zk-kubectl-prefix", "zk-cri"], Z),
    "zk-compose-interleaved": [*Z, "10:20:00.310 1 follows"],
    "zk-rotated": Z[2:],
    "zk-3.4.5": Z[2:],
    "zk-unknown-host": ["10:20:00.020 2 peer-unresolved 3", "10:20:00.220 2 looks"],
    **dict.fromkeys(["etcd-control", "etcd-capnslog-3.3", "etcd-cri", "etcd-docker-json", "etcd-glued"], E),
    **dict.fromkeys(["etcd-default-3.4", "etcd-journald-3.3"], E_IN_SECONDS),
    "nats-default-level": [
        "10:00:01.000 nats-a follows nats-c",
        "10:20:05.000 nats-a looks",
        "10:20:09.000 nats-a leads",
        "10:20:10.000 nats-a leads",
        "10:30:00.000 nats-a looks",
    ],
    "sentinel-dns": ["11:25:05.004 aaaa000011112222333344445555666677778888 peer-unresolved"],
    "zk-leader-cannot-write": ["16:05:00.331 2 disk-full"],
    "zk-zxid-rollover": ["02:00:00.190 1 leads 4", "19:30:00.420 1 looks"],
    "hashicorp-raft": ["10:20:07.020 host-a:8201 leads 8"],
    "vault-deposed": ["14:20:27.600 safe-a.example.test:8201 leads 15"],
    "consul-leader-died": ["08:52:42.015 192.0.2.11:8300 follows elm"],
    "nats-no-meta-leader": ["09:30:05.400 bus-0 looks"],
    "patroni-2.1-replica": ["22:00:00.310 pg-b follows pg-a"],
    "kafka4-pre-vote": ["10:00:00.100 0 follows 2 11", "10:20:03.104 0 follows"],
    "kraft": ["10:00:00.100 1 follows 3 7", "10:20:02.020 1 leads 8", "10:30:00.000 1 looks"],
    "k0s-etcd": [f"07:15:34.700 {A} leads 8"],
    "client-go-lease-lost": ["06:42:12.300 ? looks", "06:42:26.800 ? leads"],
    "sentinel-failover": [f"03:45:10.890 {'a' * 4}000011112222333344445555666677778888 leads 5"],
    "sentinel-three-watchers": ["12:47:43.534 8b903b880d9c3d7faee33429e672134402b4a17c leads 1"],
    "sentinel-not-elected": ["10:26:00.100 ? leads 8"],
    "patroni": ["10:00:00.100 n1 follows n3", "10:20:30.000 n1 leads", "10:30:00.000 n1 looks"],
}


def summary_lines(result: Import) -> list[str]:
    """Each state and symptom in words.  Servers go by the first name that the logs have for them."""
    names = {host: [*server.names, "?"][0] for host, server in result.imported.servers.items()}
    by_sid = {entry["sid"]: names[host] for host, entry in result.ops[0].value["ensemble"].items()}
    lines = []
    for op in result.ops:
        value = op.value
        if op.f == "symptom":
            words = [value["kind"], names.get(value.get("peer"))]
        elif op.f != "state":
            continue
        elif value["role"] == "LEADING":
            words = ["leads", value["epoch"]] if value["established"] else ["is elected"]
        else:
            words = (
                ["looks"] if value["role"] == "LOOKING" else ["follows", by_sid.get(value["leader"]), value["epoch"]]
            )
        lines.append(" ".join(map(str, filter(None, [result.wall_time(op.time)[11:], names[str(op.process)], *words]))))
    return lines


def test_every_sample_has_an_explanation() -> None:
    assert {path.stem for path in LOGS.iterdir()} == EXPECTED_LINES.keys()


@pytest.mark.slow
@pytest.mark.parametrize("name", EXPECTED_LINES)
def test_a_sample_gives_its_explanation(name: str, tmp_path: Path) -> None:
    result = import_paths(tmp_path, LOGS / f"{name}.log")
    lines = summary_lines(result)
    assert set(EXPECTED_LINES[name]) <= set(lines), lines
    assert not [line for line in lines if line.endswith("leads 7")]
    assert (result.verdict.valid, result.codes) == ("unknown", ["faults-unknown"])
    (file,) = result.imported.files
    assert file.understood + sum(file.skipped.values()) == file.lines >= len(EXPECTED_LINES[name])
    assert len(summarize.summarize_history(result.folder).leaders) >= len(result.leaders)


@pytest.mark.parametrize(
    ("name", "zone", "year", "resolution_ns"),
    [
        ("etcd-control", "stated", "stated", 1000),
        ("etcd-capnslog-3.3", "assumed", "stated", 1000),
        ("etcd-default-3.4", "assumed", "stated", 10**9),
        ("etcd-journald-3.3", "assumed", "assumed", 10**9),
    ],
)
def test_zone_year_and_precision_are_stated(
    name: str, zone: str, year: str, resolution_ns: int, tmp_path: Path
) -> None:
    result = import_paths(tmp_path, LOGS / f"{name}.log")
    (file,), assumptions = result.imported.files, " ".join(result.imported.assumptions)
    assert (file.zone, file.year, file.resolution_ns) == (zone, year, resolution_ns)
    assert ("--zone" in assumptions, "--year" in assumptions) == (zone == "assumed", year == "assumed")
    assert {op.time_error for op in result.ops if op.f == "state"} == {resolution_ns}
