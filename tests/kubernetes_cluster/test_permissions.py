"""A user who is granted only the permissions that a dry run asks for can complete a run."""

from __future__ import annotations

import json
import re
import secrets
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.kubernetes_cluster import Cluster, suite_images
from tests.support.kubernetes_cluster.runs import ALLOW_CONTEXT, EXAMPLES, VARIANTS, onethrone, run_plan

pytestmark = [pytest.mark.kubernetes, pytest.mark.timeout(1800)]

MISSING_PERMISSION = re.compile(r"^ +([a-z, ]+): ([a-z./0-9]+)(?: in the namespace \S+)?$", re.MULTILINE)
"""Matches a line such as "  get, list: pods in the namespace db"."""


@pytest.fixture
def user(cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """Makes Onethrone act as a new user, who has no permissions until a ClusterRole of the same name exists."""
    name = f"guest-{secrets.token_hex(4)}"
    config = json.loads(cluster.kubectl("config", "view", "--flatten", "--minify", "--output=json"))
    config["users"][0]["user"]["as"] = name
    (tmp_path / "kubeconfig").write_text(json.dumps(config))
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))
    cluster.kubectl("create", "clusterrolebinding", name, f"--clusterrole={name}", f"--user={name}")
    yield name
    cluster.kubectl("delete", "clusterrole,clusterrolebinding", name, "--ignore-not-found")


def grant_missing(cluster: Cluster, user: str, error: str) -> None:
    """Grants the permissions that an error message lists, as the user's administrator would."""
    rules = []
    for verbs, target in MISSING_PERMISSION.findall(error):
        resource, _, group = target.partition(".")
        rules.append({"apiGroups": [group], "resources": [resource], "verbs": verbs.split(", ")})
    role = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": user}}
    cluster.create({**role, "rules": rules})


@pytest.mark.parametrize("folder", [EXAMPLES / "etcd", VARIANTS / "scheduler-lease"], ids=lambda folder: folder.name)
def test_the_permissions_that_a_dry_run_lists_are_enough(
    folder: Path, cluster: Cluster, user: str, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    cluster.load(suite_images.scheduler(cluster))
    assert onethrone("run", f"--plan={folder / 'plan.toml'}", ALLOW_CONTEXT, "--dry-run") == 254
    grant_missing(cluster, user, capfd.readouterr().err)

    run = run_plan(folder / "plan.toml", tmp_path / "results")

    assert run.outcome == "passed"
    assert "forbidden" not in capfd.readouterr().err.lower()  # a failed cleanup does not change the verdict


@pytest.mark.parametrize("may_escalate", [False, True])
def test_a_user_needs_what_a_role_grants_unless_they_may_escalate(
    may_escalate: bool, cluster: Cluster, user: str, capfd: pytest.CaptureFixture[str]
) -> None:
    if may_escalate:
        cluster.kubectl("create", "clusterrole", user, "--verb=escalate,bind", "--resource=roles")
    assert onethrone("run", f"--plan={VARIANTS / 'scheduler-lease/plan.toml'}", ALLOW_CONTEXT, "--dry-run") == 254
    assert ("create, update: leases" in capfd.readouterr().err) is not may_escalate
