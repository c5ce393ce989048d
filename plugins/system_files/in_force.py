"""The `[in_force]` table: a command that reads the effective settings of servers that Onethrone did not configure.

For servers from a Compose file and for attached servers, the defaults in `[settings]` may be wrong. So
the command runs once on each server's host, and prints an `InForceAnswer` as JSON. The answers together are the table
`[assumed]`. The file is then read again with those settings, so its formulas give the real deadlines and guarantees.

The rules:

1.  A host may leave out a setting. Among the hosts that report it, the largest number counts, a boolean is true only
    if it is true everywhere, and strings must be equal. A note says which hosts differ.
2.  Settings are inserted into shell commands, and servers are not trusted. So a string must be a single word.
3.  If any host cannot answer, the deadlines are unknown.
4.  A setting that a host lists as `inferred` is a guess, such as which port is a proxy for the primary. It never fails
    a run, unless the user confirms it under `[settings]`.

>>> file = SystemFile(settings={"election_s": 10.0, "strict": False})
>>> fast = InForceAnswer({"election_s": 2, "strict": True})
>>> slow = InForceAnswer({"election_s": 3.5, "strict": False})
>>> combine_answers(file, {"a": fast, "b": slow}).settings
{'election_s': 3.5, 'strict': False}
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Mapping
from importlib import resources
from pathlib import Path
from typing import Annotated, Any

import msgspec
from msgspec import Meta

from onethrone.checker.text.plural import plural
from onethrone.errors import HostError, UsageError
from onethrone.harness.systems import oldest_releases, timeouts
from onethrone.harness.systems.logs.log_parsing import printable
from onethrone.harness.systems.script import Script
from onethrone.harness.util.formats.toml import Document
from onethrone.harness.util.process import signals
from onethrone.nemesis.formatting import join_names
from onethrone.plugins.system_files import programs, sources
from onethrone.plugins.system_files.commands_on_host import LIBRARY
from onethrone.plugins.system_files.placeholders import Value
from onethrone.plugins.system_files.tables import AssumedTable, SystemFile
from onethrone.systems import Port

HELPER: dict[str, Callable[[], bytes]] = {
    f"{LIBRARY}/onethrone/on_host.py": (resources.files("onethrone") / "on_host.py").read_bytes
}
"""The module `onethrone.on_host`, which scripts import to find their server, as an entry for `ServerSpec.files`."""
WORD = re.compile(r"(\w[\w.:,-]{0,99})?", re.ASCII)
WITH_PORT = re.compile(r"([^:]+):([0-9]{1,5})")

_Sentence = Annotated[str, Meta(max_length=300)]
_Sentences = Annotated[tuple[_Sentence, ...], Meta(max_length=32)]


class InForceAnswer(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The JSON that the `[in_force]` command prints on one host. `make reference` lists its keys in the docs."""

    settings: dict[str, Value] = msgspec.field(default_factory=dict)
    """Values for `[settings]`. If hosts differ, the largest number is used, and a boolean must be true everywhere."""
    inferred: _Sentences = ()
    """The `settings` that are only a guess. The user's own `[settings]` override them."""
    ports: Annotated[tuple[Port, ...], Meta(max_length=16)] = ()
    """The server's peer ports."""
    client_port: Port | None = None
    """The server's client port."""
    names: _Sentences = ()
    """The names that its peers use for it."""
    votes: bool = True
    """Whether the server votes."""
    voters: int = 0
    """How many voters it knows of. A learner has no vote, but knows the voters."""
    eligible: bool = True
    """False for a server that is never promoted."""
    ineligible_setting: _Sentence = ""
    """As in `[replication]`."""
    untested_settings: _Sentences = ()
    """As in `[replication]`."""
    has_data: bool = True
    """False for a witness."""
    delay_s: Annotated[float, Meta(ge=0, lt=1e9)] = 0.0
    """The delay of a delayed replica."""
    decides: bool = False
    """Whether this host is a coordinator."""
    coordinators: _Sentences = ()
    """The coordinators, as `HOST` or `HOST:PORT`."""
    shard: _Sentence = ""
    """The name of the server's shard."""
    unformed: bool = False
    """True if the cluster still needs initializing."""
    releases: dict[_Sentence, _Sentence] = msgspec.field(default_factory=dict)
    """The version of each `product` in `[[oldest_releases]]`."""
    no_deadlines: _Sentence = ""
    """Why the server's timeouts are unknown."""
    no_clients: _Sentence = ""
    """Why the test clients cannot connect."""
    no_restart: _Sentence = ""
    """Why the server could not restart after a kill."""
    notes: _Sentences = ()
    """Sentences to show in the report."""

    @property
    def is_learner(self) -> bool:
        """Whether the server has no vote, but belongs to the cluster: it knows how many voters there are."""
        return not self.votes and self.voters > 0


