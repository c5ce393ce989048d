"""The services of a Compose file on a lab: their health checks, their logs, and reaching them from a test."""

from __future__ import annotations

import json
import urllib.request
from pathlib import Path
from typing import Any

import pytest

from onethrone import Cluster
from onethrone.checker.history import read
from onethrone.checker.verdict import check
from onethrone.errors import RunWarning, UsageError
from onethrone.harness.report.explanation import explanation_of
from tests.support import images
from tests.support.lab_runs import latest_run, onethrone
from tests.support.paths import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.compose]

PASSWORD = "Xk29-sesame-7731"
CHECK = f"import urllib.request as u; print('with {PASSWORD}', flush=True); u.urlopen('http://127.0.0.1:8080')"


def stack(folder: Path, *modes: str) -> Path:
    """Returns a system file for three etcd members, and one API for each of these modes. Checks are 30 s apart."""
    script = {"/api.py": (ROOT / "tests/toys/etcd_api.py").read_text()}
    api: dict[str, Any] = {
        "image": str(images.python().derive("etcd-api", script).archive()),
        "ports": ["8080"],
        "environment": {"PASSWORD": "${PASSWORD}"},
        "depends_on": ["etcd1"],
        "healthcheck": {"test": ["CMD", "python3", "-c", CHECK], "retries": 10},
    }
    services = {mode: api | {"command": ["python3", "/api.py", mode]} for mode in modes}
    (folder / "etcd.yaml").write_text((ROOT / "examples/compose/etcd/compose.yaml").read_text())
    (folder / ".env").write_text(f"ETCD_IMAGE={images.etcd().archive()}\nPASSWORD={PASSWORD}\n")
    (folder / "compose.yaml").write_text(json.dumps({"include": ["etcd.yaml"], "services": services}))
    # The APIs differ only in their names, so they would be taken for a second cluster.
    (path := folder / "stack.toml").write_text('compose = "compose.yaml"\nmembers = ["etcd1", "etcd2", "etcd3"]')
    return path


def test_services_that_do_not_recover_are_reported_with_their_own_errors(tmp_path: Path) -> None:
    (schedule := tmp_path / "kill.toml").write_text('fault = [{ type = "kill", targets = "etcd1", at = 8, for = 3 }]')
    compose = stack(tmp_path, "good", "stuck", "crash")
    result = onethrone("run", "--system", compose, "--schedule", schedule, "--results", tmp_path, timeout_s=600)
    assert "looks like your application" in result.stderr, result.stderr
    run = latest_run(tmp_path)
    verdict = check(run)
    found = {warning.service: warning.code for warning in verdict.warnings if warning.service}
    assert found == {"stuck": "service-unhealthy", "crash": "service-stayed-down"}, result.stdout
    explanation = str(explanation_of(read(run), verdict, "service-recovery"))
    assert "etcd1 is killed" in explanation
    assert "connection to etcd1" in explanation
    assert PASSWORD not in explanation + (run / "history.jsonl").read_text()


def test_a_test_reaches_services_by_name_while_its_application_gets_traffic(tmp_path: Path) -> None:
    (application := tmp_path / "api.toml").write_text(
        'write = "POST http://twice:8080/{value}"\nlist = "GET http://twice:8080/"'
    )
    with (  # noqa: PT031 - the warning comes at the end of the block
        pytest.warns(RunWarning, match="more than once"),
        Cluster(stack(tmp_path, "good", "twice"), application=application, results=tmp_path) as cluster,
    ):
        assert cluster.services == ["good", "twice"]
        with pytest.raises(UsageError, match="You can also name a service: good, twice"):
            cluster.endpoint("api")
        with cluster.kill("good"):
            pass
        cluster.wait_until(lambda: cluster.logs("good").count("connected to etcd1") == 2)
        assert not cluster.check().warnings
        with urllib.request.urlopen(f"http://{cluster.endpoint('good')}/") as response:
            assert json.load(response) == []
        with cluster.kill("etcd1"):
            cluster.wait_until(lambda: cluster.status()["etcd1"].role == "down")
        cluster.wait_until(lambda: cluster.logs("twice").count("connected to etcd1") == 2)
    final = [op.type for op in read(cluster.folder) if op.f == "app-list" and "is_final" not in (op.value or ())]
    assert final == ["invoke", "ok"] * 2
    assert [warning.code for warning in cluster.result.verdict.warnings] == ["application-duplicate-write"]
