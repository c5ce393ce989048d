"""Compose chooses a project's files, and they mean the same however an editor saved them."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from onethrone.harness import UsageError
from onethrone.plugins.compose import file
from onethrone.plugins.images import tools

pytestmark = pytest.mark.containers

FILES = {
    "compose.yaml": "services: {db: {image: db, environment: {STAGE: base}}}",
    "compose.override.yaml": "services: {db: {environment: {STAGE: development}}}",
    "prod v2.0.yaml": "services: {db: {image: db, environment: {STAGE: production}}}",
    "docker-compose.yml": "services: {db: {image: db, environment: {STAGE: old}}}",
}


@pytest.fixture(autouse=True)
def elsewhere(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("COMPOSE_FILE", raising=False)


def write(contents: dict[str, str], encoding: str = "utf-8", newline: str = "\n") -> None:
    for name, text in contents.items():
        Path(name).parent.mkdir(exist_ok=True)
        Path(name).write_text(text, encoding=encoding, newline=newline)


@pytest.mark.parametrize(
    ("dot_env", "named", "stage"),
    [
        ("COMPOSE_FILE=compose.yaml:prod v2.0.yaml", "compose.yaml", "production"),
        ("COMPOSE_PATH_SEPARATOR=;\nCOMPOSE_FILE=./prod v2.0.yaml;compose.yaml", "prod v2.0.yaml", "base"),
        ("COMPOSE_FILE=prod v2.0.yaml", "compose.yaml", "production"),
        ("COMPOSE_FILE=prod v2.0.yaml", "docker-compose.yml", "old"),
    ],
)
def test_compose_file_selects_the_files_unless_another_one_is_named(dot_env: str, named: str, stage: str) -> None:
    write(FILES | {".env": f"{dot_env}\n"}, "utf-8-sig", "\r\n")
    project = file.read(Path(named))
    assert project.services["db"].container.environment == {"STAGE": stage}
    assert any("COMPOSE_FILE" in note and "prod v2.0.yaml" in note for note in project.notes) == (stage != "old")
    assert not any("override" in note for note in project.notes)


def test_a_selected_file_in_a_subfolder_gets_the_dot_env_there(monkeypatch: pytest.MonkeyPatch) -> None:
    selected = {"services": {"db": {"image": "db", "secrets": ["key"]}}, "secrets": {"key": {"environment": "KEY"}}}
    write(FILES | {"deploy/prod.yaml": json.dumps(selected), "deploy/.env": "KEY=Vq83mTz0pLw6"})
    monkeypatch.setenv("COMPOSE_FILE", "deploy/prod.yaml")
    project = file.read(Path("compose.yaml"))
    assert (project.secrets, project.from_shell) == ({"KEY": "Vq83mTz0pLw6"}, {"COMPOSE_FILE": "deploy/prod.yaml"})


@pytest.mark.parametrize("named", ["deploy/compose.yaml", "deploy/prod v2.0.yaml"])
@pytest.mark.parametrize(("is_exported", "from_folder"), [(False, "."), (False, "deploy"), (True, ".")])
def test_compose_file_may_select_files_in_a_subfolder(named, is_exported, from_folder, monkeypatch) -> None:
    write({f"deploy/{name}": text for name, text in FILES.items()})
    selection, path, top = "deploy/compose.yaml:deploy/prod v2.0.yaml", Path(named).resolve(), Path.cwd()
    if is_exported:
        monkeypatch.setenv("COMPOSE_FILE", selection)
    else:
        write({".env": f"COMPOSE_FILE={selection}"})
    monkeypatch.chdir(from_folder)
    project = file.read(path)
    assert project.services["db"].container.environment == {"STAGE": "production"}
    assert project.copy.header.folder == str(top)


def test_the_dot_env_of_another_project_in_a_parent_folder_is_ignored() -> None:
    write({f"mine/{name}": text for name, text in FILES.items()} | {".env": "COMPOSE_FILE=other.yaml"})
    assert file.read(Path("mine/compose.yaml")).services["db"].container.environment == {"STAGE": "development"}


def test_the_part_of_a_password_that_compose_takes_for_a_variable_is_not_shown() -> None:
    service = {"image": "db:1${TAG}", "environment": {"KEY": "${DB_PASSWORD}"}}
    write({"compose.yaml": json.dumps({"services": {"db": service}}), ".env": "DB_PASSWORD=Vq83mTz0pLw6$Zr51kWx9qLm2"})
    notes = " ".join(file.read(Path("compose.yaml")).notes)
    assert ("TAG" in notes, "single quotes" in notes, "Zr51kWx9qLm2" in notes) == (True, True, False)


@pytest.mark.parametrize(
    ("entry", "env_file"),
    [
        ("db/c.yaml", "db/.env"),
        ("{path: db/c.yaml, env_file: db.env}", "db.env"),
        ("{path: db/c.yaml, project_directory: home}", "home/.env"),
    ],
)
def test_an_error_hides_the_secrets_of_an_included_project(entry: str, env_file: str) -> None:
    """Another included project has a variable of the same name."""
    write({"api/c.yaml": "services: {api: {image: api}}", "api/.env": "DB_PASSWORD=Zr51kWx9qLm2"})
    write({"db/c.yaml": "services: {db: {image: db, ports: ['${DB_PASSWORD}']}}", env_file: "DB_PASSWORD=Vq83mTz0pLw6"})
    write({"compose.yaml": f"include: [api/c.yaml, {entry}]"})
    with pytest.raises(UsageError, match="invalid containerPort") as caught:
        file.read(Path("compose.yaml"))
    assert "Vq83mTz0pLw6" not in str(caught.value)


def test_a_compose_file_variable_for_another_project_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    write({"mine/compose.yaml": FILES["compose.yaml"], "other/compose.yaml": FILES["compose.yaml"]})
    monkeypatch.setenv("COMPOSE_FILE", str(Path("other/compose.yaml").resolve()))
    with pytest.raises(UsageError, match="COMPOSE_FILE"):
        file.read(Path("mine/compose.yaml"))


WITH_VARIABLES = {
    "compose.yaml": """---
