"""The lookup and the protocol of Kubernetes, against a real API server."""

import contextlib
import http.client
import itertools
import json
import subprocess
import types

import pytest

from onethrone.plugins.leases.injector.lookups import kubernetes as lookup_module
from tests.plugins.leases.experiments.protocols.loopback import (
    DEADLINE_S,
    ProxiedStore,
    StoreServer,
    conda_programs,
    running_etcd,
)
from tests.support.paths import ROOT

pytestmark = pytest.mark.leases

LEASES = "/apis/coordination.k8s.io/v1/namespaces/default/leases"
PROTOBUF = "application/vnd.kubernetes.protobuf"
NAMESPACES = (f"test{number:03}" for number in itertools.count())

LOOK_UP_ON_HOST = """
import asyncio, sys
from onethrone.plugins.leases.injector.lookups.catalog import LOOKUPS
lookup = LOOKUPS["kubernetes"](lambda: asyncio.open_connection(*sys.argv[1:]), {"KUBERNETES_TOKEN": "secret"})
print(*asyncio.run(lookup.owners()))
"""


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    server = StoreServer("kubernetes", 26443, {"KUBERNETES_TOKEN": "secret"})
    folder = tmp_path_factory.mktemp("kubernetes")
    (folder / "tokens.csv").write_text("secret,onethrone,1,system:masters\n")
    with conda_programs("kubernetes-server", "1.34.3") as programs, running_etcd(folder) as etcd:
        argv = [
            programs / "kube-apiserver",
            f"--etcd-servers=http://{etcd.address}:{etcd.port}",
            f"--bind-address={server.address}",
            f"--advertise-address={server.address}",
            f"--secure-port={server.port}",
            "--cert-dir=certs",
            "--endpoint-reconciler-type=none",
            "--service-cluster-ip-range=10.96.0.0/24",
            "--token-auth-file=tokens.csv",
            "--service-account-issuer=https://onethrone",
            "--service-account-key-file=certs/apiserver.key",
            "--service-account-signing-key-file=certs/apiserver.key",
        ]
        with server.running(argv, folder):
            yield server


@contextlib.contextmanager
def experiment(server: StoreServer):
    namespace = next(NAMESPACES)
    with ProxiedStore(server, namespace, KUBERNETES_NAMESPACE=namespace) as kubernetes:
        kubernetes.wait_for(kubernetes.protocol.prepare(server.connect, server.environment))
        yield kubernetes
        kubernetes.wait_for(kubernetes.protocol.clean_up(server.connect, server.environment))


@pytest.fixture
def kubernetes(server):
    with experiment(server) as kubernetes:
        yield kubernetes


def call(kubernetes: ProxiedStore, method: str, path: str, body=None, content_type="application/json") -> dict:
    """Sends a request through the proxy, and returns the first JSON document in the reply."""
    headers = {"Authorization": "Bearer secret", "Content-Type": content_type, "Accept": "application/json"}
    with contextlib.closing(http.client.HTTPConnection(*kubernetes.endpoint, timeout=DEADLINE_S)) as connection:
        connection.request(method, path, json.dumps(body) if isinstance(body, dict) else body, headers)
        return json.loads(connection.getresponse().readline())


def hold(kubernetes: ProxiedStore, holder: str, **spec) -> dict:
    """Writes the Lease `lock`."""
    metadata = call(kubernetes, "GET", f"{LEASES}/lock")["metadata"] | {"name": "lock", "namespace": "default"}
    lease = {"metadata": metadata, "spec": {"holderIdentity": holder, "leaseDurationSeconds": 15, **spec}}
    return call(kubernetes, "PUT", f"{LEASES}/lock", lease)


def message(fields: dict[int, bytes]) -> bytes:
    """Returns a protobuf message whose fields are short strings or messages."""
    return b"".join(bytes([number << 3 | 2, len(value)]) + value for number, value in fields.items())


def protobuf_object(version: bytes, kind: bytes, fields: dict[int, bytes]) -> bytes:
    return b"k8s\0" + message({1: message({1: version, 2: kind}), 2: message(fields)})


def test_the_holder_identity_is_the_owner(kubernetes):
    key = f"{kubernetes.protocol.namespace}/lock"
    hold(kubernetes, "n2")
    first = kubernetes.names()[key]
    hold(kubernetes, "n2", renewTime="2030-01-01T00:00:00.000000Z")
    assert kubernetes.names()[key] == first
    hold(kubernetes, "n3")
    assert kubernetes.names()[key] != first
    hold(kubernetes, "")
    assert kubernetes.names() == {}


