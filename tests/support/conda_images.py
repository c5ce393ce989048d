"""Stand-ins for the official images of MongoDB, Vault, Consul and Nomad, made of conda-forge's packages."""

from __future__ import annotations

import functools
import platform

from onethrone.harness.systems.packages.program_cache import HostPlatform
from onethrone.plugins.conda import conda
from tests.support import images
from tests.support.images import Image

_MONGO_ENTRYPOINT = """#!/bin/bash
set -e
[ "${1:0:1}" = - ] && set -- mongod "$@"
[ "$1" = mongod ] || exec "$@"
if [ "$(id -u)" = 0 ]; then
    chown -R app /data/db
    exec gosu app "$0" "$@"
fi
if [ -n "$MONGO_INITDB_ROOT_USERNAME" ]; then
    set -- "$@" --auth
    if [ ! -e /data/db/WiredTiger ]; then
        mongod --bind_ip 127.0.0.1 --port 27017 --logpath /proc/$$/fd/1 --logappend --pidfilepath /tmp/first.pid --fork
        mongo --quiet admin --eval "db.createUser({user: '$MONGO_INITDB_ROOT_USERNAME',
            pwd: '$MONGO_INITDB_ROOT_PASSWORD', roles: ['root']})" >/dev/null
        mongod --pidfilepath /tmp/first.pid --shutdown
    fi
fi
[[ "$*" =~ --bind_ip|--config ]] || set -- "$@" --bind_ip_all
exec "$@"
"""
_HASHICORP_ENTRYPOINT = """#!/bin/sh
set -e
[ -z "$PROGRAM_LOCAL_CONFIG" ] || echo "$PROGRAM_LOCAL_CONFIG" > /program/config/local.json
[ "$1" = VERB ] || exec "$@"
shift
chown -R app /program/data /program/file
exec USER program VERB OPTIONS "$@"
"""


def _with(package: str, version: str, *programs: str) -> Image:
    """An image with these programs of a package, and the libraries that they load."""
    here = HostPlatform(platform.machine(), platform.python_version(), platform.libc_ver()[1])
    with conda.fetched(package, version, here) as tree:
        paths = [tree.path / "bin" / program for program in programs]
        links = [images.symlink(f"usr/local/bin/{path.name}", str(path)) for path in paths]
        return images.with_programs(package, *paths).derive(package, links)


@functools.cache
def mongo() -> Image:
    """Like `mongo:5`, with MONGO_INITDB_ROOT_USERNAME and its password.  Later packages have no shell."""
    files = {"/usr/local/bin/docker-entrypoint.sh": _MONGO_ENTRYPOINT, "/data/": "", "/data/db/": ""}
    return _with("mongodb", "5.3.2", "mongod", "mongo").derive(
        "mongo", files, Entrypoint=["docker-entrypoint.sh"], Cmd=["mongod"], Volumes={"/data/db": {}}
    )


def _hashicorp(program: str, version: str, verb: str, options: str, user: str = "gosu app") -> Image:
    script = _HASHICORP_ENTRYPOINT.replace("PROGRAM", program.upper()).replace("program", program)
    script = script.replace("VERB", verb).replace("OPTIONS", options).replace("USER", user)
    folders = dict.fromkeys((f"/{program}/{name}" for name in ("", "config/", "data/", "file/")), "")
    return _with(program, version, program).derive(
        program,
        {**folders, "/usr/local/bin/docker-entrypoint.sh": script},
        Entrypoint=["docker-entrypoint.sh"],
        Env=["CHECKPOINT_DISABLE=1"],
    )


@functools.cache
def vault() -> Image:
    """Like `hashicorp/vault`: the command `server`, and VAULT_LOCAL_CONFIG."""
    return _hashicorp("vault", "2.0.1", "server", "-config=/vault/config")


@functools.cache
def consul() -> Image:
    """Like `hashicorp/consul`: the command `agent`, and CONSUL_LOCAL_CONFIG."""
    return _hashicorp("consul", "1.7.3", "agent", "-data-dir=/consul/data -config-dir=/consul/config")


@functools.cache
def nomad() -> Image:
    """Like `hashicorp/nomad`: the command `agent`, and NOMAD_LOCAL_CONFIG."""
    return _hashicorp("nomad", "1.11.3", "agent", "-data-dir=/nomad/data -config=/nomad/config", user="")
