"""Reads the settings of running servers that a system file describes, for the plug-in `attach`."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from pathlib import Path

import msgspec

from onethrone.errors import UsageError
from onethrone.harness.systems.logs.log_parsing import printable
from onethrone.nemesis.formatting import join_names
from onethrone.plugins.attach.system import WHERE, ClientsLockedOut, RunningServer
from onethrone.plugins.system_files.in_force import WITH_PORT, ask, combine_answers, hosts_by_shard
from onethrone.plugins.system_files.tables import AssumedTable, SystemFile


def read_attached_settings(file: SystemFile, servers: Mapping[str, RunningServer]) -> AssumedTable:
    """Reads the effective settings of attached servers, and returns them as an `[assumed]` table.

    Without an `[in_force]` command, or in a dry run, the table has only the file's ports. Raises UsageError if the
    settings cannot be read, because any deadline could then be wrong, or if the servers are not the voters of one
    formed cluster.
    """
    hosts = {host: server.run for host, server in servers.items() if server.run}
    if not (file.in_force.command and hosts):
        notes = (
            ("a real run reads the servers' effective settings, so its deadlines may differ",)
            if file.in_force.command
            else ()
        )
        return AssumedTable(ports=file.ports, notes=notes)
    answers = ask(file, hosts)
    assumed = combine_answers(file, answers, {host: answer.names for host, answer in answers.items()})
    problems = [
        f"{host} is not a voting member, so leave it out"
        for host, answer in answers.items()
        if not (answer.votes or answer.is_learner or host in file.learners)
    ]
    if len(groups := hosts_by_shard(answers)) > 1:
        problems.append(
            f"these servers belong to {len(groups)} shards; list the servers of only one shard, such as "
            f"{join_names(groups[0])}"
        )
    if assumed.unformed:
        problems.append("the servers have not formed a cluster yet")
    if problem := next(filter(None, [assumed.no_deadlines, *problems]), ""):
        remedy = (
            "Alternatively, copy the system file with `onethrone system init --from NAME`, remove [in_force], and "
            "enter the servers' settings in [settings]."
        )
        advice = next((server.access_advice for server in servers.values() if server.access_advice), "")
        if assumed.unreadable and advice:
            remedy = f"{advice} {remedy}"
        raise UsageError(problem, where=WHERE, remedy=f"Fix this and try again. {remedy}")
    if assumed.no_clients and any(server.gets_clients for server in servers.values()):
        raise ClientsLockedOut(assumed.no_clients)
    if any(server.lists_coordinators for server in servers.values()):
        endpoints = {endpoint for answer in answers.values() for endpoint in answer.coordinators}
        names = {printable(match[1] if (match := WITH_PORT.fullmatch(one)) else one) for one in endpoints}
        assumed = msgspec.structs.replace(assumed, coordinators=(*assumed.coordinators, *sorted(names)))
    values = [f"{key} = {value}" for key, value in assumed.settings.items()]
    notes = (f"the servers are configured with {join_names(values)}",) if values else ()
    return msgspec.structs.replace(assumed, notes=(*notes, *assumed.notes))


def require_listening(servers: Mapping[str, RunningServer], ports: Collection[int], path: Path) -> None:
    """Raises UsageError unless every attached server listens on all `ports` of the system file `path`."""
    for host, server in servers.items():
        if missing := sorted({*ports} - server.listens):
            raise UsageError(
                f"{host}: {server.label} is process {server.pid} ({server.argv[0]}), which does not listen on "
                f"port {missing[0]}",
                where=WHERE,
                remedy=f"Specify the unit, container or process that runs the server, or correct `ports` in {path}.",
            )
