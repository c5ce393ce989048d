"""A real Kubernetes cluster for tests, whose three nodes are Linux namespaces on this machine.

    with running([images.etcd()]) as cluster, cluster.namespace() as namespace:
        namespace.kubectl("apply", "-f", "etcd.yaml")        # its pods use the image lab.invalid/etcd
        namespace.get("pod/etcd-0")["status"]["podIP"]       # "10.244.2.2"

The cluster has kubelets, containerd, kube-proxy, CoreDNS, RBAC and a default storage class. It has no route to the
outside, so pods need `imagePullPolicy: IfNotPresent`. As with a user's cluster, tests can reach only the API server,
through `Cluster.kubeconfig`. The cluster stops and deletes its folder when the test process exits, even after SIGKILL.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import secrets
import shutil
import socket
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from onethrone.harness.util.process.user_namespace import as_root
from tests.support.images import Image
from tests.support.injectors import wait_for
from tests.support.kubernetes_cluster import files
from tests.support.kubernetes_cluster.files import DEADLINE_S

NODES = ("n1", "n2", "n3")
VOLUMES_PER_NODE = 30
"""A volume is emptied before it is reused, so that no test sees the data of another."""
FOLDER_VARIABLE = "ONETHRONE_TEST_CLUSTER"
"""The environment variable with the folder of a running cluster, which tests then use instead of starting one."""
FIRST_ID = 1_900_000_000
"""If the tests run as root, the cluster's users and groups get the unused IDs from this one on."""


@dataclass(frozen=True)
class Cluster:
    """A running cluster. `folder` has the logs of its components, and commands apply to `namespace_name`."""

    folder: Path
    namespace_name: str = "default"

    @property
    def kubeconfig(self) -> Path:
        """An administrator's kubeconfig, which any `kubectl` on this machine can use."""
        return self.folder / "kubeconfig"

    @property
    def clients_folder(self) -> Path:
        """The folder with `kubectl` and `helm`, to add to PATH."""
        return self.folder / "clients"

    def load(self, image: Image) -> None:
        """Makes an image available on every node, as `lab.invalid/NAME`."""
        with tempfile.TemporaryDirectory() as scratch:
            self.load_archive(files.save_image(image, Path(scratch)))

    def load_archive(self, archive: Path) -> None:
        """Imports an archive in the format of `docker save` on every node, with `ctr` as kind and k3d do."""
        for node in NODES:
            command = [f"{self.folder}/usr/bin/ctr", f"--address={self.folder}/{node}/containerd.sock"]
            command += ["--namespace=k8s.io", "images", "import", "--all-platforms", str(archive)]
            subprocess.run(command, stdout=subprocess.DEVNULL, timeout=DEADLINE_S, check=True)

    def set_max_backoff(self, max_backoff_s: int) -> None:
        """Changes the longest restart back-off. A change restarts the kubelets, which ends every `kubectl exec`."""
        for node in NODES:
            config = self.folder / node / "kubelet.yaml"
            changed = re.sub(r"(?<=maxContainerRestartPeriod: )\d+", str(max_backoff_s), config.read_text())
            if changed != config.read_text():
                self._reconfigure_kubelet(node, changed)

    def _reconfigure_kubelet(self, node: str, config: str) -> None:
        """Restarts a node's kubelet with a different configuration, and waits until that is in effect."""
        request = ("get", f"--raw=/api/v1/nodes/{node}/proxy/configz")
        before = self.kubectl(*request)
        (self.folder / node / "kubelet.yaml").write_text(config)
        (self.folder / node / "restart-kubelet").write_text("\n")
        wait_for(lambda: self.try_kubectl(*request).stdout.strip() not in ("", before), "it restarted", DEADLINE_S)

    def try_kubectl(self, *arguments: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        """Runs `kubectl`, and returns its exit code and output. Fails the test if part of the cluster has exited."""
        assert not (self.folder / "exited").exists(), f"part of the cluster has exited:\n{self.log_tails()}"
        command = [str(self.folder / "usr/bin/kubectl"), f"--kubeconfig={self.kubeconfig}", "--cache-dir=/dev/null"]
        command += [f"--namespace={self.namespace_name}", *arguments]
        return subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=DEADLINE_S, check=False)

    def kubectl(self, *arguments: str, stdin: str = "") -> str:
        """Runs `kubectl`, which must succeed, and returns its output."""
        result = self.try_kubectl(*arguments, stdin=stdin)
        assert result.returncode == 0, result.stderr
        return result.stdout.strip()

    def get(self, resource: str) -> Any:
        """Returns the parsed JSON of an object, such as "pod/etcd-0", or of a list, such as "pods"."""
        return json.loads(self.kubectl("get", resource, "--output=json"))

    def create(self, *objects: dict[str, Any]) -> None:
        """Creates these Kubernetes objects."""
        self.kubectl("create", "--validate=false", "--filename=-", stdin="\n".join(map(json.dumps, objects)))

    def wait_until_created(self, resource: str) -> None:
        """Waits until an object exists, such as "node/n1"."""
        wait_for(lambda: self.try_kubectl("get", resource).returncode == 0, f"{resource} exists", DEADLINE_S)

    @contextlib.contextmanager
    def namespace(self) -> Iterator[Cluster]:
        """Yields this cluster with a new namespace selected, and starts to delete that namespace afterward."""
        name = f"test-{secrets.token_hex(4)}"
        self.kubectl("create", "namespace", name)
        try:
            selected = Cluster(self.folder, name)
            selected.wait_until_created("serviceaccount/default")  # pods are rejected until then
            yield selected
        finally:
            self.kubectl("delete", "namespace", name, "--wait=false")

    def log_tails(self) -> str:
        """Returns the end of each component's log."""
        logs = sorted([*self.folder.glob("*.log"), *self.folder.glob("n?/*.log")])
        return "\n".join(f"--- {log}\n{log.read_text(errors='replace')[-600:]}" for log in logs)


