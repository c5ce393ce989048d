"""The tables `[services]` and `[replication]` of a TOML system: what runs beside the servers, and who decides for them.

The model.  A service is one command, of which `count` copies run, each on a host of its own.  They share the file's
`[programs]`, `[files]` and `user`.  They have no address until the lab exists, so everybody uses their DNS names.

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

from onethrone.checker.replication import Replication
from onethrone.harness.common import toml
from onethrone.harness.common.toml import Problem
from onethrone.harness.systems.toml_system import images
from onethrone.harness.systems.toml_system.placeholders import BUILT_IN
from onethrone.harness.systems.toml_system.tables import ServiceTable, SystemFile

EVERY_SERVER = "servers"
"""Among `coordinators`: a decider runs beside each server."""

_NAME = re.compile(r"[a-z]{2,30}")
_HOST = re.compile(r"\w[\w.-]*", re.ASCII)


def decode(table: Mapping[str, Any], problems: list[Problem]) -> dict[str, ServiceTable]:
    """The entries of `[services]`, by name.  Each mistake adds to `problems`."""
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
    """What is wrong with the two tables."""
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
        for name in () if file.compose else _words(file.replication.coordinators):
            if name not in known:
                yield Problem(
                    "replication", "coordinators", f"each entry must be one of {', '.join(known)}, not {name!r}"
                )


def copies(name: str, table: ServiceTable) -> list[str]:
    """The names of a service's copies.

    >>> copies("etcd", ServiceTable(count=2)), copies("proxy", ServiceTable())
    (['etcd1', 'etcd2'], ['proxy'])
    """
    return [name] if table.count is None else [f"{name}{number}" for number in range(1, table.count + 1)]


def endpoints(file: SystemFile) -> dict[str, str]:
    """The value of the placeholder that each service's name is."""
    return {
        name: ",".join(f"{copy}:{table.port}" if table.port else copy for copy in copies(name, table))
        for name, table in file.services.items()
    }


def values_of_copies(name: str, table: ServiceTable) -> dict[str, dict[str, str]]:
    """For each copy of a service, the values of the placeholders that mean that copy or its peers."""
    names = copies(name, table)
    own = {
        copy: dict.fromkeys(("host", "id", "address", "dns_name"), copy)
        | {"sid": str(index + 1), "index": str(index), "count": str(len(names))}
        for index, copy in enumerate(names)
    }
    return {copy: table.peers.values_on(copy, own) for copy in names}


def replication_of(file: SystemFile, hosts: Collection[str], *, attached: bool) -> Replication | None:
    """The table `[replication]` for these servers, with the name of each decider.  An attached run has no services."""
    if file.replication is None:
        return None
    groups = {name: [] if attached else copies(name, table) for name, table in file.services.items()}
    groups[EVERY_SERVER] = list(hosts)
    coordinators = tuple(one for name in _words(file.replication.coordinators) for one in groups.get(name, [name]))
    return msgspec.structs.replace(
        file.replication, coordinators=coordinators, ineligible=_words(file.replication.ineligible)
    )


def _words(texts: Collection[str]) -> tuple[str, ...]:
    """A setting may hold several names, or none."""
    return tuple(word for text in texts for word in _HOST.findall(text))
