"""A run installs only into its own namespace, explains why a system does not start, and removes what it created."""

from __future__ import annotations

import base64
import contextlib
import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from onethrone.harness import UsageError
from onethrone.harness.plan.schema import Plan
from onethrone.harness.util import masking
from onethrone.harness.util.terminal.progress import Progress
from onethrone.plugins.kubernetes.cluster import consent, install, startup
from onethrone.plugins.kubernetes.cluster.kubectl import Object
from onethrone.plugins.kubernetes.plan.schema import KubernetesPlan
from tests.support.kubernetes_cluster import NODES, Cluster
from tests.support.kubernetes_cluster.pods import idle_pod, wait_until_ready

pytestmark = [pytest.mark.kubernetes, pytest.mark.timeout(600), pytest.mark.usefixtures("cluster")]

PASSWORD = "open-sesame-7731"
SECRET = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db"}, "stringData": {"password": PASSWORD}}
USES_SECRET = {"envFrom": [{"secretRef": {"name": "db"}}]}
SLOW_INJECTOR = """
import signal, time
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
print("started", flush=True)
signal.sigwait([signal.SIGTERM])
time.sleep(2)
print("healed", flush=True)
"""
LOOKS_UP_SECRET = """
apiVersion: v1
kind: ConfigMap
metadata: {name: found}
data:
  type: "{{ (lookup "v1" "Secret" .Release.Namespace "db").type }}"
  text: "{{ `{{ fail 1 }}` }}"
"""
REGISTRY = """
import http.server
class Refuse(http.server.BaseHTTPRequestHandler):
    def do_HEAD(self):
        print(self.headers["Authorization"], flush=True)
        self.send_response(401)
        self.send_header("WWW-Authenticate", 'Basic realm="test"')
        self.end_headers()
http.server.HTTPServer(("127.0.0.1", 5000), Refuse).serve_forever()
"""
"""Logs the credentials with which a node tries to pull an image."""


@pytest.fixture(autouse=True)
def _impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(startup, "_PATIENCE_S", dict.fromkeys(("image", "container", "node"), 0.0))
    monkeypatch.setattr(startup, "SETTLE_S", 1.0)
    monkeypatch.setattr(startup, "READY_S", 1.0)
    monkeypatch.setattr(masking, "_masks", [masking.Mask(())])


@pytest.fixture
def existing_role(namespace: Cluster) -> Iterator[str]:
    """The name of a ClusterRole of the user's, which must still be the same after the test."""
    name = namespace.namespace_name
    namespace.create(role(name, {"owner": "user"}))
    before = namespace.get(f"clusterrole/{name}")
    yield name
    after = namespace.get(f"clusterrole/{name}")
    namespace.kubectl("delete", f"clusterrole/{name}")
    assert after == before


def role(name: str, annotations: Object | None = None) -> Object:
    metadata = {"name": name, "annotations": annotations}
    return {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": metadata}


def definition(group: str, kind: str, scope: str) -> Object:
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
    plural = f"{kind.lower()}s"
    spec = {"group": group, "scope": scope, "names": {"kind": kind, "plural": plural}, "versions": [version]}
    crd = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "spec": spec}
    return crd | {"metadata": {"name": f"{plural}.{group}"}}


def member(container: Object | None = None, node: str = "n1", **metadata: str) -> Object:
    pod = idle_pod("db", container or {}, nodeSelector={"kubernetes.io/hostname": node})
    pod["metadata"] |= {"labels": {"app": "db"}, **metadata}
    return pod


def crashing_member() -> Object:
    """Returns a member that logs its password and exits. It is an init container, so the pod never looks started."""
    pod = member()
    crash = {"name": "crash", "args": ["sh", "-c", "echo wrong $password; exit 3"], **USES_SECRET}
    pod["spec"]["initContainers"] = [pod["spec"]["containers"][0] | crash]
    return pod


def write(path: Path, *objects: Object) -> str:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text("".join(f"---\n# an object\n{json.dumps(each, indent=1)}\n" for each in objects))
    return str(path)


def chart(folder: Path, *objects: Object) -> str:
    write(folder / "Chart.yaml", {"apiVersion": "v2", "name": "db", "version": "1.0.0"})
    write(folder / "templates/all.yaml", *objects)
    return str(folder)


def plan_with(context: str = "onethrone-test", members: str = "app=db", **keys: Any) -> Plan:
    table = consent.on_context(KubernetesPlan(members=members, **keys), context)
    return Plan(seed=1, system="etcd").replace(kubernetes=table)


def refusal(plan: Plan) -> str:
    with pytest.raises(UsageError) as raised, install.installed(plan, Progress(), ()):
        pass
    assert PASSWORD not in str(raised.value)
    return str(raised.value)


