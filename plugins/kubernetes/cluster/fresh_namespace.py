"""Installs the user's manifests, Helm chart and command in a fresh namespace, in that order, and removes them.

A chart is a program, and can print different objects each time: `lookup` reads the cluster, and `randInt` throws dice.
So Helm never installs the user's chart itself. We render the chart one last time, and divide its objects:

- We create the cluster-wide ones, including hooks. Unlike Helm, `kubectl create` cannot change an existing object.
- Helm installs the others through `checked_chart`, whose only template prints them. Each one names the fresh namespace.
"""

from __future__ import annotations

import contextlib
import json
import os
import signal
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from onethrone.errors import UsageError
from onethrone.harness.util.terminal.progress import Progress
from onethrone.plugins.kubernetes.cluster import manifests, pods, preflight, secret_values, startup
from onethrone.plugins.kubernetes.cluster.kubectl import Kubectl, KubectlFailed, Object
from onethrone.plugins.kubernetes.cluster.own_pods import RUN_LABEL, references_to
from onethrone.plugins.kubernetes.cluster.preflight import UserObjects
from onethrone.plugins.kubernetes.plan.schema import KubernetesPlan

_OFTEN_IN_CHARTS = "clusterroles,clusterrolebindings,crds,validatingwebhookconfigurations,mutatingwebhookconfigurations"
_RELEASE_NAMESPACE = "meta.helm.sh/release-namespace"
_CHECKED_CHART = Path(__file__).with_name("checked_chart")


