"""A manifest or a chart is recognized wherever a system is expected, and nothing else is taken for one."""

from __future__ import annotations

import tarfile
from pathlib import Path

import pytest

from onethrone.harness import UsageError
from onethrone.harness.cli.commands import main
from onethrone.harness.systems import registry

MANIFEST = "apiVersion: apps/v1\nkind: StatefulSet\n"
FILES = {
    "set.yaml": MANIFEST,
    "all.yml": f"# rendered\n---\n{MANIFEST}---\n{MANIFEST}",
    "set.json": '{"kind": "List", "apiVersion": "v1"}',
    "etcd/base/set.yaml": MANIFEST,
    "overlay/kustomization.yaml": "resources: [../etcd]",
    "chart/Chart.yaml": "name: db",
    "chart/values.yaml": "services:\n  port: 1",
    "chart/templates/set.yaml": '{{ include "set" . }}',
    "values-prod.yaml": "size: 3",
    "both/compose.yaml": "services: {}\nx-config: |\n  apiVersion: v1\n  kind: Config",
    "both/set.yaml": MANIFEST,
    "broken.tgz": "no archive",
    "plan.toml": 'system = "./chart"',
    "thing.toml": 'compose = "chart/values.yaml"',
}


@pytest.fixture(autouse=True)
def files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    for name, text in FILES.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)
    with tarfile.open("db-1.0.tgz", "w:gz") as archive:
        archive.add("chart")


@pytest.mark.parametrize(
    ("what", "paths"),
    [
        ("Kubernetes", "set.yaml all.yml set.json ./etcd overlay"),
        ("Helm chart", "chart chart/Chart.yaml chart/values.yaml chart/templates values-prod.yaml db-1.0.tgz"),
    ],
)
def test_each_form_is_recognized(what: str, paths: str) -> None:
    for path in paths.split():
        with pytest.raises(UsageError, match=f"this is .*{what}"):
            registry.file_in_folder(path)


def test_nothing_else_is_taken_for_one() -> None:
    for name in ("etcd", "etcd,nats", "both/compose.yaml", "missing.yaml", ""):
        assert registry.file_in_folder(name) == name
    assert registry.file_in_folder("both") == "both/compose.yaml"
    with pytest.raises(UsageError, match="the file name must end in"):
        registry.file_in_folder("broken.tgz")


@pytest.mark.parametrize(
    "command",
    [
        "run --system chart",
        "run --system thing.toml",
        "run --plan plan.toml",
        "run --store ./chart --candidate true",
        "campaign --for 1h --system chart",
        "failover --hosts lab:3 --system etcd,./chart",
        "system check db-1.0.tgz",
        "system init --from chart",
        "import plan.toml --system chart",
    ],
)
def test_every_command_says_what_to_do_instead(command: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit, match="254"):
        main(command.split())
    error = capsys.readouterr().err
    assert "Helm chart" in error
    assert 'chart = "' in error
    assert "--allow-context" in error