def remains(cluster: Cluster, resource: str) -> bool:
    found = cluster.kubectl("get", resource, "--ignore-not-found", "--output=json")
    return bool(found) and "deletionTimestamp" not in found


def test_manifests_a_chart_and_a_command_are_confined_and_removed(
    namespace: Cluster, existing_role: str, tmp_path: Path
) -> None:
    names = [f"{existing_role}-{source}" for source in ("file", "chart", "hook", "command")]
    unready = member({"readinessProbe": {"tcpSocket": {"port": 1}}}, namespace=namespace.namespace_name)
    templated, hook = member(name="{{ .Release.Name }}-{{ .Values.name }}"), {"helm.sh/hook": "pre-install"}
    plan = plan_with(
        manifests=(write(tmp_path / "db.yaml", unready, SECRET, role(existing_role), role(names[0])),),
        chart=chart(tmp_path / "a", templated, role(names[1]), role(names[2], hook)),
        values=(write(tmp_path / "values.yaml", {"name": "chosen"}),),
        command=f"kubectl run third --image=lab.invalid/busybox --image-pull-policy=Never -- sleep 1h\n"
        f"helm install other {chart(tmp_path / 'b', role(names[3]))}",
    )
    listing = "\n".join(install.describe(plan, ()))
    assert all(f"ClusterRole/{name} (cluster-wide)" in listing for name in names[:3])
    assert "PRIVILEGED" in listing
    assert PASSWORD not in listing
    with install.installed(plan, Progress(), ()) as run:
        assert {pod["metadata"]["name"] for pod in run.kubectl.get("pods")["items"]} == {"db", "test-chosen", "third"}
        assert not namespace.get("pods")["items"]
        for name in names:
            assert namespace.get(f"clusterrole/{name}")["metadata"]["ownerReferences"][0]["name"] == run.own.namespace
    created = [f"ns/{run.own.namespace}", f"ns/{run.kubectl.namespace}", *(f"clusterrole/{name}" for name in names)]
    assert [each for each in created if remains(namespace, each)] == []


def test_a_custom_resource_is_installed_with_its_definition(namespace: Cluster, tmp_path: Path) -> None:
    group = f"{namespace.namespace_name}.invalid"
    custom = {"apiVersion": f"{group}/v1", "kind": "Db", "metadata": {"name": "db"}}
    plan = plan_with(manifests=(write(tmp_path / "db.yaml", custom),), chart=chart(tmp_path / "chart", member()))
    assert "the cluster has no kind Db" in refusal(plan)
    write(tmp_path / "chart/crds/db.yaml", definition(group, "Db", "Namespaced"))
    with install.installed(plan, Progress(), ()) as run:
        assert "belongs to another run" in refusal(plan)
        assert run.kubectl.get(f"dbs.{group}/db")
    assert not remains(namespace, f"crd/dbs.{group}")


def test_a_chart_cannot_leave_its_namespace_or_replace_an_object(existing_role: str, tmp_path: Path) -> None:
    assert "Pod/db outside" in refusal(plan_with(chart=chart(tmp_path, member(namespace=existing_role))))
    hook = role(existing_role, {"helm.sh/hook": "pre-install"})
    assert "would replace the existing" in refusal(plan_with(chart=chart(tmp_path, hook)))


@pytest.mark.parametrize("is_hook", [True, False], ids=["hook", "object"])
@pytest.mark.parametrize("wanted", ['"kube-system"', ".Release.Namespace"], ids=["exists-before", "exists-later"])
def test_a_chart_cannot_hide_an_object_behind_lookup(
    namespace: Cluster, wanted: str, is_hook: bool, tmp_path: Path
) -> None:
    namespace.kubectl("create", "configmap", "settings", "--from-literal=owner=user")
    metadata: Object = {"name": "settings" if is_hook else "new", "namespace": namespace.namespace_name}
    if is_hook:
        metadata["annotations"] = {"helm.sh/hook": "pre-install"}
    outside = json.dumps({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}, indent=1)
    plan = plan_with(chart=chart(tmp_path, member()))
    condition = f'if lookup "v1" "Namespace" "" {wanted}'
    (tmp_path / "templates/hidden.yaml").write_text(f"{{{{ {condition} }}}}\n{outside}\n{{{{ end }}}}\n")
    assert f"ConfigMap/{metadata['name']} outside" in refusal(plan)
    assert namespace.get("configmap/settings")["data"] == {"owner": "user"}
    assert not remains(namespace, "configmap/new")
    if "Release" not in wanted:
        with pytest.raises(UsageError, match="outside the run's fresh namespace"):
            list(install.describe(plan, ()))


