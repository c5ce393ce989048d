"""The built-in clients log in to pods that are already running, and what they cannot test is refused."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone import Run, load
from onethrone.plugins.nats import release
from onethrone.plugins.nats.settings import NatsSettings
from tests.support import images
from tests.support.kubernetes_cluster import Cluster
from tests.support.kubernetes_cluster.runs import ALLOW_CONTEXT, EXAMPLES, onethrone

pytestmark = [pytest.mark.kubernetes, pytest.mark.timeout(900)]

PASSWORD = "Tiger-4711-Lily"
ETCD = """exec etcd --name=$HOSTNAME --data-dir=/data/etcd --logger=zap --auto-tls \
    --listen-peer-urls=http://0.0.0.0:2380 --initial-advertise-peer-urls=http://$HOSTNAME.db:2380 \
    --initial-cluster=db-0=http://db-0.db:2380,db-1=http://db-1.db:2380,db-2=http://db-2.db:2380 \
    --advertise-client-urls=https://$HOSTNAME.db:2379 --listen-client-urls=https://0.0.0.0:2379"""
REDIS = """[ $HOSTNAME = db-0 ] || replica="--replicaof db-0.db 6379"
exec redis-server --requirepass $SECRET --masterauth $SECRET --repl-diskless-sync-delay 0 $replica"""
SENTINEL = """until redis-cli -h db-0.db -a $SECRET info | grep -q connected_slaves:2; do sleep 1; done
printf 'sentinel %s\\n' "resolve-hostnames yes" "monitor main db-0.db 6379 2" "auth-pass main $SECRET" \
    "down-after-milliseconds main 3000" "failover-timeout main 5000" >/data/sentinel.conf
exec redis-sentinel /data/sentinel.conf"""
ZOOKEEPER = """export ZOO_MY_ID=1${HOSTNAME#db-} ZOO_CFG_EXTRA=quorumListenOnAllIPs=true
export ZOO_SERVERS="$(for n in 0 1 2; do echo "server.1$n=db-$n.db:2888:3888;2181"; done)"
exec /docker-entrypoint.sh zkServer.sh start-foreground"""
NATS = """exec nats-server -D -js -sd /data -m 8222 -n $HOSTNAME --user app --pass $SECRET --cluster_name db \
    --cluster nats://0.0.0.0:6222 --routes nats://db-0.db:6222,nats://db-1.db:6222,nats://db-2.db:6222"""


def start(namespace: Cluster, image: str, scripts: dict[int, str], variable: str = "SECRET") -> None:
    """Starts three pods with a container for each script, and waits until each listens on its port."""
    containers = [
        {
            "name": f"port-{port}",
            "image": f"lab.invalid/{image}",
            "imagePullPolicy": "IfNotPresent",
            "command": ["sh", "-ec", script],
            "env": [{"name": variable, "value": PASSWORD}],
            "volumeMounts": [{"name": "data", "mountPath": "/data", "subPath": str(port)}],
            "readinessProbe": {"tcpSocket": {"port": port}, "periodSeconds": 2},
        }
        for port, script in scripts.items()
    ]
    labels = {"app": "db"}
    pod = {"containers": containers, "volumes": [{"name": "data", "emptyDir": {}}]}
    service = {"clusterIP": "None", "publishNotReadyAddresses": True, "selector": labels}
    stateful_set = {
        "serviceName": "db",
        "replicas": 3,
        "podManagementPolicy": "Parallel",
        "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": pod},
    }
    namespace.create(
        {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "db"}, "spec": service},
        {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"}, "spec": stateful_set},
    )
    namespace.kubectl("rollout", "status", "statefulset/db")


def attach(namespace: Cluster, folder: Path, system: str, keys: str, members: str = "app=db") -> int:
    """Isolates the leader of running pods once, and returns the exit code. `keys` go into `[kubernetes]`."""
    name = namespace.get("serviceaccount/default")["metadata"]["namespace"]
    plan, schedule = folder / "plan.toml", folder / "schedule.toml"
    plan.write_text(f'system = "{system}"\n[kubernetes]\nnamespace = "{name}"\nmembers = "{members}"\n{keys}')
    schedule.write_text('[[fault]]\ntype = "partition"\ntargets = "leader"\nfor = "12s"')
    return onethrone("run", f"--plan={plan}", f"--schedule={schedule}", f"--results={folder}", ALLOW_CONTEXT)


def run_with_writes(namespace: Cluster, folder: Path, system: str) -> Run:
    assert attach(namespace, folder, system, "allow_writes = true") == 0
    assert not [path for path in folder.rglob("*") if path.is_file() and PASSWORD.encode() in path.read_bytes()]
    run = load((folder / "latest").resolve())
    assert any(op.f == "create" and op.type == "ok" for op in run.ops())
    return run


def test_etcd_with_only_tls_is_refused(namespace: Cluster, tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    start(namespace, "etcd", {2379: ETCD})
    assert attach(namespace, tmp_path, "etcd", "allow_writes = true") == 254
    error = capfd.readouterr().err
    assert "http://127.0.0.1:2378" in error
    assert "[kubernetes]" in error


def test_etcd_is_written_to_only_if_allowed_and_twice_in_a_row(namespace: Cluster, tmp_path: Path) -> None:
    def etcdctl(*arguments: str) -> str:
        return namespace.kubectl("exec", "db-0", "--", "etcdctl", "--endpoints=127.0.0.1:2378", *arguments)

    start(namespace, "etcd", {2379: f"{ETCD},http://127.0.0.1:2378"}, "ETCD_ROOT_PASSWORD")
    etcdctl("--command-timeout=60s", "put", "mine", "1")
    assert attach(namespace, tmp_path, "etcd", "") == 0
    assert etcdctl("get", "--prefix", "").split() == ["mine", "1"]
    run_with_writes(namespace, tmp_path, "etcd")
    etcdctl("user", "add", f"root:{PASSWORD}")
    etcdctl("auth", "enable")
    run_with_writes(namespace, tmp_path, "etcd")


def test_redis_with_a_password_and_sentinel_sidecars_fails_over(namespace: Cluster, tmp_path: Path) -> None:
    """Redis overwrites its command line and environment, and no file in its container has the password."""
    start(namespace, "redis", {6379: REDIS, 26379: SENTINEL})
    assert run_with_writes(namespace, tmp_path, "redis-sentinel").failovers


def test_nats_with_a_password_gets_a_stream_of_our_own(namespace: Cluster, tmp_path: Path) -> None:
    namespace.load(images.busybox().derive("nats", {"/usr/bin/nats-server": release.program(NatsSettings().version)}))
    start(namespace, "nats", {4222: NATS})
    run_with_writes(namespace, tmp_path, "nats")


def test_zookeeper_may_name_its_peers_by_their_pods(namespace: Cluster, tmp_path: Path) -> None:
    namespace.load(images.zookeeper())
    start(namespace, "zookeeper", {2181: ZOOKEEPER})
    assert run_with_writes(namespace, tmp_path, "zookeeper").failovers


def test_sentinels_that_the_plan_leaves_out_are_named(
    namespace: Cluster, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    namespace.kubectl("apply", f"--filename={EXAMPLES}/redis-sentinel/redis.yaml")
    namespace.kubectl("rollout", "status", "statefulset/sentinel")
    assert attach(namespace, tmp_path, "redis-sentinel", 'coordinators = ["api-server"]', "app=redis") == 254
    assert 'Add "app=sentinel" to `coordinators`' in capfd.readouterr().err
