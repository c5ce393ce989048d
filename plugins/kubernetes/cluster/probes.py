"""Reads a container's probes from its pod, and asks the kubelet how often they have failed."""

from __future__ import annotations

import logging
import re
from collections import Counter

from onethrone.harness.util import masking
from onethrone.plugins.kubernetes.checker.kubelet_op import KubeletProbe
from onethrone.plugins.kubernetes.cluster.kubectl import Kubectl, KubectlFailed, Object
from onethrone.plugins.kubernetes.cluster.pods import Pod

LOG = logging.getLogger(__name__)

ACTION_CHARS_MAX = 100
DEADLINE_S = 10.0


def probes_of(container: Object) -> dict[str, KubeletProbe]:
    """Returns the probes in a container's spec by name. The API server has filled in their defaults."""
    return {
        name: KubeletProbe(name, _action(spec), spec["periodSeconds"], spec["timeoutSeconds"], spec["failureThreshold"])
        for name in ("liveness", "startup", "readiness")
        if (spec := container.get(f"{name}Probe"))
    }


def _action(probe: Object) -> str:
    """Says what a probe does. HTTP headers are left out, because they may hold credentials."""
    if request := probe.get("httpGet"):
        action = f"GET :{request['port']}{request.get('path', '/')}"
    elif "exec" in probe:
        action = " ".join(probe["exec"]["command"])
    elif "grpc" in probe:
        action = f"gRPC :{probe['grpc']['port']}"
    else:
        action = f"TCP :{probe['tcpSocket']['port']}"
    return " ".join(masking.masked(action).split())[:ACTION_CHARS_MAX]


def count_failures(kubectl: Kubectl, pod: Pod) -> Counter[str] | None:
    """Returns how often each probe has failed in a pod's life, or None if we may not ask its kubelet (nodes/proxy).

    Unlike Events, these counters are not rate-limited.
    """
    try:
        metrics = kubectl.run("get", f"--raw=/api/v1/nodes/{pod.node}/proxy/metrics/probes", deadline_s=DEADLINE_S)
    except KubectlFailed as error:
        LOG.info("cannot read the probe counters of %s: %s", pod.name, error)
        return None
    failures: Counter[str] = Counter()
    for text, count in re.findall(r"(?m)^prober_probe_total\{(.*)\} (\S+)", metrics.decode(errors="replace")):
        labels = dict(re.findall(r'(\w+)="([^"]*)"', text))
        if (labels.get("pod_uid"), labels.get("container"), labels.get("result")) == (pod.uid, pod.container, "failed"):
            failures[labels["probe_type"].lower()] = int(float(count))
    return failures
