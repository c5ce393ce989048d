"""How a lock service is named, and what its candidates get."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone.harness import UsageError
from onethrone.harness.systems import registry
from onethrone.harness.systems.interface import Ensemble, Node, ServerPort
from onethrone.plugins.leases.systems import stores
from tests.support.paths import ROOT

CANDIDATE = Node("n9", 9, "10.0.0.9", "/run9")
THING = """
start = "exec thingd --listen {listen}:{port}"
ports = ["{port}", 7001]
settings = { port = 7000, listen = "127.0.0.1" }
patterns.leads = 'leads (?P<epoch>\\d+)'
"""


def ensemble(count: int) -> Ensemble:
    return Ensemble({f"n{sid}": Node(f"n{sid}", sid, f"10.0.0.{sid}", "/run") for sid in range(1, count + 1)})


def thing(folder: Path, more: str = "") -> str:
    (folder / "thing.toml").write_text(THING + more)
    return str(folder / "thing.toml")


def installed(store: stores.Store) -> str:
    """The command and the files of the lock service's first server."""
    assert store.system is not None
    server = store.system.server("n1")
    return " ".join([*server.argv, *map(bytes.decode, server.read_files().values())])


@pytest.mark.parametrize("name", stores.names())
def test_a_built_in_store_exists_before_its_hosts(name: str) -> None:
    store = stores.create(name, Ensemble({}))
    assert store.name == name
    assert store.failover_deadline_s(5)[0] > 10
    assert stores.describe(name).endswith(".")


def test_etcd_listens_on_its_address_only_as_a_store() -> None:
    assert "listen-client-urls=http://127.0.0.1:2379,http://10.0.0.1:2379" in installed(
        stores.create("etcd", ensemble(1))
    )
    assert "10.0.0.1:2379" not in " ".join(registry.create("etcd", None, ensemble(3)).server("n1").command.argv)


def test_zookeeper_grants_long_sessions_only_as_a_store() -> None:
    assert "maxSessionTimeout" in installed(stores.create("zookeeper", ensemble(1)))
    assert b"maxSession" not in registry.create("zookeeper", None, ensemble(3)).server("n1").read_files()["zoo.cfg"]


def test_candidates_get_all_servers_unless_they_are_spread() -> None:
    etcd, kubernetes = stores.create("etcd", ensemble(3)), stores.create("kubernetes/token=secret", ensemble(3))
    assert etcd.uses(1) == ["n1", "n2", "n3"]
    assert etcd.environment(CANDIDATE, 1)["ONETHRONE_STORE"] == "10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379"
    assert [kubernetes.uses(index) for index in range(4)] == [["n1"], ["n2"], ["n3"], ["n1"]]
    assert kubernetes.environment(CANDIDATE, 1) == {
        "ONETHRONE_STORE": "10.0.0.2:6443",
        "KUBECONFIG": "/run9/data/kubeconfig",
        "KUBERNETES_URL": "https://10.0.0.2:6443",
        "KUBERNETES_TOKEN": "secret",
    }
    assert '"https://10.0.0.2:6443"' in kubernetes.files(CANDIDATE, 1)["kubeconfig"]


def test_the_users_release_or_build_replaces_the_default() -> None:
    def release(text: str) -> object:
        system = stores.create(text, ensemble(1)).system
        assert system is not None
        return system.profile().settings.get("version")

    assert [release(text) for text in ("etcd", "etcd@3.4.9", "etcd/program=/opt/etcd")] == ["3.4.16", "3.4.9", None]


def test_any_file_is_a_store_at_its_first_port(tmp_path: Path) -> None:
    store = stores.create(f"{thing(tmp_path)}/port=7005", ensemble(1))
    assert store.environment(CANDIDATE, 0) == {"ONETHRONE_STORE": "10.0.0.1:7005"}
    assert set(store.ports) == {ServerPort(7005), ServerPort(7001)}


def test_a_file_says_how_it_is_used_as_a_store(tmp_path: Path) -> None:
    table = '[as_store]\nport = 80\nlease_s = 3\nsettings.listen = "{address}"\nenv.THING = "{urls}"\n'
    store = stores.create(thing(tmp_path, table + "failover_leases = 1.5\nfailover_margin_s = 2"), ensemble(1))
    assert store.environment(CANDIDATE, 0)["THING"] == "http://10.0.0.1:80"
    assert (store.default_lease_s, store.failover_deadline_s(4)) == (3, (8, "1.5 leases + 2 s"))
    assert "--listen 10.0.0.1:7000" in installed(store)


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("settings.lissen = 1", "'lissen' is not defined in"),
        ("settings.port = 'high'", "port"),
        ("env.'A B' = 'x'", "environment variable name"),
        ("files.'../x' = 'x'", "inside the working directory"),
        ("lease_s = 0", "lease_s"),
    ],
)
def test_a_mistake_in_the_table_is_refused(line: str, message: str, tmp_path: Path) -> None:
    with pytest.raises(UsageError, match=message):
        stores.create(thing(tmp_path, f"[as_store]\n{line}"), ensemble(1))


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("redis", "only run on one server"),
        ("postgres", "only run on one server"),
        ("kubernets", "did you mean"),
        ("nats", "a separate leader for each group"),
        ("etcd/elektion_ms=5", "elektion_ms"),
        ("etcd/election_ms=-1", "election_ms"),
        ("etcd@3.2.17", "older than 3.4"),
        ("zookeeper@main", "must be a release"),
    ],
)
def test_an_impossible_store_of_three_is_refused(text: str, message: str) -> None:
    with pytest.raises(UsageError, match=message):
        stores.create(text, ensemble(3))


@pytest.mark.slow
@pytest.mark.parametrize("file", sorted((ROOT / "examples/leases").glob("*.toml")), ids=lambda file: file.stem)
def test_an_example_is_valid_and_listed(file: Path) -> None:
    assert registry.create(str(file), None, ensemble(6)).server("n6").read_files()
    assert f"]({file.name})" in (file.parent / "README.md").read_text()
