"""Gives all tests of a session one Kubernetes cluster.

To keep a cluster between sessions, run `python -m tests.support.kubernetes_cluster` and export what it prints.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.kubernetes_cluster import FOLDER_VARIABLE, Cluster, running, suite_images

RUNNING_CLUSTER = os.environ.get(FOLDER_VARIABLE)


@pytest.fixture(scope="session")
def cluster() -> Iterator[Cluster]:
    """The cluster, with the suite's images. KUBECONFIG and PATH are set so that `kubectl` and `helm` reach it."""
    with contextlib.ExitStack() as stack:
        if RUNNING_CLUSTER:
            shared = Cluster(Path(RUNNING_CLUSTER))
        else:
            shared = stack.enter_context(running(max_backoff_s=1))
            suite_images.load_into(shared)
        patch = stack.enter_context(pytest.MonkeyPatch.context())
        patch.setenv("KUBECONFIG", str(shared.kubeconfig))
        patch.setenv("PATH", str(shared.clients_folder), prepend=os.pathsep)
        yield shared


@pytest.fixture
def namespace(cluster: Cluster) -> Iterator[Cluster]:
    """The cluster with a new namespace selected, which is deleted after the test."""
    with cluster.namespace() as selected:
        yield selected