@dataclass(frozen=True)
class FreshNamespace:
    """The namespace under test and the cluster-wide objects that come with it.

    Attributes:
        owner: The agents' namespace. Unless `keep` is set, Kubernetes deletes everything else when it is gone.
        resources: The types of the cluster-wide objects that were created so far.
    """

    plan: KubernetesPlan
    kubectl: Kubectl
    installation: UserObjects
    owner: Object
    keep: bool
    resources: set[str] = field(default_factory=set)

    def install(self, progress: Progress) -> None:
        """Creates the namespace and installs the system. Raises UsageError."""
        try:
            self._install_files(progress)
            if self.plan.chart:
                self._install_chart(progress)
        except KubectlFailed as error:
            raise UsageError(error.message, remedy="Fix the objects that the cluster has rejected.") from None
        if self.plan.command:
            self._run_command(progress)

    def _install_files(self, progress: Progress) -> None:
        """Creates the namespace, all CRDs including the chart's, and the objects of the manifests."""
        namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": self.kubectl.namespace}}
        manifests.send(self.kubectl, "create", [self._owned(namespace)], "--validate=false")
        files, cluster_wide = self.installation.files, self.installation.cluster_wide
        first = [each for each in cluster_wide if each in files or each["kind"] == manifests.CRD]
        self._create_cluster_wide(first, self.installation, progress)
        manifests.send(self.kubectl, "create", [each for each in files if each not in cluster_wide])

    def _install_chart(self, progress: Progress) -> None:
        """Renders the chart now that its `lookup` can see the manifests' objects, checks it, and installs it."""
        objects = manifests.render_chart(self.plan, self.kubectl.namespace, manifests.WITH_LOOKUPS)
        chart = preflight.confined(self.plan, self.kubectl, [], objects)
        cluster_wide = chart.cluster_wide
        before = [each for each in cluster_wide if not _hooks_of(each) or "pre-install" in _hooks_of(each)]
        after = [each for each in cluster_wide if "post-install" in _hooks_of(each) and each not in before]
        self._create_cluster_wide(before, chart, progress)
        if namespaced := [each for each in objects if each not in cluster_wide]:
            argv = manifests.helm_argv(self.plan, self.kubectl.namespace, "install", str(_CHECKED_CHART))
            stdin = manifests.for_helm(namespaced, self.kubectl.namespace)
            self._run("`helm install`", [*argv, "--set-file=objects=-"], manifests.environment(), stdin)
        self._create_cluster_wide(after, chart, progress)

    def _run_command(self, progress: Progress) -> None:
        try:
            with pinned_environment(self.kubectl) as environment:
                self._run("the install command", ["sh", "-ec", self.plan.command], environment)
        finally:
            try:
                self._adopt_from_helm()
            except KubectlFailed as error:
                progress.announce(f"Cluster-wide objects that Helm created may stay behind: {error}")

    def _adopt_from_helm(self) -> None:
        """Marks the cluster-wide objects that a command's `helm install` created as this run's."""
        found = []
        for each in self.kubectl.get(_OFTEN_IN_CHARTS, "--selector=app.kubernetes.io/managed-by=Helm")["items"]:
            metadata = each["metadata"]
            is_new = metadata["creationTimestamp"] >= self.owner["metadata"]["creationTimestamp"]
            if is_new and metadata.get("annotations", {}).get(_RELEASE_NAMESPACE) == self.kubectl.namespace:
                found.append(each)
        types, patch = manifests.ResourceTypes(self.kubectl, found), json.dumps(self._owned({"metadata": {}}))
        self.resources.update(map(types.resource, found))
        manifests.send(self.kubectl, "patch", found, "--type=merge", f"--patch={patch}")

    def _owned(self, manifest: Object) -> Object:
        """Returns a copy of a cluster-wide object that is marked as this run's."""
        metadata = {key: value for key, value in manifest["metadata"].items() if value and key != "namespace"}
        metadata["labels"] = {**metadata.get("labels", {}), RUN_LABEL: self.owner["metadata"]["name"]}
        if not self.keep:
            metadata["ownerReferences"] = references_to(self.owner)
        return {**manifest, "metadata": metadata}

    def _create_cluster_wide(self, objects: Sequence[Object], source: UserObjects, progress: Progress) -> None:
        """Creates the CRDs among the objects, and then the others, which may be their custom resources."""
        if crds := [each for each in objects if each["kind"] == manifests.CRD]:
            self._create_missing(crds, source, progress)
            self.kubectl.run("wait", "--for=condition=Established", *map(manifests.title, crds))
        self._create_missing([each for each in objects if each not in crds], source, progress)

    def _create_missing(self, objects: Sequence[Object], source: UserObjects, progress: Progress) -> None:
        """Creates those of the objects that do not exist yet. Raises UsageError if an existing one is in the way."""
        missing = {(manifests.group_of(each), manifests.title(each)): each for each in objects}
        owned = list(map(self._owned, missing.values()))
        for existing in manifests.send(self.kubectl, "get", owned, "--ignore-not-found"):
            title, run = manifests.title(existing), existing["metadata"].get("labels", {}).get(RUN_LABEL)
            wanted = missing.pop((manifests.group_of(existing), title))
            if run == self.owner["metadata"]["name"]:  # such as a chart's CRD, which was created with the manifests
                continue
            if run:
                remedy = "Runs with cluster-wide objects cannot overlap. If --keep left the object behind, delete it."
                raise UsageError(f"{title} belongs to another run ({run})", remedy=remedy)
            if wanted in source.chart and wanted["kind"] != manifests.CRD:
                remedy = "Choose another `release` in [kubernetes], or turn the object off in the chart's values."
                raise UsageError(f"the chart would replace the existing {title}", where=self.plan.chart, remedy=remedy)
            progress.announce(f"{title} already exists, and is used unchanged")
        self.resources.update(map(source.types.resource, missing.values()))
        created = [self._in_release(each) if each in source.chart else each for each in missing.values()]
        manifests.send(self.kubectl, "create", list(map(self._owned, created)))

    def _in_release(self, manifest: Object) -> Object:
        """Returns a copy of a chart's object with Helm's marks. Helm refuses to render a chart with a foreign CRD."""
        metadata = dict(manifest["metadata"])
        metadata["labels"] = (metadata.get("labels") or {}) | {"app.kubernetes.io/managed-by": "Helm"}
        release = {"meta.helm.sh/release-name": self.plan.release, _RELEASE_NAMESPACE: self.kubectl.namespace}
        metadata["annotations"] = (metadata.get("annotations") or {}) | release
        return {**manifest, "metadata": metadata}

    def _run(self, what: str, argv: Sequence[str], environment: dict[str, str], stdin: bytes = b"") -> None:
        """Runs an installer. Raises UsageError if it fails, or waits for a pod that is stuck."""
        wait = startup.StartupWait(self.kubectl, self.plan, what)
        # `timeout` passes the signal on to its whole process group, so no child outlives the controller.
        argv = ["setpriv", "--pdeathsig=TERM", "timeout", "--kill-after=5", "1h", *argv]
        with tempfile.TemporaryFile() as output, tempfile.TemporaryFile() as input_file:
            input_file.write(stdin)
            input_file.seek(0)
            process = subprocess.Popen(
                argv,
                cwd=self.plan.directory or None,
                env=environment,
                stdin=input_file,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )
            try:
                while process.poll() is None:
                    wait.pause(pods.select(self.kubectl, ""))
            finally:
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
                process.wait()
            output.seek(0)
            lines = output.read().decode(errors="replace").splitlines()[-10:]
        if process.returncode:
            secret_values.hide_used(self.kubectl, [], is_fresh=True)
            problem = "\n  ".join([f"{what} failed with exit code {process.returncode}:", *lines])
            raise UsageError(problem, remedy="Check that it works by hand in an empty namespace.")

    def deletions(self) -> Iterator[list[str]]:
        """Yields the arguments of the `kubectl delete` commands that remove the installation, in order."""
        ours = f"--selector={RUN_LABEL}={self.owner['metadata']['name']}"
        crds = "customresourcedefinitions.apiextensions.k8s.io"
        defined = {each["metadata"]["name"] for each in self.installation.objects if each["kind"] == manifests.CRD}
        # Custom resources go first, while their operator can still remove its finalizers.
        for group in (self.resources & defined, self.resources & {crds}):
            if group:
                yield [",".join(sorted(group)), ours]
        yield ["namespaces", ours, "--wait=false"]
        yield ["pods", "--all", "--grace-period=1", "--wait=false"]
        if others := self.resources - defined - {crds}:
            yield [",".join(sorted(others)), ours]


def _hooks_of(manifest: Object) -> list[str]:
    """Returns the events, such as "pre-install", for which an object is a Helm hook. Empty for an ordinary object."""
    events = (manifest["metadata"].get("annotations") or {}).get("helm.sh/hook", "")
    return str(events).replace(",", " ").split()


@contextlib.contextmanager
def pinned_environment(kubectl: Kubectl) -> Iterator[dict[str, str]]:
    """Yields an environment in which plain `kubectl` and `helm` use this context and namespace.

    The first file in KUBECONFIG takes precedence. Ours only names the user's cluster and login, and has no credentials.
    """
    (context,) = json.loads(kubectl.run("config", "view", "--minify", "--output=jsonpath={.contexts}"))
    context["context"]["namespace"] = kubectl.namespace
    config = {"apiVersion": "v1", "kind": "Config", "current-context": kubectl.context, "contexts": [context]}
    original = os.environ.get("KUBECONFIG") or str(Path.home() / ".kube" / "config")
    with tempfile.NamedTemporaryFile("w", prefix="onethrone-context-") as file:
        json.dump(config, file)
        file.flush()
        namespace = dict.fromkeys(("NAMESPACE", "HELM_NAMESPACE"), kubectl.namespace)
        yield {**manifests.environment(), **namespace, "KUBECONFIG": f"{file.name}:{original}"}
