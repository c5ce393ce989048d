"""Stand-ins for images of PostgreSQL with Patroni, and the services of Compose files that use them."""

from __future__ import annotations

import functools
import platform
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from onethrone.harness.systems import programs
from onethrone.harness.systems.interface import Program
from onethrone.harness.systems.packages.program_cache import HostPlatform
from tests.support import images
from tests.support.images import Image, member

TIMEOUTS = {"ttl": 20, "loop_wait": 2, "retry_timeout": 5}

_EXTRAS = "etcd3,consul,zookeeper,raft,psycopg2-binary"
_PATRONI = """#!/usr/bin/python3
import sys
from patroni.__main__ import main
if __name__ == "__main__":
    sys.exit(main())
"""
_SPILO = """#!/bin/sh
set -e
mkdir -p /home/postgres/pgdata /run/postgresql
python3 /configure_spilo.py > /run/postgres.yml
ln -sf /run/postgres.yml /home/postgres/postgres.yml
chown -R postgres /home/postgres /run/postgresql
cd /home/postgres
env -i PATH="$PATH" gosu postgres patroni /home/postgres/postgres.yml &
wait
"""
_CONFIGURE_SPILO = """
import os, socket, yaml
from patroni.utils import patch_config
env, name = os.environ.get, socket.gethostname()
address, port, api = socket.gethostbyname(name), env("PGPORT", "5432"), env("APIPORT", "8008")
users = {"superuser": ("postgres", "SUPERUSER", "zalando"), "replication": ("standby", "STANDBY", "standby")}
config = {
    "scope": env("SCOPE", "dummy"),
    "restapi": {"listen": f":{api}", "connect_address": f"{address}:{api}"},
    "bootstrap": {"dcs": {"ttl": 30, "loop_wait": 10, "retry_timeout": 10, "postgresql": {"use_pg_rewind": True}}},
    "postgresql": {
        "name": name,
        "listen": f"*:{port}",
        "connect_address": f"{address}:{port}",
        "data_dir": "/home/postgres/pgdata/data",
        "use_unix_socket": True,
        "parameters": {"logging_collector": "on", "log_destination": "csvlog", "log_directory": "../pg_log"},
        "pg_hba": ["local all all trust", "host replication standby all md5", "host all all all md5"],
        "authentication": {
            key: {"username": user, "password": env(f"PGPASSWORD_{word}", default)}
            for key, (user, word, default) in users.items()
        },
    },
}
for store in ("etcd", "etcd3", "zookeeper"):
    if hosts := env(f"{store.upper()}_HOSTS"):
        config[store] = {"hosts": yaml.safe_load(f"[{hosts}]")}
patch_config(config, yaml.safe_load(env("SPILO_CONFIGURATION", "{}")))
print(yaml.safe_dump(config))
"""


@functools.cache
def image(version: str = "4.1.5") -> Image:
    """Patroni from PyPI, with Debian's PostgreSQL, etcd and HAProxy.  It runs as the user postgres (999)."""
    postgres = max(Path("/usr/lib/postgresql").glob("*/bin/postgres"), default=None)
    assert postgres, "PostgreSQL is not installed: run `make suite NAME=compose`"
    home, python = postgres.parents[1], Path("/usr/bin/python3").resolve().name
    others = ["/usr/bin/etcd", "/usr/bin/etcdctl", "/usr/sbin/haproxy", "/usr/bin/locale", "/usr/share/zoneinfo"]
    servers = images.installed(home, f"/usr/share/postgresql/{home.name}", *others, without="bitcode|llvmjit|/man/")
    here = HostPlatform(platform.machine(), python.removeprefix("python"), platform.libc_ver()[1])
    with programs.fetched(Program("patroni", pypi=f"patroni[{_EXTRAS}]", version=version), here) as tree:
        library = images.installed(tree.path)
    folders = ("var/lib/postgresql/", "home/postgres/", "run/postgresql/")
    contents = [
        *(member(name, uid=999, gid=999) for name in folders),
        images.symlink("var/run", "/run"),
        member(f"usr/local/lib/{python}/dist-packages/patroni.pth", f"{tree.path}\n"),
        member("usr/local/bin/patroni", _PATRONI),
        member("etc/passwd", "root:x:0:0::/root:/bin/sh\npostgres:x:999:999::/var/lib/postgresql:/bin/sh\n"),
        member("etc/group", "root:x:0:\npostgres:x:999:\n"),
    ]
    base = images.python()
    path = f"PATH={home}/bin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
    whole = Image("patroni", [servers, library, *base.layers], base.config)
    return whole.derive("patroni", contents, User="postgres", Env=[path], Cmd=["patroni"])


@functools.cache
def spilo() -> Image:
    """Like Spilo, it writes Patroni's file from its own variables, and PostgreSQL logs only to files."""
    scripts = {"/launch.sh": _SPILO, "/configure_spilo.py": _CONFIGURE_SPILO}
    return image().derive("spilo", scripts, User="root", Cmd=["/bin/sh", "/launch.sh", "init"])


def etcd_services(image_name: str, count: int) -> dict[str, dict[str, Any]]:
    """The services dcs1, dcs2 and so on."""
    names = [f"dcs{number}" for number in range(1, count + 1)]
    cluster = ",".join(f"{name}=http://{name}:2380" for name in names)
    flags = (
        "etcd --name {0} --data-dir /tmp/etcd --listen-peer-urls http://0.0.0.0:2380 --initial-cluster {1} "
        "--listen-client-urls http://0.0.0.0:2379 --initial-advertise-peer-urls http://{0}:2380 "
        "--advertise-client-urls http://{0}:2379"
    )
    return {name: {"image": image_name, "command": flags.format(name, cluster)} for name in names}


def configuration(name: str, store: Mapping[str, Any], password: str, **dcs: Any) -> dict[str, Any]:
    """Patroni's configuration for one member, whose PostgreSQL needs a password."""
    users = {key: {"username": key[:5], "password": password} for key in ("superuser", "replication")}
    return {
        "scope": "pg",
        "name": name,
        **store,
        "restapi": {"listen": "0.0.0.0:8008", "connect_address": f"{name}:8008"},
        "bootstrap": {"dcs": TIMEOUTS | dcs, "initdb": ["no-sync"]},
        "postgresql": {
            "listen": "0.0.0.0:5432",
            "connect_address": f"{name}:5432",
            "data_dir": "/var/lib/postgresql/data",
            "basebackup": {"checkpoint": "fast"},
            "pg_hba": ["local all all trust", "host all all all md5", "host replication all all md5"],
            "authentication": users,
        },
    }
