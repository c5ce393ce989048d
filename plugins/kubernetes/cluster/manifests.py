"""Turns a plan's manifests and Helm chart into objects that stay inside one namespace."""

from __future__ import annotations

import contextlib
import json
import os
import re
import subprocess
from collections.abc import Collection, Sequence
from pathlib import Path

from onethrone.errors import UsageError
from onethrone.harness.util.secret_detection import map_strings
from onethrone.plugins.kubernetes.cluster.kubectl import DEADLINE_S, Kubectl, KubectlFailed, Object
from onethrone.plugins.kubernetes.plan.schema import KubernetesPlan

CRD = "CustomResourceDefinition"
PLACEHOLDER = "onethrone-xxxxxxxx"
"""Stands for the fresh namespace before a run has chosen its name."""
WITH_LOOKUPS = "--dry-run=server"
"""The option with which a chart's `lookup` function reads the cluster, as it does under `helm install`."""
_UNSAFE_IN_HELM = re.compile(r"[<\x7f-\x9f\u2028\u2029\ufeff\ufffe\uffff]")
"""Helm deletes "<no value>" from a template's output, and YAML rejects or changes the other characters."""


def rendered(plan: KubernetesPlan) -> list[Object]:
    """Returns the objects in the plan's manifests and chart, without creating anything. Raises UsageError."""
    return [*of_files(plan, PLACEHOLDER), *of_chart(plan, PLACEHOLDER)]


def of_files(plan: KubernetesPlan, namespace: str) -> list[Object]:
    """Returns the objects in the plan's manifests, moved to `namespace`. Raises UsageError."""
    objects = []
    for path in plan.manifests:
        option = "--kustomize" if Path(path, "kustomization.yaml").is_file() else "--filename"
        objects += _parse(path, f"{option}={path}")
    return moved(objects, namespace)


def moved(objects: Sequence[Object], namespace: str) -> list[Object]:
    """Moves objects to `namespace`, along with their references to each other, and drops Namespace objects.

    This includes the DNS names of their Services. Otherwise a test copy could join the user's real cluster.
    """
    accounts = {"default", *_names(objects, "ServiceAccount")}
    subjects = [subject for each in objects for subject in each.get("subjects") or ()]
    homes = {each["metadata"].get("namespace") for each in objects}
    homes |= {subject.get("namespace") for subject in subjects if subject.get("name") in accounts}
    home, service = _any_of([str(each) for each in homes if each]), _any_of(_names(objects, "Service"))
    dns_name = re.compile(rf"(?<![\w-])({service})\.(?:[a-z0-9-]+(?=\.svc\b)|(?:{home})(?![\w.-]))")
    kept = [_without_identity(each) for each in objects if each["kind"] != "Namespace"]
    kept = map_strings(kept, lambda text: dns_name.sub(rf"\1.{namespace}", text))
    return list(json.loads(re.sub(f'"namespace": "(?:{home})"', f'"namespace": "{namespace}"', json.dumps(kept))))


def _without_identity(manifest: Object) -> Object:
    """Drops the fields that tie the output of `kubectl get` to the original object, and that `create` rejects."""
    metadata = {key: value for key, value in manifest["metadata"].items() if key not in ("resourceVersion", "uid")}
    return {**manifest, "metadata": metadata}


def _names(objects: Sequence[Object], kind: str) -> list[str]:
    """Returns the names of the objects of one kind."""
    return [str(each["metadata"].get("name")) for each in objects if each["kind"] == kind]


def _any_of(texts: Collection[str]) -> str:
    """Returns a regex that matches exactly these texts."""
    return "|".join(map(re.escape, texts)) or "(?!)"


def helm_argv(plan: KubernetesPlan, namespace: str, verb: str, chart: str) -> list[str]:
    """Returns the command line of `helm install` or `helm template` for the plan's release."""
    return ["helm", verb, plan.release, chart, f"--kube-context={plan.context}", f"--namespace={namespace}"]


def environment() -> dict[str, str]:
    """Returns this process's environment, without the variables that would send Helm to another cluster."""
    return {name: value for name, value in os.environ.items() if not name.startswith("HELM_KUBE")}


def of_chart(plan: KubernetesPlan, namespace: str) -> list[Object]:
    """Predicts the objects that the plan's chart will create, including CRDs and hooks. Raises UsageError."""
    if not plan.chart:
        return []
    if plan.is_allowed:
        # This fails for a correct chart that needs a CRD or an object which the run has yet to create.
        with contextlib.suppress(UsageError):
            return render_chart(plan, namespace, "--include-crds", WITH_LOOKUPS)
    return render_chart(plan, namespace, "--include-crds")


def render_chart(plan: KubernetesPlan, namespace: str, *options: str) -> list[Object]:
    """Returns the objects that `helm template` prints for the plan's chart, with these options. Raises UsageError."""
    argv = [*helm_argv(plan, namespace, "template", plan.chart), "--skip-tests", *options]
    argv += [f"--values={path}" for path in plan.values]
    try:
        if plan.is_allowed:
            argv += _capabilities(Kubectl(plan.context, namespace))
        result = subprocess.run(argv, input=b"", env=environment(), capture_output=True, timeout=DEADLINE_S, check=True)
    except FileNotFoundError:
        raise UsageError("helm is not installed", remedy="Install it, and add it to your PATH.") from None
    except subprocess.CalledProcessError as error:
        problem = f"`helm template` failed: {error.stderr.decode(errors='replace').strip()}"
        remedy = "Check the chart and its values, and that you have Helm 3.13 or later."
        raise UsageError(problem, where=plan.chart, remedy=remedy) from None
    except subprocess.TimeoutExpired:
        raise UsageError(f"`helm template` timed out after {DEADLINE_S:g} s", where=plan.chart) from None
    except KubectlFailed as error:
        raise UsageError(error.message, where="kubernetes.context") from None
    # Helm may print the digest of a chart that it has pulled before the first document.
    yaml = b"".join(result.stdout.partition(b"---\n")[1:])
    return _parse(plan.chart, "--filename=-", yaml) if yaml else []