def test_a_hidden_hook_cannot_replace_a_cluster_wide_object(existing_role: str, tmp_path: Path) -> None:
    plan = plan_with(chart=chart(tmp_path, member()))
    hook = json.dumps(role(existing_role, {"helm.sh/hook": "pre-install"}), indent=1)
    condition = '{{ if lookup "v1" "Namespace" "" .Release.Namespace }}'
    (tmp_path / "templates/hidden.yaml").write_text(f"{condition}\n{hook}\n{{{{ end }}}}\n")
    assert "would replace the existing" in refusal(plan)


def test_helm_cannot_read_another_namespace_into_the_checked_text(namespace: Cluster, tmp_path: Path) -> None:
    """Helm removes "<no value>" from whatever a template prints."""
    plan = plan_with(chart=chart(tmp_path, member()))
    metadata = f"  name: new\n  name<no <no value>value>space: {namespace.namespace_name}"
    (tmp_path / "templates/odd.yaml").write_text(f"apiVersion: v1\nkind: ConfigMap\nmetadata:\n{metadata}\n")
    with contextlib.suppress(UsageError), install.installed(plan, Progress(), ()):
        pass
    assert not remains(namespace, "configmap/new")


def test_a_decoy_in_another_api_group_does_not_hide_a_replacement(existing_role: str, tmp_path: Path) -> None:
    group, hook = f"{existing_role}.invalid", role(existing_role, {"helm.sh/hook": "pre-install"})
    write(tmp_path / "crds/decoy.yaml", definition(group, "ClusterRole", "Cluster"))
    plan = plan_with(chart=chart(tmp_path, member(), hook, hook | {"apiVersion": f"{group}/v1"}))
    assert "would replace the existing" in refusal(plan)


def test_a_hook_on_a_list_does_not_replace_a_definition(namespace: Cluster, tmp_path: Path) -> None:
    crd = definition(f"{namespace.namespace_name}.invalid", "Order", "Namespaced")
    name = f"crd/{crd['metadata']['name']}"
    namespace.create(crd)
    uid = namespace.get(name)["metadata"]["uid"]
    metadata = {"name": "all", "annotations": {"helm.sh/hook": "pre-install"}}
    hook = {"apiVersion": "v1", "kind": "List", "metadata": metadata, "items": [crd]}
    try:
        with install.installed(plan_with(chart=chart(tmp_path, member(), hook)), Progress(), ()):
            assert namespace.get(name)["metadata"]["uid"] == uid
    finally:
        namespace.kubectl("delete", name, "--ignore-not-found")


def test_a_chart_may_have_any_text_and_its_own_definitions(namespace: Cluster, tmp_path: Path) -> None:
    crd = definition(f"{namespace.namespace_name}.invalid", "Order", "Namespaced")
    plan = plan_with(chart=chart(tmp_path, member(), crd, role(namespace.namespace_name) | {"rules": []}))
    data = '  text: "<a> \\U0001F600\\n---\\n"'
    (tmp_path / "templates/text.yaml").write_text(
        f"apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: a}}\ndata:\n{data}"
    )
    with install.installed(plan, Progress(), ()) as run:
        assert run.kubectl.get("configmap/a")["data"]["text"] == "<a> \U0001f600\n---\n"


def test_a_chart_can_look_up_the_manifests_and_is_rendered_only_once(tmp_path: Path) -> None:
    plan = plan_with(manifests=(write(tmp_path / "db.yaml", SECRET),), chart=chart(tmp_path / "chart", member()))
    (tmp_path / "chart/templates/found.yaml").write_text(LOOKS_UP_SECRET)
    with install.installed(plan, Progress(), ()) as run:
        assert run.kubectl.get("configmap/found")["data"] == {"type": "Opaque", "text": "{{ fail 1 }}"}


def test_own_pods_request_resources_and_log_in_to_the_registry(namespace: Cluster, tmp_path: Path) -> None:
    registry = {"image": "lab.invalid/python", "command": ["python3", "-c", REGISTRY], "args": []}
    registry_pods = [idle_pod(node, registry, hostNetwork=True, nodeName=node) for node in NODES]
    namespace.create(*registry_pods)
    wait_until_ready(namespace, *NODES)
    login = ["--docker-server=localhost:5000", "--docker-username=user", f"--docker-password={PASSWORD}"]
    namespace.kubectl("create", "secret", "docker-registry", "login", *login)
    keys: Object = {
        "manifests": (write(tmp_path / "db.yaml", member()),),
        "pull_secret": f"{namespace.namespace_name}/login",
    }

    assert "cannot start" in refusal(plan_with(image="localhost:5000/agent", **keys))
    logs = "".join(namespace.kubectl("logs", node) for node in NODES)
    assert base64.b64encode(f"user:{PASSWORD}".encode()).decode() in logs

    with install.installed(plan_with(**keys), Progress(), ["app"]) as run:
        for pod in [*run.own.get("pods")["items"], run.kubectl.get("pod/onethrone-client-1")]:
            assert pod["status"]["qosClass"] == "Burstable"
            [reference] = pod["spec"]["imagePullSecrets"]
            assert Cluster(namespace.folder, pod["metadata"]["namespace"]).get(f"secret/{reference['name']}")


