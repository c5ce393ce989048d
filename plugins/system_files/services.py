"""The `[services]` and `[replication]` tables of a TOML system: supporting services, and which coordinate failover.

A service is one command, of which `count` copies run, each on a host of its own. They share the file's
`[programs]`, `[files]` and `user`. They have no address until the lab exists, so everybody uses their DNS names.

    [services.etcd]                      # etcd1, etcd2 and etcd3
    count = 3
    port = 2379                          # {etcd} is etcd1:2379,etcd2:2379,etcd3:2379, in every text of the file
    start = "exec etcd --name {host} --initial-cluster {peers}"
    peers = { format = "{host}=http://{host}:2380" }

    [replication]
    coordinators = ["etcd"]
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from typing import Any

import msgspec

from onethrone.checker.model.replication import Replication
from onethrone.harness.util.formats import toml
from onethrone.harness.util.formats.toml import Problem
from onethrone.plugins.system_files import images
from onethrone.plugins.system_files.placeholders import BUILT_IN
from onethrone.plugins.system_files.tables import ServiceTable, SystemFile

EVERY_SERVER = "servers"
"""The entry of `coordinators` that means that a coordinator runs on each server's host."""

_NAME = re.compile(r"[a-z]{2,30}")
_HOST = re.compile(r"\w[\w.-]*", re.ASCII)


def decode(table: Mapping[str, Any], problems: list[Problem]) -> dict[str, ServiceTable]:
    """Returns the entries of `[services]` by name, and appends each mistake to `problems`."""
    decoded = {}
    for name, entry in table.items():
        if not _NAME.fullmatch(name) or name in (*BUILT_IN, EVERY_SERVER):
            problems.append(
                Problem(
                    "services",
                    name,
                    "the name must consist of 2 to 30 lowercase letters, and must not be the name of a placeholder",
                )
            )
        elif not isinstance(entry, dict):
            problems.append(Problem("services", name, f"must be a table, not {toml.describe_value(entry)}"))
        else:
            decoded[name] = toml.decode(entry, ServiceTable, problems, f"services.{name}")
    return decoded


def problems(file: SystemFile) -> Iterator[Problem]:
    """Yields the mistakes in the file's `[services]` and `[replication]` tables."""
    for name, table in file.services.items():
        yield from toml.out_of_range(table, f"services.{name}")
        if not table.start.strip() or "\0" in table.start:
            yield Problem(f"services.{name}", "start", "must be the command that runs the service in the foreground")
        if name in file.settings:
            yield Problem("services", name, "is also the name of a setting; rename one of them")
    if file.services and (file.compose or images.image_of(file.programs)):
        yield Problem("", "services", "cannot be used with containers; put the services in a Compose file")
    if file.replication is not None:
        yield from toml.out_of_range(file.replication, "replication")
        known = [*file.services, EVERY_SERVER]
        if not file.compose:  # with Compose, the coordinators are services of the Compose file
            for name in _host_names(file.replication.coordinators):
                if name not in known:
                    yield Problem(
                        "replication", "coordinators", f"each entry must be one of {', '.join(known)}, not {name!r}"
                    )


def instance_names(name: str, table: ServiceTable) -> list[str]:
    """Returns the host names of a service's instances.

    >>> instance_names("etcd", ServiceTable(count=2)), instance_names("proxy", ServiceTable())
    (['etcd1', 'etcd2'], ['proxy'])
    """
    return [name] if table.count is None else [f"{name}{number}" for number in range(1, table.count + 1)]


def endpoints(file: SystemFile) -> dict[str, str]:
    """Maps each service to the comma-separated `host:port` list of its instances, which is its placeholder's value."""
    return {
        name: ",".join(f"{copy}:{table.port}" if table.port else copy for copy in instance_names(name, table))
        for name, table in file.services.items()
    }


def instance_values(name: str, table: ServiceTable) -> dict[str, dict[str, str]]:
    """Maps each instance of a service to the values of its own placeholders, such as `{host}` and `{peers}`."""
    names = instance_names(name, table)
    own = {
        copy: dict.fromkeys(("host", "id", "address", "dns_name"), copy)
        | {"sid": str(index + 1), "index": str(index), "count": str(len(names))}
        for index, copy in enumerate(names)
    }
    return {copy: table.peers.values_on(copy, own) for copy in names}


def replication_of(file: SystemFile, hosts: Collection[str], *, attached: bool) -> Replication | None:
    """Returns the file's `[replication]` table with its coordinators expanded to host names, or None without one.

    `hosts` are the hosts of the servers. An attached run starts no services, so they contribute no coordinators.
    """
    if file.replication is None:
        return None
    groups = {name: [] if attached else instance_names(name, table) for name, table in file.services.items()}
    groups[EVERY_SERVER] = list(hosts)
    coordinators = tuple(
        host for name in _host_names(file.replication.coordinators) for host in groups.get(name, [name])
    )
    return msgspec.structs.replace(
        file.replication, coordinators=coordinators, ineligible=_host_names(file.replication.ineligible)
    )


def _host_names(texts: Collection[str]) -> tuple[str, ...]:
    """Splits strings into the host names in them.

    A string that comes from a setting may hold several names, or none.
    """
    return tuple(word for text in texts for word in _HOST.findall(text))