class FailedAnswer(InForceAnswer, frozen=True):
    """Takes the place of the answer of a host on which the command failed. `no_deadlines` has the reason."""


RunScript = Callable[[Script], str]
"""Runs a script on one host. See `RunningServer.run`."""


def ask(
    file: SystemFile, hosts: Mapping[str, RunScript], env: Mapping[str, str] | None = None
) -> dict[str, InForceAnswer]:
    """Runs the `[in_force]` command on all hosts in parallel, and returns their answers by host name.

    A host on which the command fails gets a `FailedAnswer`. `env` has extra environment variables. Raises
    UnavailableProgram.
    """
    files = {
        name: sources.content_of(name, entry) if isinstance(entry, Path) else entry.encode()
        for name, entry in file.files.items()
    }
    needed = programs.used_by(file.programs, file.start, [file.in_force.command]).values()
    env = dict(env or {})
    script = Script(
        file.in_force.command,
        files | {name: read() for name, read in HELPER.items()},
        [program for program in needed if not program.origin_in("image")],
        env,
    )

    def ask_host(name: str) -> InForceAnswer:
        try:
            return msgspec.json.decode(hosts[name](script), type=InForceAnswer)
        except HostError as error:
            problem = error.problem.removeprefix(f"{error.host}: ")
            return FailedAnswer(no_deadlines=f"the settings of {name} could not be read ({problem})")
        except (msgspec.DecodeError, RecursionError) as error:
            return FailedAnswer(no_deadlines=f"the [in_force] command printed invalid output on {name} ({error})")

    return dict(zip(hosts, signals.thread_map(ask_host, hosts), strict=True))


def combine_answers(
    file: SystemFile, answers: Mapping[str, InForceAnswer], aliases: Mapping[str, Collection[str]] | None = None
) -> AssumedTable:
    """Merges the hosts' answers into one `[assumed]` table. Its `no_deadlines` reports failures and conflicts.

    `aliases` has the other names and addresses of each host that the servers may name as their coordinator.
    """
    every = answers.values()
    failed = [answer for answer in every if isinstance(answer, FailedAnswer)]
    no_deadlines = next((answer.no_deadlines for answer in (*failed, *every) if answer.no_deadlines), "")
    try:
        settings = _merge_settings(file, answers)
    except UsageError as error:
        settings = {}
        no_deadlines = no_deadlines or str(error.message)
    voters = sum(answer.votes for answer in every if answer.voters)
    configured = max((answer.voters for answer in every), default=0)
    if configured != voters and not no_deadlines:
        no_deadlines = f"the cluster is configured with {plural(configured, 'voter')}, but Onethrone found {voters}"
    named = _named_coordinators(every, aliases or {})
    coordinators = [*(name for name, answer in answers.items() if answer.decides), *named]
    client_ports = {name: port for name, port in named.items() if port}
    client_ports |= {name: answer.client_port for name, answer in answers.items() if answer.client_port}
    notes = [warning for answer in every for warning in oldest_releases.warnings(file.oldest_releases, answer.releases)]
    notes += [note for answer in every for note in answer.notes]
    inferred = tuple(name for name in file.settings if any(name in answer.inferred for answer in every))
    uneven = {}
    for key in (key for key in settings if key not in inferred):
        values: dict[str, Any] = {host: one.settings[key] for host, one in answers.items() if key in one.settings}
        if lower := tuple(host for host, value in values.items() if value < max(values.values())):
            name = file.in_force.names.get(key, key)
            uneven[name] = lower
            notes.append(_describe_difference(name, values, settings[key]))
    return AssumedTable(
        settings=settings,
        inferred=inferred,
        uneven=uneven,
        no_deadlines=printable(no_deadlines),
        unreadable=bool(failed),
        no_clients=printable(no_deadlines or next((answer.no_clients for answer in every if answer.no_clients), "")),
        no_restart=printable(next((answer.no_restart for answer in every if answer.no_restart), "")),
        ports=tuple(sorted({port for answer in every for port in answer.ports})) or file.ports,
        client_ports=client_ports,
        names={name: tuple(map(printable, answer.names)) for name, answer in answers.items() if answer.names},
        ineligible=tuple(name for name, answer in answers.items() if not answer.eligible),
        ineligible_setting=printable(" or ".join(sorted({answer.ineligible_setting for answer in every} - {""}))),
        untested_settings=tuple(sorted({printable(name) for answer in every for name in answer.untested_settings})),
        without_data=tuple(name for name, answer in answers.items() if not answer.has_data),
        learners=tuple(name for name, answer in answers.items() if answer.is_learner),
        delays_s={name: answer.delay_s for name, answer in answers.items() if answer.delay_s},
        coordinators=tuple(dict.fromkeys(coordinators)),
        unformed=any(answer.unformed for answer in every),
        notes=tuple(dict.fromkeys(map(printable, notes))),
    )