def test_an_unknown_context_is_an_error() -> None:
    with pytest.raises(UsageError, match="cannot use the context typo"):
        plan_with("typo")


def test_keep_leaves_the_system_but_no_privileged_pod(cluster: Cluster, tmp_path: Path) -> None:
    plan = plan_with(manifests=(write(tmp_path / "db.yaml", member()),))
    with install.installed(plan, Progress(), (), keep=True) as run:
        assert list(run.agents) == ["n1"]
    metadata = cluster.get(f"ns/{run.kubectl.namespace}")["metadata"]
    cluster.kubectl("delete", f"ns/{run.kubectl.namespace}", "--wait=false")
    assert not metadata.keys() & {"ownerReferences", "deletionTimestamp"}
    assert not run.own.get("pods")["items"]


def test_an_attached_run_is_exclusive_and_its_agent_waits_for_injectors(namespace: Cluster) -> None:
    namespace.create(SECRET, member(USES_SECRET))
    plan = plan_with(namespace=namespace.namespace_name)
    with install.installed(plan, Progress(), ["app"]) as run:
        assert masking.has_secret(PASSWORD.encode())
        assert "another run is already testing" in refusal(plan)
        argv = run.own.argv("exec", run.agents["n1"], "--", "unshare", "--mount", "python3", "-c", SLOW_INJECTOR)
        injector = subprocess.Popen([*argv, "onethrone-injector.pyz", "serve"], stdout=subprocess.PIPE)
        assert injector.stdout is not None
        assert injector.stdout.readline() == b"started\n"
    assert injector.communicate(timeout=60)[0] == b"healed\n"
    [pod] = namespace.get("pods")["items"]
    assert pod["status"]["containerStatuses"][0]["restartCount"] == 0


@pytest.mark.parametrize(
    ("pod", "keys", "expected"),
    [
        (member({"image": "lab.invalid/missing"}), {}, "lab.invalid/missing"),
        (member(), {"image": "lab.invalid/missing"}, "kind load image-archive"),
        (crashing_member(), {}, "wrong ****"),
        (member(node="n9"), {}, "Unschedulable: 0/3 nodes"),
        (member(), {"members": "app=typo"}, 'no pod matches the selector "app=typo"'),
        (member(), {"command": "echo oops; exit 4"}, "exit code 4:\n  oops"),
        (member(), {"pull_secret": "default/typo"}, "create secret docker-registry typo"),
        ({"stringData": {"password": PASSWORD}}, {}, "cannot read the manifests"),
    ],
    ids=["image", "own-image", "crash", "node", "selector", "command", "pull-secret", "kind"],
)
def test_a_failed_installation_says_why(pod: Object, keys: Object, expected: str, tmp_path: Path) -> None:
    assert expected in refusal(plan_with(manifests=(write(tmp_path / "db.yaml", SECRET, pod),), **keys))


def test_missing_permissions_are_listed_together(
    namespace: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    namespace.kubectl("create", "role", "reader", "--verb=get,list", "--resource=pods")
    namespace.kubectl("create", "rolebinding", "reader", "--role=reader", "--user=guest")
    config = json.loads(namespace.kubectl("config", "view", "--flatten", "--minify", "--output=json"))
    config["users"][0]["user"]["as"] = "guest"
    plan = plan_with(namespace=namespace.namespace_name)
    monkeypatch.setenv("KUBECONFIG", write(tmp_path / "kubeconfig", config))
    message = refusal(plan)
    assert f"\n  watch, delete: pods in the namespace {namespace.namespace_name}" in message
    assert "create: pods/exec" in message


def test_a_chart_is_listed_without_contacting_a_cluster_that_is_not_allowed(tmp_path: Path) -> None:
    table = KubernetesPlan(context="unreachable", members="app=db", chart=chart(tmp_path, SECRET, role("reader")))
    listing = "\n".join(install.describe(Plan(seed=1, system="etcd").replace(kubernetes=table), ()))
    assert "Secret/db\n  ClusterRole/reader (cluster-wide)" in listing
