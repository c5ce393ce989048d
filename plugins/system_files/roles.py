"""The keys of a system file that declare members which are not ordinary voters with up-to-date data.

    witnesses = ["n3"]                     # votes, but stores no data, so it gets no clients
    learners = ["n4"]                      # stores data, but never counts toward a quorum
    delayed_replicas = { n4 = "30s" }      # applies each write this much later

The keys only describe the servers. The file's `start` command, or the Compose file, has to configure them. A server is
named by its host, by its Compose service, or by its position, such as n3 for the third server.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from onethrone.harness.util.formats import toml
from onethrone.harness.util.formats.toml import Document, Problem
from onethrone.plugins.system_files.tables import AssumedTable, SystemFile, declared_s
from onethrone.systems import MemberRoles

_EXAMPLES = {
    "witnesses": 'witnesses = ["n3"]',
    "learners": 'learners = ["n4"]',
    "delayed_replicas": 'delayed_replicas = { n3 = "30s" }',
}
_OTHER_NAMES = {
    **dict.fromkeys(("without_data", "witness", "arbiter", "arbiters"), "witnesses"),
    **dict.fromkeys(("learner", "observer", "observers", "non_voters", "nonvoters", "non_voting"), "learners"),
    **dict.fromkeys(("delay", "delay_s", "delays", "delayed", "delayed_replica"), "delayed_replicas"),
}
"""What other systems, our plans and our histories call these keys."""


def without_misplaced_keys(document: Document, problems: list[Problem]) -> Document:
    """Returns the document without the keys that are meant to declare a role, but have the wrong name or place.

    Appends a problem that shows the right key for each. A line that is added at the end of a file lands in its last
    table, so the tables are searched too.
    """

    def cleaned(table: Document, name: str) -> Document:
        wrong = [key for key in table if key in _OTHER_NAMES or (name and key in _EXAMPLES)]
        for key in wrong:
            example = _EXAMPLES[_OTHER_NAMES.get(key, key)]
            problems.append(Problem(name, key, f"unknown key; write {example} above the file's first table"))
        return {key: value for key, value in table.items() if key not in wrong}

    result = cleaned(document, "")
    if not isinstance(result.get("delayed_replicas", {}), dict):
        message = f"must give each server its delay, as in {_EXAMPLES['delayed_replicas']}"
        problems.append(Problem("", "delayed_replicas", message))
        del result["delayed_replicas"]
    names = ["clients", "guarantees", "patterns", "poll", "replication", "membership"]
    if "compose" not in document:  # a first boot writes these keys there
        names.append("assumed")
    for name in names:
        if isinstance(result.get(name), dict):
            result[name] = cleaned(result[name], name)
    return result


def problems(file: SystemFile) -> Iterator[Problem]:
    """Yields a problem for each invalid delay in `delayed_replicas`, and for `learners` used with `[replication]`."""
    for name, delay in file.delayed_replicas.items():
        if not declared_s(delay):
            message = f'must be a duration above zero, such as "30s", not {toml.describe_value(delay)}'
            yield Problem("delayed_replicas", name, message)
    if file.learners and file.replication is not None:
        message = "the replicas of a primary never vote; to rule out promoting one, use `ineligible` in [replication]"
        yield Problem("", "learners", message)


def roles_of(file: SystemFile, hosts: Mapping[str, str]) -> MemberRoles:
    """Returns the witnesses, learners and delayed replicas that the file declares or that were detected, by host.

    `hosts` maps each name of a server to its host. An unknown name is kept, so that the plan's validation reports it.
    """
    assumed = file.assumed or AssumedTable()

    def hosts_of(declared: tuple[str, ...], detected: tuple[str, ...]) -> tuple[str, ...]:
        names = [*filter(None, declared), *(name for name in detected if name in hosts)]  # a setting may be empty
        return tuple(dict.fromkeys(hosts.get(name, name) for name in names))

    delays: dict[str, Any] = {name: delay for name, delay in assumed.delays_s.items() if name in hosts}
    delays |= file.delayed_replicas
    return MemberRoles(
        witnesses=hosts_of(file.witnesses, assumed.without_data),
        learners=hosts_of(file.learners, assumed.learners),
        delays_s={hosts.get(name, name): declared_s(delay) or 0.0 for name, delay in delays.items()},
    )
