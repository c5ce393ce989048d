"""The table `[in_force]`: a command that reads the settings of servers that we did not configure.

The model.  In a Compose file, and when we attach, the defaults under `[settings]` say nothing about the servers.  So
the command runs once on each server's host, and prints an `Answer` as JSON.  The answers together are the table
`[assumed]`.  The file is then read again with those settings, so its formulas give the real bounds and claims.

The rules:

1.  A host that leaves out a setting has no opinion on it.  Of the others, the largest number counts, a flag is true
    only if it is true everywhere, and words must agree.
2.  A setting is put into commands, and a server is not trusted.  So a text must be a single word.
3.  If one host cannot answer, the bounds are unknown.

>>> file = SystemFile(settings={"election_s": 10.0, "strict": False})
>>> answers = {"a": Answer({"election_s": 2, "strict": True}), "b": Answer({"election_s": 3.5, "strict": False})}
>>> combined(file, answers).settings
{'election_s': 3.5, 'strict': False}
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Mapping
from importlib import resources
from pathlib import Path
from typing import Annotated, Any

import msgspec
from msgspec import Meta

from onethrone import _old_files, _old_names
from onethrone.checker.plural import plural
from onethrone.harness import HostError, UsageError
from onethrone.harness.common import signals
from onethrone.harness.common.toml import Document
from onethrone.harness.systems import oldest_releases, timeouts
from onethrone.harness.systems.attached import WHERE, RunningServer, Script
from onethrone.harness.systems.interface import Port
from onethrone.harness.systems.logs.log_parsing import printable
from onethrone.harness.systems.toml_system import programs
from onethrone.harness.systems.toml_system.commands_on_host import LIBRARY
from onethrone.harness.systems.toml_system.placeholders import Value
from onethrone.harness.systems.toml_system.tables import AssumedTable, SystemFile
from onethrone.nemesis.formatting import join_names

HELPER: dict[str, Callable[[], bytes]] = {
    f"{LIBRARY}/onethrone/on_host.py": (resources.files("onethrone") / "on_host.py").read_bytes
}
"""The module that scripts import to find their server, as one of `ServerSpec.files`."""
WORD = re.compile(r"(\w[\w.:,-]{0,99})?", re.ASCII)

_Sentence = Annotated[str, Meta(max_length=300)]
_Sentences = Annotated[tuple[_Sentence, ...], Meta(max_length=32)]


class Answer(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What the command prints on one host.  docs/system-files.md describes each key."""

    settings: dict[str, Value] = msgspec.field(default_factory=dict)
    ports: Annotated[tuple[Port, ...], Meta(max_length=16)] = ()
    client_port: Port | None = None
    names: _Sentences = ()
    votes: bool = True
    voters: int = 0
    eligible: bool = True
    has_data: bool = True
    decides: bool = False
    coordinators: _Sentences = ()
    shard: _Sentence = ""
    unformed: bool = False
    releases: dict[_Sentence, _Sentence] = msgspec.field(default_factory=dict)
    no_deadlines: _Sentence = ""
    no_clients: _Sentence = ""
    no_restart: _Sentence = ""
    notes: _Sentences = ()


class FailedAnswer(Answer, frozen=True):
    """Stands for the answer of a host on which the command has failed.  `no_deadlines` says how."""


Run = Callable[[Script], str]
"""Runs a script on one host.  See `RunningServer.run`."""


def ask(file: SystemFile, hosts: Mapping[str, Run], env: Mapping[str, str] | None = None) -> dict[str, Answer]:
    """The answer of each host, by its name.  One that fails says so in `no_deadlines`.  Raises UnavailableProgram."""
    files = {name: one.read_bytes() if isinstance(one, Path) else one.encode() for name, one in file.files.items()}
    needed = programs.used_by(file.programs, file.start, [file.in_force.command]).values()
    env = dict(env or {})
    env |= {old: env[new] for old, new in _old_names.ENVIRONMENT_VARIABLES.items() if new in env}
    script = Script(
        file.in_force.command,
        files | {name: read() for name, read in HELPER.items()},
        [program for program in needed if not program.image],
        env,
    )

    def answer(name: str) -> Answer:
        try:
            printed = _old_files.upgrade_saved(hosts[name](script).encode(), "[in_force]")
            return msgspec.json.decode(printed, type=Answer)
        except HostError as error:
            problem = error.problem.removeprefix(f"{error.host}: ")
            return FailedAnswer(no_deadlines=f"the settings of {name} could not be read ({problem})")
        except (msgspec.DecodeError, RecursionError) as error:
            return FailedAnswer(no_deadlines=f"the [in_force] command printed invalid output on {name} ({error})")

    return dict(zip(hosts, signals.thread_map(answer, hosts), strict=True))


