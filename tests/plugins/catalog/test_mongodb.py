"""MongoDB's client reads a server's configuration and key file as mongod does."""

from __future__ import annotations

import os
import runpy
import sys
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from onethrone import on_host
from tests.support.paths import ROOT


@pytest.fixture
def client(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> dict[str, Any]:
    monkeypatch.chdir(tmp_path)
    for module in ("pymongo", "pymongo.errors"):  # only a host has them
        monkeypatch.setitem(sys.modules, module, Mock())
    return runpy.run_path(str(ROOT / "plugins/catalog/mongodb/mongodb_client.py"))


def server(config: str, *flags: str) -> on_host.Process:
    Path("mongod.conf").write_bytes(config.encode())
    process = on_host.Process(os.getpid())
    process.argv = ["mongod", "--config", "mongod.conf", *flags]
    return process


@pytest.mark.parametrize(
    ("config", "name"),
    [
        ("replication:\n  replSetName: rs0  # replSetName: old\n", "rs0"),
        ("\ufeffreplication:\r\n  replSetName: rs0\r\n", "rs0"),
        ("replication:\n  replSetName:\n    rs0\n", "rs0"),
        ('{"replication": {"replSetName": "rs0"}}', "rs0"),
        ("replication.replSetName: rs0", "rs0"),
        ("replication: {replSet: 'rs0/a:1,b:1'}", "rs0/a:1,b:1"),
        ("replication: {replSetName: 010}", "010"),
        ("# the old format\nport = 27017\n# replSet = old\nreplSet = rs0 # new\r\n", "rs0"),
        ("replSet=rs0", "rs0"),
        ("systemLog: {path: /logs/replSet=old/mongod.log}", ""),
        ("", ""),
    ],
)
def test_the_name_of_the_replica_set_is_found(client: dict[str, Any], config: str, name: str) -> None:
    assert client["option"](server(config), "replSet") == name
    assert client["option"](server(config, "--replSet=flag"), "replSet") == "flag"


@pytest.mark.parametrize(
    ("config", "needs_tls"),
    [
        ("net:\n  tls:\n    mode: requireTLS\noperationProfiling:\n  mode: slowOp\n", True),
        ("net: {ssl: {mode: requireSSL}}", True),
        ("sslMode = requireSSL", True),
        ("net:\n  tls:\n    mode: preferTLS\n", False),
    ],
)
def test_only_the_mode_under_net_says_whether_tls_is_required(
    client: dict[str, Any], config: str, needs_tls: bool
) -> None:
    assert bool(client["tls"](server(config))) is needs_tls


def test_a_quoted_password_is_read_whole(client: dict[str, Any]) -> None:
    config = "net: {tls: {mode: requireTLS, certificateKeyFile: a b.pem, certificateKeyFilePassword: 'x #y, z'}}"
    options = client["tls"](server(config))
    assert (Path(options["tlsCertificateKeyFile"]).name, options["tlsCertificateKeyFilePassword"]) == (
        "a b.pem",
        "x #y, z",
    )


@pytest.mark.parametrize("keys", ["abc+\n/def=\n", "- abc+/def=\n- older\n", "# rotated in May\n- 'abc+/def='\n"])
def test_the_first_key_is_the_password(client: dict[str, Any], keys: str) -> None:
    Path("keys").write_text(keys)
    assert client["login"](server("security: {keyFile: keys}"))["password"] == "abc+/def="