def for_helm(objects: Sequence[Object], namespace: str) -> bytes:
    """Returns YAML from which Helm can read nothing but these objects, in this namespace.

    Passing on the chart's own text would let it choose where Helm and kubectl disagree, as they do about a `List`.
    """
    documents = []
    for each in objects:
        placed = {**each, "metadata": {**each["metadata"], "namespace": namespace}}
        text = json.dumps(placed, ensure_ascii=False)
        documents.append(_UNSAFE_IN_HELM.sub(lambda match: f"\\u{ord(match[0]):04x}", text))
    return "".join(f"---\n{document}\n" for document in documents).encode()


def _capabilities(kubectl: Kubectl) -> list[str]:
    """Returns the options with which `helm template` renders a chart as `helm install` would on this cluster."""
    release = json.loads(kubectl.run("get", "--raw=/version"))["gitVersion"]
    apis = {api for *_, version, _, kind in _api_resources(kubectl) for api in (version, f"{version}/{kind}")}
    return [f"--kube-version={release}", f"--api-versions={','.join(sorted(apis))}"]


def _parse(where: str, source: str, stdin: bytes = b"") -> list[Object]:
    """Lets kubectl convert YAML to objects, by applying an empty patch offline. Raises UsageError."""
    patch = ("patch", "--local", "--type=merge", "--patch={}", "--output=json", f"--kubeconfig={os.devnull}")
    try:
        objects = from_json(Kubectl("", "").run(*patch, source, stdin=stdin))
    except KubectlFailed as error:
        # kubectl quotes an object that it cannot decode, and that may be a Secret.
        problem = re.sub(r"""( in '\{|^[^\n{]*":["{]).*""", "", error.message.partition(": ")[2], flags=re.S)
        remedy = "Check that it exists, and that each YAML document has an apiVersion and a kind."
        raise UsageError(f"cannot read the manifests: {problem}", where=where, remedy=remedy) from None
    if not all(isinstance(each.get("metadata"), dict) for each in objects):
        raise UsageError("an object has no metadata", where=where, remedy="Give each object a metadata.name.")
    return objects


def from_json(output: bytes) -> list[Object]:
    """Parses the output of `kubectl --output=json`, which is a list or any number of objects."""
    objects = []
    for document in json.loads(b"[%s]" % output.replace(b"\n}\n{", b"},{")):
        if document["kind"] == "List":
            objects += document["items"]
        else:
            objects.append(document)
    return objects


def send(kubectl: Kubectl, verb: str, objects: Sequence[Object], *options: str) -> list[Object]:
    """Runs a command such as `kubectl create` on objects, and returns the server's versions. Raises KubectlFailed."""
    if not objects:
        return []
    stdin = "\n".join(map(json.dumps, objects)).encode()
    return from_json(kubectl.run(verb, "--filename=-", "--output=json", *options, stdin=stdin))


def _api_resources(kubectl: Kubectl) -> list[list[str]]:
    """Returns the rows of `kubectl api-resources`: the plural first, and last the API version, scope and kind."""
    # The command fails if one API extension is down, such as the metrics server, but it still lists all the others.
    output = kubectl.run("api-resources", "--no-headers", accept_partial=True)
    return [line.split() for line in output.decode().splitlines()]


class ResourceTypes:
    """The kinds of objects that the cluster knows, and those that the CRDs among `objects` will add."""

    def __init__(self, kubectl: Kubectl, objects: Sequence[Object]) -> None:
        self._types: dict[tuple[str, str], tuple[str, bool]] = {}
        for spec in (each.get("spec", {}) for each in objects if each["kind"] == CRD):
            names = spec.get("names", {})
            self._types[spec.get("group"), names.get("kind")] = (names.get("plural"), spec.get("scope") == "Cluster")
        if objects:
            for plural, *_, version, namespaced, kind in _api_resources(kubectl):
                self._types[version.rpartition("/")[0], kind] = (plural, namespaced == "false")

    def resource(self, manifest: Object) -> str:
        """Returns an object's resource type, such as "statefulsets.apps". Raises UsageError if it is unknown."""
        return f"{self._find(manifest)[0]}.{group_of(manifest)}".rstrip(".")

    def is_cluster_wide(self, manifest: Object) -> bool:
        """Returns True if the object belongs to no namespace. Raises UsageError if its kind is unknown."""
        return self._find(manifest)[1]

    def _find(self, manifest: Object) -> tuple[str, bool]:
        """Returns the plural of an object's kind, and whether it is cluster-wide."""
        if found := self._types.get((group_of(manifest), manifest["kind"])):
            return found
        raise UsageError(
            f"the cluster has no kind {manifest['kind']} in {manifest.get('apiVersion')}",
            where=title(manifest),
            remedy="Install its operator first, or add its CustomResourceDefinition to `manifests`.",
        )


def group_of(manifest: Object) -> str:
    """Returns an object's API group, which is "" for core objects such as pods."""
    return str(manifest.get("apiVersion", "")).rpartition("/")[0]


def title(manifest: Object) -> str:
    """Returns an object's kind and name, such as "Service/etcd"."""
    return f"{manifest['kind']}/{manifest['metadata'].get('name') or manifest['metadata'].get('generateName')}"
