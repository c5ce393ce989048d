"""The lookup and the protocol of ZooKeeper, against a real server."""

import contextlib
import socket
import struct

import pytest

from onethrone.harness.systems.interface import Ensemble, Node
from onethrone.harness.workloads.zookeeper import ZooKeeperClient
from onethrone.plugins.leases.injector.lookups import zookeeper as lookup_module
from onethrone.plugins.leases.injector.lookups.interface import TooManyKeys
from onethrone.plugins.leases.systems import stores
from tests.plugins.leases.experiments.protocols.loopback import DEADLINE_S, ProxiedStore, StoreServer
from tests.support.deadlines import wait_until

pytestmark = pytest.mark.system

CREATE, DELETE, CREATE_2, CREATE_CONTAINER = 1, 2, 15, 19
PERSISTENT, EPHEMERAL, EPHEMERAL_SEQUENTIAL, CONTAINER = 0, 1, 3, 4


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    server, folder = StoreServer("zookeeper", 22181), tmp_path_factory.mktemp("zookeeper")
    (folder / "zoo.cfg").write_text(
        f"tickTime=50\nmaxSessionTimeout=60000\ndataDir={folder}\nforceSync=no\nadmin.enableServer=false\n"
        f"clientPortAddress={server.address}\nclientPort={server.port}\npreAllocSize=64\n"
    )
    java = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", "/usr/share/java/zookeeper.jar"]
    store = stores.create("zookeeper", Ensemble({"n1": Node("n1", 1, server.address, str(folder))}))
    java += [flag for flag in store.system.server("n1").argv if flag.startswith("-Dznode.")]
    with server.running([*java, "org.apache.zookeeper.server.ZooKeeperServerMain", folder / "zoo.cfg"], folder):
        yield server


@pytest.fixture
def zookeeper(server):
    with ProxiedStore(server) as zookeeper:
        yield zookeeper


def session(zookeeper: ProxiedStore) -> contextlib.closing[ZooKeeperClient]:
    connection = socket.create_connection(zookeeper.endpoint, DEADLINE_S)
    return contextlib.closing(ZooKeeperClient.connect(connection, DEADLINE_S, session_timeout_ms=60_000))


def text(value: str) -> bytes:
    return struct.pack(">i", len(value)) + value.encode()


def create(client: ZooKeeperClient, path: str, mode: int, opcode: int = CREATE) -> None:
    null_data = struct.pack(">i", -1)
    open_acl = struct.pack(">ii", 1, 31) + text("world") + text("anyone")
    client._call(opcode, text(path) + null_data + open_acl + struct.pack(">i", mode), None)


def delete(client: ZooKeeperClient, path: str) -> None:
    client._call(DELETE, text(path) + struct.pack(">i", -1), None)


def test_the_lowest_sequence_number_holds_the_lock(zookeeper):
    with session(zookeeper) as later:
        with session(zookeeper) as first:
            create(first, "/app", PERSISTENT)
            create(first, "/app/lock", CONTAINER, CREATE_CONTAINER)
            assert zookeeper.names() == {}
            create(first, "/app/lock/z-", EPHEMERAL_SEQUENTIAL)
            create(later, "/app/lock/a-", EPHEMERAL_SEQUENTIAL)

            assert list(zookeeper.names()) == ["/app/lock"]
            assert zookeeper.names()["/app/lock"].startswith(f"{first.session:x}/")
        assert zookeeper.names()["/app/lock"].startswith(f"{later.session:x}/")
    assert zookeeper.names() == {}


def test_a_plain_ephemeral_node_has_a_new_owner_when_it_is_created_again(zookeeper):
    with session(zookeeper) as client:
        create(client, "/leader", EPHEMERAL)
        first = zookeeper.names()["/leader"]
        delete(client, "/leader")
        create(client, "/leader", EPHEMERAL)
        assert zookeeper.names()["/leader"] != first


def test_a_node_that_is_deleted_during_a_lookup_gives_way_to_the_next(zookeeper, server, monkeypatch):
    read_nodes = lookup_module._read_nodes

    async def replace_the_holder_first(streams, paths, **options):
        if "/race/0000000000" in paths:
            create(client, "/race/", EPHEMERAL_SEQUENTIAL)
            delete(client, "/race/0000000000")
        return await read_nodes(streams, paths, **options)

    monkeypatch.setattr(lookup_module, "_read_nodes", replace_the_holder_first)
    with ProxiedStore(server) as other_thread, session(other_thread) as client:
        create(client, "/race", PERSISTENT)
        create(client, "/race/", EPHEMERAL_SEQUENTIAL)
        assert list(zookeeper.names()) == ["/race"]


def test_the_lookup_survives_the_expiry_of_its_session(zookeeper, monkeypatch):
    monkeypatch.setattr(lookup_module, "_SESSION_TIMEOUT_MS", 200)
    zookeeper.owners()
    reader, _ = zookeeper.lookup._streams
    wait_until(reader.at_eof)
    assert reader.at_eof()
    monkeypatch.undo()

    assert zookeeper.owners() == {}


def test_the_lookup_gives_up_on_too_many_nodes(zookeeper, monkeypatch):
    monkeypatch.setattr(lookup_module, "NODES_MAX", 2)
    with session(zookeeper) as client:
        create(client, "/a", EPHEMERAL)
        create(client, "/b", EPHEMERAL)
        with pytest.raises(TooManyKeys):
            zookeeper.owners()


def test_creates_are_named_by_whether_the_node_is_ephemeral(zookeeper):
    with session(zookeeper) as client:
        create(client, "/names", CONTAINER, CREATE_CONTAINER)
        create(client, "/names/a", EPHEMERAL)
        create(client, "/names/b", EPHEMERAL_SEQUENTIAL, CREATE_2)
        client.get_data("/zookeeper/config")
        client.get_data("/names")

    expected = ["connect", "create", "create ephemeral", "create ephemeral", "getData", "closeSession"]
    assert zookeeper.request_names() == expected


def test_a_lock_service_soon_removes_an_empty_container(zookeeper):
    with session(zookeeper) as client:
        create(client, "/empty", CONTAINER, CREATE_CONTAINER)
        create(client, "/empty/a", EPHEMERAL)
        delete(client, "/empty/a")

        def is_removed() -> bool:
            zookeeper.owners()
            return "/empty" not in zookeeper.lookup._known_paths

        wait_until(is_removed)
        assert is_removed()