@contextlib.contextmanager
def running(images: Sequence[Image] = (), *, max_backoff_s: int = 300) -> Iterator[Cluster]:
    """Starts a cluster whose nodes have these images, and yields it once all nodes are ready.

    `max_backoff_s` is the longest time that a kubelet waits before it restarts a container. Kubernetes uses 300.
    """
    folder = Path(tempfile.mkdtemp(prefix="onethrone-kubernetes-", dir="/var/tmp"))
    try:
        files.add_programs(folder)
        files.add_images(folder, images)
        with socket.create_server(("127.0.0.1", 0)) as placeholder:
            api_port = placeholder.getsockname()[1]
        files.add_credentials(folder, api_port)
        supervisor = _start_supervisor(folder, api_port, max_backoff_s)
    except BaseException:  # also Ctrl-C, because no supervisor exists yet that would delete the folder
        shutil.rmtree(folder)
        raise
    try:
        cluster = Cluster(folder)
        for node in NODES:
            cluster.wait_until_created(f"node/{node}")
        cluster.create(*_storage())
        cluster.kubectl("wait", "nodes", "--all", "--for=condition=Ready", f"--timeout={DEADLINE_S}s")
        yield cluster
    finally:
        supervisor.communicate(timeout=DEADLINE_S)  # this closes its input


def _start_supervisor(folder: Path, api_port: int, max_backoff_s: int) -> subprocess.Popen[bytes]:
    """Starts `supervise.sh` as root of a new user namespace."""
    environment = {
        "PATH": f"{folder}/usr/bin:{folder}/usr/sbin:/usr/sbin:/usr/bin",
        "HOME": str(folder),
        "CLUSTER": str(folder),
        "KUBECONFIG": str(folder / "internal-kubeconfig"),
        "GOGC": "300",  # less garbage collection leaves more CPU time for the system under test
        "API_PORT": str(api_port),
        "NODES": str(len(NODES)),
        "VOLUMES_PER_NODE": str(VOLUMES_PER_NODE),
        "MAX_BACKOFF_S": str(max_backoff_s),
    }
    options: dict[str, Any] = {"cwd": folder, "env": environment, "stdin": subprocess.PIPE, "start_new_session": True}
    if os.geteuid() != 0:
        return subprocess.Popen(as_root("bash", "supervise.sh"), **options)
    # The cluster's root must not be the machine's root, or the kubelets would change settings such as kernel.panic.
    subprocess.run(["chown", "-R", f"{FIRST_ID}:{FIRST_ID}", folder], timeout=DEADLINE_S, check=True)
    command = ["unshare", "--user", "sh", "-c", "read ids_are_mapped && exec bash supervise.sh"]
    supervisor = subprocess.Popen(command, user=FIRST_ID, group=FIRST_ID, extra_groups=[], bufsize=0, **options)
    proc = Path(f"/proc/{supervisor.pid}")
    wait_for(lambda: not (proc / "ns/user").samefile("/proc/self/ns/user"), "the user namespace exists")
    for name in ("uid_map", "gid_map"):
        (proc / name).write_text(f"0 {FIRST_ID} 65536")
    assert supervisor.stdin is not None
    supervisor.stdin.write(b"\n")
    return supervisor


def _storage() -> Iterator[dict[str, Any]]:
    """Yields a default storage class, and its local volumes on each node."""
    yield {
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": {"name": "local", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
        "provisioner": "kubernetes.io/no-provisioner",
        "volumeBindingMode": "WaitForFirstConsumer",
    }
    for node in NODES:
        on_node = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]}
        for number in range(1, VOLUMES_PER_NODE + 1):
            yield {
                "apiVersion": "v1",
                "kind": "PersistentVolume",
                "metadata": {"name": f"{node}-{number}"},
                "spec": {
                    "storageClassName": "local",
                    "capacity": {"storage": "100Gi"},
                    "accessModes": ["ReadWriteOnce"],
                    "local": {"path": f"/var/lib/volume-{number}"},
                    "nodeAffinity": {"required": {"nodeSelectorTerms": [on_node]}},
                },
            }