def combined(
    file: SystemFile, answers: Mapping[str, Answer], aliases: Mapping[str, Collection[str]] | None = None
) -> AssumedTable:
    """What the answers say together.  `aliases` has the further names and addresses of each host that may decide."""
    every = answers.values()
    failed = [one for one in every if isinstance(one, FailedAnswer)]
    no_deadlines = next((one.no_deadlines for one in (*failed, *every) if one.no_deadlines), "")
    try:
        settings = _settings(file, answers)
    except UsageError as error:
        settings, no_deadlines = {}, no_deadlines or str(error.message)
    voters = sum(one.votes for one in every if one.voters)
    if (configured := max((one.voters for one in every), default=0)) != voters:
        no_deadlines = (
            no_deadlines
            or f"the cluster is configured with {plural(configured, 'voter')}, but Onethrone found {voters}"
        )
    named = {name for one in every for name in one.coordinators}
    coordinators = [name for name, one in answers.items() if one.decides]
    coordinators += [name for name, own in (aliases or {}).items() if named & {name, *own}]
    notes = [warning for one in every for warning in oldest_releases.warnings(file.oldest_releases, one.releases)]
    notes += [note for one in every for note in one.notes]
    return AssumedTable(
        settings=settings,
        no_deadlines=printable(no_deadlines),
        unreadable=bool(failed),
        no_clients=printable(no_deadlines or next((one.no_clients for one in every if one.no_clients), "")),
        no_restart=printable(next((one.no_restart for one in every if one.no_restart), "")),
        ports=tuple(sorted({port for one in every for port in one.ports})) or file.ports,
        client_ports={name: one.client_port for name, one in answers.items() if one.client_port},
        names={name: tuple(map(printable, one.names)) for name, one in answers.items() if one.names},
        ineligible=tuple(name for name, one in answers.items() if not one.eligible),
        without_data=tuple(name for name, one in answers.items() if not one.has_data),
        coordinators=tuple(dict.fromkeys(coordinators)),
        unformed=any(one.unformed for one in every),
        notes=tuple(dict.fromkeys(map(printable, notes))),
    )


def shards(answers: Mapping[str, Answer]) -> list[list[str]]:
    """The hosts of each shard, the largest first.  A database without shards is one."""
    names = dict.fromkeys(one.shard for one in answers.values())
    return sorted(([host for host in answers if answers[host].shard == name] for name in names), key=len, reverse=True)


def _settings(file: SystemFile, answers: Mapping[str, Answer]) -> dict[str, Value]:
    """Rules 1 and 2.  Raises UsageError."""
    settings: dict[str, Value] = {}
    for key in dict.fromkeys(key for one in answers.values() for key in one.settings):
        values: list[Any] = [one.settings[key] for one in answers.values() if key in one.settings]
        kind: type = type(file.settings.get(key))
        if key not in file.settings or not all(fits(kind, value) for value in values):
            expected = "a single word" if kind is str else "valid for the type of its default in [settings]"
            raise UsageError(f"the [in_force] command printed a value for {key[:40]!r} that is not {expected}")
        if kind is str and len(set(values)) > 1:
            raise UsageError(f"the servers have different values for {key} ({', '.join(sorted(set(values)))})")
        settings[key] = all(values) if kind is bool else kind(max(values))
    return settings


def fits(kind: type, value: object) -> bool:
    """Whether a server may give this value to a setting of this type (rule 2)."""
    if isinstance(value, str):
        return kind is str and WORD.fullmatch(value) is not None
    is_number = isinstance(value, int | float) and 0 <= value < 1e12
    return is_number and (type(value) is kind or (kind, type(value)) == (float, int))


def applied(document: Document, assumed: AssumedTable) -> Document:
    """A valid file's document, with the settings and ports in force in place of its own."""
    ports = {"ports": list(assumed.ports)} if assumed.ports else {}
    return document | ports | {"settings": document.get("settings", {}) | assumed.settings}


def require_in_range(
    file: SystemFile, settings: Mapping[str, Value], parse_with: Callable[[Mapping[str, Value]], object], where: str
) -> None:
    """Raises UsageError if a number that the servers have makes the file invalid, such as a bound of many days.

    `parse_with` reads the file with some settings in place of their defaults, and raises UsageError.
    """

    def is_valid(values: Mapping[str, Value]) -> bool:
        try:
            parse_with(values)
        except UsageError:
            return False
        return True

    numbers = {key: value for key, value in settings.items() if type(value) in (int, float)}
    wrong = {key: value for key, value in numbers.items() if not is_valid({key: value})}
    if wrong and is_valid({}):
        raise timeouts.out_of_range_error(wrong, file.in_force.names, where)


def of_attached(file: SystemFile, servers: Mapping[str, RunningServer]) -> AssumedTable:
    """What servers that we attach to show.  Raises UsageError if they do not, since any bound could then be wrong."""
    hosts = {host: server.run for host, server in servers.items() if server.run}
    if not (file.in_force.command and hosts):
        notes = (
            ("a real run reads the servers' effective settings, so its deadlines may differ",)
            if file.in_force.command
            else ()
        )
        return AssumedTable(ports=file.ports, notes=notes)
    answers = ask(file, hosts)
    assumed = combined(file, answers, {host: one.names for host, one in answers.items()})
    problems = [f"{host} is not a voting member, so leave it out" for host, one in answers.items() if not one.votes]
    if len(groups := shards(answers)) > 1:
        problems.append(
            f"these servers belong to {len(groups)} shards; list the servers of only one shard, such as "
            f"{join_names(groups[0])}"
        )
    problems += ["the servers have not formed a cluster yet"] if assumed.unformed else []
    if problem := next(filter(None, [assumed.no_deadlines, *problems]), ""):
        remedy = (
            "Alternatively, copy the system file with `onethrone system init --from NAME`, remove [in_force], and "
            "enter the servers' settings in [settings]."
        )
        raise UsageError(problem, where=WHERE, remedy=f"Fix this and try again. {remedy}")
    values = [f"{key} = {value}" for key, value in assumed.settings.items()]
    notes = (f"the servers are configured with {join_names(values)}",) if values else ()
    return msgspec.structs.replace(assumed, notes=(*notes, *assumed.notes))