def test_a_lease_expires_by_our_clock_even_across_connections(kubernetes, monkeypatch):
    def seconds_left_at(now_s: float) -> list[float]:
        monkeypatch.setattr(lookup_module, "time", types.SimpleNamespace(monotonic=lambda: now_s))
        kubernetes.close_lookup()
        return [owner.expires_in_s for owner in kubernetes.owners().values()]

    hold(kubernetes, "n2", renewTime="2001-01-01T00:00:00.000000Z")
    assert [seconds_left_at(now_s) for now_s in (100, 110, 116, 117)] == [[15], [5], [], []]
    hold(kubernetes, "n2", renewTime="2000-01-01T00:00:00.000000Z")
    assert seconds_left_at(120) == [15]


@pytest.mark.pypy
def test_a_host_finds_the_leases_of_all_namespaces_except_those_of_the_api_server(kubernetes, server):
    hold(kubernetes, "n2")
    command = ["pypy3", "-c", LOOK_UP_ON_HOST, server.address, str(server.port)]
    output = subprocess.check_output(command, cwd=ROOT, text=True, timeout=DEADLINE_S)
    assert output.split() == [f"{kubernetes.protocol.namespace}/lock"]


def test_a_wrong_token_is_an_error(server):
    with ProxiedStore(server, KUBERNETES_TOKEN="wrong") as kubernetes, pytest.raises(OSError, match="status 401"):
        kubernetes.owners()


def test_experiments_do_not_see_each_other_and_leave_nothing_behind(kubernetes, server):
    with experiment(server) as other:
        assert hold(other, "default")["spec"]["holderIdentity"] == "default"
        call(other, "POST", "/api/v1/namespaces/default/secrets", {"metadata": {"name": "a"}})
        assert kubernetes.owners() == {}
        assert call(kubernetes, "GET", f"{LEASES}/lock")["code"] == 404

    namespace = other.protocol.namespace
    assert call(kubernetes, "GET", f"/api/v1/namespaces/{namespace}")["code"] == 404
    assert call(kubernetes, "GET", f"/api/v1/namespaces/{namespace}/secrets")["items"] == []
    assert call(kubernetes, "GET", LEASES.replace("default", namespace))["items"] == []


def test_only_the_namespace_of_a_protobuf_object_changes(kubernetes):
    fields = {1: message({1: b"default", 3: b"default"}), 2: message({1: b"default"})}
    lease = call(kubernetes, "POST", LEASES, protobuf_object(b"coordination.k8s.io/v1", b"Lease", fields), PROTOBUF)
    assert lease["metadata"]["namespace"] == kubernetes.protocol.namespace
    assert lease["metadata"]["name"] == lease["spec"]["holderIdentity"] == "default"


def test_an_event_moves_with_the_object_that_it_is_about(kubernetes):
    events = "/api/v1/namespaces/default/events"
    as_json = {"metadata": {"name": "a", "namespace": "default"}, "involvedObject": {"namespace": "default"}}
    as_protobuf = protobuf_object(b"v1", b"Event", {1: message({1: b"b", 3: b"default"}), 2: message({2: b"default"})})
    assert call(kubernetes, "POST", events, as_json)["kind"] == "Event"
    assert call(kubernetes, "POST", events, as_protobuf, PROTOBUF)["kind"] == "Event"
    assert kubernetes.request_names() == []


def test_requests_are_named_by_verb_and_resource(kubernetes):
    hold(kubernetes, "n2")
    call(kubernetes, "GET", "/apis/coordination.k8s.io/v1")
    change = call(kubernetes, "GET", f"{LEASES}?watch=true&fieldSelector=metadata.namespace%3Ddefault")
    call(kubernetes, "GET", "/api/v1/namespaces/default/pods/a/status")
    assert change["type"] == "ADDED"
    assert kubernetes.request_names() == ["GET leases", "PUT leases", "WATCH leases", "GET pods/status"]


def test_a_failed_request_is_not_executed(kubernetes):
    kubernetes.fail_next = "PUT leases"
    assert hold(kubernetes, "n2")["code"] == 500
    assert kubernetes.owners() == {}