def _describe_difference(name: str, values: Mapping[str, Value], assumed: Value) -> str:
    """Returns a note on a setting that has different `values` on different hosts.

    >>> _describe_difference("min-replicas-to-write", {"a": 1, "b": 1, "c": 0}, 1)
    'c lacks min-replicas-to-write: it is 1 on a and b, 0 on c; the checks assume 1'
    """
    hosts: dict[Value, list[str]] = {}
    for host, value in values.items():
        hosts.setdefault(value, []).append(host)
    problem = f"the servers differ in {name}"
    if lacking := hosts.get(0):
        problem = f"{join_names(lacking)} {'lacks' if len(lacking) == 1 else 'lack'} {name}"
    listed = ", ".join(f"{str(value).lower()} on {join_names(own)}" for value, own in hosts.items())
    return f"{problem}: it is {listed}; the checks assume {str(assumed).lower()}"


def _named_coordinators(answers: Iterable[InForceAnswer], aliases: Mapping[str, Collection[str]]) -> dict[str, int]:
    """Maps each host that the servers name as a coordinator (DCS or Sentinel) to its port, or to 0 if none is given.

    `aliases` maps each host to its other names. Names that match no host are dropped.
    """
    ports = {}
    for endpoint in (endpoint for answer in answers for endpoint in answer.coordinators):
        match = WITH_PORT.fullmatch(endpoint)
        if match and int(match[2]) < 1 << 16:
            ports[match[1]] = int(match[2])
        else:
            ports.setdefault(endpoint, 0)
    return {host: ports[name] for host, own in aliases.items() for name in (host, *own) if name in ports}


def hosts_by_shard(answers: Mapping[str, InForceAnswer]) -> list[list[str]]:
    """Returns the host names of each shard, largest shard first. A database without shards counts as one shard."""
    names = dict.fromkeys(answer.shard for answer in answers.values())
    return sorted(([host for host in answers if answers[host].shard == name] for name in names), key=len, reverse=True)


def _merge_settings(file: SystemFile, answers: Mapping[str, InForceAnswer]) -> dict[str, Value]:
    """Returns one value for each reported setting: the largest number, the AND of booleans, or the common string.

    Raises UsageError if a setting is unknown, if a value is not acceptable, or if the hosts report different strings.
    """
    settings: dict[str, Value] = {}
    for key in dict.fromkeys(key for answer in answers.values() for key in answer.settings):
        values: list[Any] = [answer.settings[key] for answer in answers.values() if key in answer.settings]
        kind: type = type(file.settings.get(key))
        if key not in file.settings or not all(is_acceptable_value(kind, value) for value in values):
            expected = "a single word" if kind is str else "valid for the type of its default in [settings]"
            raise UsageError(f"the [in_force] command printed a value for {key[:40]!r} that is not {expected}")
        if kind is str and len(set(values)) > 1:
            raise UsageError(f"the servers have different values for {key} ({', '.join(sorted(set(values)))})")
        settings[key] = all(values) if kind is bool else kind(max(values))
    return settings


def is_acceptable_value(kind: type, value: object) -> bool:
    """Returns True if a value that a server reported is safe to use for a setting of the type `kind`.

    A string must be a single word, because it is inserted into shell commands. A number must be at least 0 and below
    1e12.
    """
    if isinstance(value, str):
        return kind is str and WORD.fullmatch(value) is not None
    is_number = isinstance(value, int | float) and 0 <= value < 1e12
    return is_number and (type(value) is kind or (kind, type(value)) == (float, int))


def with_assumed_settings(document: Document, assumed: AssumedTable, confirmed: Mapping[str, Value]) -> Document:
    """Returns a valid file's document, with the servers' effective settings and ports in place of its own.

    The settings that the user has `confirmed` replace the inferred ones.
    """
    ports = {"ports": list(assumed.ports)} if assumed.ports else {}
    return document | ports | {"settings": document.get("settings", {}) | assumed.settings | dict(confirmed)}


def require_in_range(
    file: SystemFile, settings: Mapping[str, Value], parse_with: Callable[[Mapping[str, Value]], object], where: str
) -> None:
    """Raises UsageError if a server's numeric setting makes the file invalid, such as with a deadline of many days.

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