include: [more/proxy.yaml]
x-db: &db
  image: db
  extends: {file: more/base.yaml, service: base}
  volumes: ["${DATA:-./data}:/data:ro"]
services:
  db:
    <<: *db
    environment:
      PEERS: a=http://a:2380,b=http://b:2380
      URL: db://admin:${DB_PASSWORD}@db
      TIMEOUT: ${ELECTION_MS:-800}
  worker: {image: db, env_file: worker.env, environment: {TOKEN: placeholder}}
""",
    "compose.override.yaml": "services:\n  worker:\n    environment: !reset {}\n",
    "more/base.yaml": """services:
  base:
    ulimits: {nofile: "${NOFILE:-4096}"}
    command: |
      serve --level ${LEVEL:-info}
""",
    "more/proxy.yaml": "services: {proxy: {image: 'proxy:${PROXY_TAG:-1}'}}",
    "worker.env": "TOKEN=Zr51kWx9qLm2\n",
    ".env": "DB_PASSWORD=Vq83mTz0pLw6\n",
}


@pytest.mark.parametrize(("encoding", "newline"), [("utf-8", "\n"), ("utf-8-sig", "\r\n")])
def test_a_variable_in_place_of_a_number_changes_nothing_else(encoding: str, newline: str) -> None:
    """Compose cannot print such a project with `--no-interpolate`."""
    write(WITH_VARIABLES, encoding, newline)
    project = file.read(Path("compose.yaml"), {"ELECTION_MS": "500"})
    db = project.services["db"].container
    assert (db.environment["TIMEOUT"], db.ulimits) == ("500", {"nofile": (4096, 4096)})
    assert db.command == ("serve", "--level", "info")
    assert {"DATA", "DB_PASSWORD", "ELECTION_MS", "LEVEL", "NOFILE", "PROXY_TAG"} <= set(project.variables)
    assert project.secrets == {"DB_PASSWORD": "Vq83mTz0pLw6", "TOKEN": "Zr51kWx9qLm2"}
    assert not [secret for secret in project.secrets.values() if secret in json.dumps(project.copy.document)]


def test_a_file_is_not_read_if_compose_cannot_print_it_as_written(monkeypatch: pytest.MonkeyPatch) -> None:
    write(FILES)
    script = 'case "$*" in *--no-interpolate*) echo "it broke" >&2; exit 1;; esac; exec "$@"'
    failing = ["sh", "-c", script, "sh", *tools.command("docker-compose")]
    monkeypatch.setattr(tools, "command", lambda _: failing)
    with pytest.raises(UsageError, match="it broke"):
        file.read(Path("compose.yaml"))
