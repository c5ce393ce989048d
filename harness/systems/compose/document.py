"""Writes the system file that a Compose file stands for: complete after a first boot, or left to fill in."""

from __future__ import annotations

import contextlib
import itertools
import json
import os
import re
import shlex
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import msgspec
import tomli_w

from onethrone.harness import Text, UsageError, joined
from onethrone.harness.common.toml import Document
from onethrone.harness.systems import notation, registry, running_releases
from onethrone.harness.systems.attached import RunningServer
from onethrone.harness.systems.compose import guess, knowledge, proposal, recognition
from onethrone.harness.systems.compose.proposal import Trial
from onethrone.harness.systems.compose.recognition import ServiceLog, Tier
from onethrone.harness.systems.compose.system import format_of, formats, members_of, project_of
from onethrone.harness.systems.containers import Service
from onethrone.harness.systems.interface import Ensemble, Node
from onethrone.harness.systems.logs.log_parsing import exit_reason, printable, sample_line
from onethrone.harness.systems.running_releases import OldServer
from onethrone.harness.systems.toml_system import schema
from onethrone.harness.systems.toml_system.tables import AssumedTable, SystemFile
from onethrone.nemesis.formatting import join_names

TEMPLATE = Path(__file__).with_name("template.toml")
JOB_LINES = 12
"""How many lines of a failed set-up job an error quotes."""
_BUFFERED = (
    " Your servers may be buffering their output because they have no terminal. For Python, set PYTHONUNBUFFERED=1."
)
_SEVERAL = "# The file may contain several clusters, but a run tests only one. Uncomment the cluster to test."


class Recognized(msgspec.Struct, frozen=True):
    """The keys that a first boot adds to a system file."""

    members: list[str]
    system: str
    assumed: AssumedTable

    @property
    def lacks_something(self) -> bool:
        """Whether other servers of this system could have had bounds or clients that these have not."""
        can_have = knowledge.of(self.system).inspect or knowledge.description(self.system)
        return bool(can_have and (self.assumed.no_deadlines or self.assumed.no_clients))


class Timeout(NamedTuple):
    """A first boot that ended because its time was up."""

    waited_s: float
    details: Sequence[str]
    """Lines about the services, such as their last errors."""
    advice: Text
    """How to allow more time."""


def chosen_tier(file: SystemFile, logs: Mapping[str, ServiceLog], services: Collection[Service] = ()) -> Tier | None:
    """The tier that the file asks for, or else a database with deciders, or else the largest one, if there is any."""
    if file.members:
        tiers = [recognition.tier_of([logs[name] for name in file.members], logs.values(), format_of(file.system))]
    else:
        fitting = (tier for tier in recognition.tiers(logs) if file.system in ("", tier.format.name))
        tiers = [recognition.without_standalone(tier, services) for tier in fitting]
    completed = [recognition.with_coordinators(tier, logs, services) for tier in tiers if tier]
    return max(completed, key=lambda tier: bool(tier.coordinators), default=None)


def missing_members(
    file: SystemFile, tier: Tier, logs: Mapping[str, ServiceLog], services: Collection[Service]
) -> list[str]:
    """The services that look like members, and have shown no role.  To leave one out would make the majority wrong."""
    if file.members:
        return []
    peers = recognition.silent_peers(tier.members, logs, services)
    if (stores := recognition.decided_by(tier.format)) and tier.format.name not in stores:  # replicas name no peer
        lookalikes = guess.started_alike(services, tier.members)
        peers += [
            name for name, log in logs.items() if not log.role and (log.format is tier.format or name in lookalikes)
        ]
    return [name for name in dict.fromkeys(peers) if name not in tier.coordinators]


def late_databases(
    file: SystemFile, tier: Tier, logs: Mapping[str, ServiceLog], services: Collection[Service]
) -> list[str]:
    """The services that log or start as a database whose failover this tier may decide, and have shown no role."""
    databases = (
        [] if file.members or file.system else [one for one in formats() if recognition.decides(tier.format, one)]
    )
    by_command = guess.running(services, [one.name for one in databases])
    return [name for name, log in logs.items() if not log.role and (log.format in databases or name in by_command)]


def awaited(
    file: SystemFile,
    tier: Tier,
    logs: Mapping[str, ServiceLog],
    services: Collection[Service],
    booted: Collection[str] = (),
) -> list[str]:
    """The services without a role that may yet change the answer.

    A database starts after its store, and Sentinels after their database.  So beside either, copies of a server count,
    unless they have `booted` and their logs are of no known system.  Those are probably copies of an application.
    """
    names = [
        *missing_members(file, tier, logs, services),
        *late_databases(file, tier, logs, services),
        *tier.coordinators,
    ]
    may_be_store = not file.members and any(recognition.decides(tier.format, each) for each in formats())
    if may_be_store or (recognition.decided_by(tier.format) and not tier.coordinators):
        copies = [name for group in guess.replicas(services, tier.members) for name in group]
        names += [name for name in copies if name not in booted or logs[name].format]
    return [name for name in names if not (logs[name].role or logs[name].is_no_voter)]


def checked_tier(
    file: SystemFile,
    path: Path,
    logs: Mapping[str, ServiceLog],
    exited: Sequence[str],
    services: Collection[Service] = (),
    completed: Collection[str] = (),
    timeout: Timeout | None = None,
) -> Tier:
    """The tier to test, after a first boot in which some services `exited` with an error, and some `completed`.

    Raises UsageError.
    """
    tier, boot = chosen_tier(file, logs, services), _FirstBoot(file, path, logs, exited, services, timeout)
    if tier and not tier.format.standing_leader:
        raise boot.only_coordinators(tier)
    if tier is None or len(tier.voters) < tier.members_min:
        raise boot.no_cluster(tier)
    boot.require_all_members(tier)
    boot._replace(timeout=None).require_one_cluster(tier, completed)  # more time would not help
    return tier


class _FirstBoot(NamedTuple):
    """What a first boot showed, and the errors that follow from it."""

    file: SystemFile
    path: Path
    logs: Mapping[str, ServiceLog]
    exited: Sequence[str]
    services: Collection[Service]
    timeout: Timeout | None = None

    @property
    def _in_file(self) -> str:
        """How a remedy begins that needs a system file."""
        if not notation.is_compose_file(self.path):
            return "In this file,"
        return (
            f"Create a system file with `onethrone system init --from {shlex.quote(_shown(self.path))}`. In that file,"
        )

    def _error(self, problem: str, remedy: str, samples: Iterable[str] = ()) -> UsageError:
        failures = (_failure(self.logs[name]) for name in self.exited)
        if self.timeout is None:
            return UsageError("\n".join([problem, *failures, *samples]), where=_shown(self.path), remedy=remedy)
        headline = f"the cluster did not come up within {self.timeout.waited_s:g} s; so far, {problem}"
        return UsageError(
            "\n".join([headline, *failures, *samples, *self.timeout.details]),
            where=_shown(self.path),
            remedy=joined("\n  ", [self.timeout.advice, f"If the servers are already up: {remedy}"]),
        )

    def _samples(self, names: Iterable[str]) -> list[str]:
        return [f"{name} logs: {_sample(self.logs[name])}" for name in names if name not in self.exited]

    def only_coordinators(self, tier: Tier) -> UsageError:
        if self.file.members:
            remedy = "Remove `members` and `init`."
        else:
            remedy = (
                "No log shows a database server starting. If the database servers do run, name them yourself. "
                f'{self._in_file} list them in `members`, and add system = "{tier.format.name}".'
            )
        problem = f"{tier} only coordinates failover, and a run tests the database servers that it monitors"
        return self._error(problem, remedy)

    def no_cluster(self, tier: Tier | None) -> UsageError:
        if tier:
            seen = "; ".join(map(str, recognition.tiers(self.logs)))
            problem = f"a cluster needs at least {tier.members_min} members, but the logs show only {seen}"
        elif silent := recognition.by_format(self.logs.values()):
            problem = f"the logs show {silent[0]}, but no election; the cluster may need to be initialized first"
        else:
            problem = "Onethrone did not recognize a leader election in any service's log"
        remedy = (
            f"{self._in_file} fill in `members` and [patterns], or set `init` if the cluster has to be initialized by "
            "a command."
        )
        remedy += " But first find out why a service exited." if self.exited else ""
        remedy += "" if any(log.lines for log in self.logs.values()) else _BUFFERED
        return self._error(problem, remedy, self._samples(self.logs))

    def unreadable_settings(self, keys: Recognized) -> UsageError:
        declared = knowledge.oldest_releases_of(keys.system)
        releases = join_names([f"{oldest.product} {oldest.version} or later" for oldest in declared])
        remedy = f"Onethrone needs {releases}. " if declared else ""
        remedy += (
            f"You can also test without these settings and without the built-in clients. {self._in_file} add "
            'convergence = "30s" (or your own failover deadline) to [guarantees].'
        )
        return self._error(f"failovers cannot be checked, because {keys.assumed.no_deadlines}", remedy)

    def require_all_members(self, tier: Tier) -> None:
        """Raises UsageError."""
        if late := late_databases(self.file, tier, self.logs, self.services):
            logs = [self.logs[name] for name in late if name not in self.exited]
            raise self._error(
                f"the logs show {tier}, but the database on {join_names(late)} never came up",
                f"Find out why the database does not start. You can also test {tier.format.title} on its own. "
                f"{self._in_file} list its services in `members`.",
                [f"{log.name} logs: {exit_reason(log.lines) or _sample(log)}" for log in logs],
            )
        if missing := missing_members(self.file, tier, self.logs, self.services):
            raise self._error(
                f"the logs show {tier}; {join_names(missing)} may also belong to this cluster, but never logged a role",
                f"{self._in_file} list all voting services, and no others, in `members`.",
                self._samples(missing),
            )

    def require_one_cluster(self, tier: Tier, completed: Collection[str]) -> None:
        """Raises UsageError."""
        if self.file.members:
            return
        if len(tier.leaders) > 1 and not recognition.is_sharded(tier.format):
            raise UsageError(
                f"there are several leaders ({join_names(tier.leaders)}), so the file may contain several "
                f"{tier.format.title} clusters",
                where=_shown(self.path),
                remedy=f"{self._in_file} list the services of one cluster in `members`.",
            )
        servers = [one for one in self.services if one.name not in completed or self.logs[one.name].format]
        if others := recognition.other_clusters(tier, self.logs, [] if self.file.system else servers):
            choices = [_describe_choice(*cluster) for cluster in {str(tier): tier.members, **others}.items()]
            raise self._error(
                "\n".join(["the file seems to contain several clusters, but a run tests only one", *choices]),
                f"{self._in_file} set `members` to the cluster that you want to test. No faults are injected into the "
                "other services.",
                self._samples(names[0] for names in others.values() if not self.logs[names[0]].role),
            )


def _describe_choice(description: str, members: list[str]) -> str:
    return f"{description}: members = {json.dumps(members)}"


def inspected(
    tier: Tier, servers: Mapping[str, RunningServer | str], services: Collection[Service] = ()
) -> AssumedTable:
    """What the servers of a system without `[in_force]` show.  `servers` has each one's process, or why it has none."""
    name, running = tier.format.name, {key: one for key, one in servers.items() if isinstance(one, RunningServer)}
    lost = [f"{service} could not be inspected ({why})" for service, why in servers.items() if isinstance(why, str)]
    assumed = knowledge.unknown(lost[0]) if lost else knowledge.inspect(name, running, services)
    if not assumed.ports:
        assumed = msgspec.structs.replace(assumed, ports=knowledge.common_ports(running))
    return assumed


def recognized(tier: Tier, logs: Mapping[str, ServiceLog], assumed: AssumedTable) -> Recognized:
    """What to add to the file, given what the tier's servers have shown."""
    old = old_server(logs, tier.members)
    notes = list(dict.fromkeys([*(old.warnings if old else ()), *assumed.notes]))
    notes += [f"{log.name} is an observer, so the default faults do not target it" for log in tier.observers]
    notes += [
        f"{name} is treated as a standalone server: it is its own leader, and it and the members do not refer to each "
        "other"
        for name in tier.standalone
    ]
    notes += [
        f"the file also contains {other}; to test that cluster, use a system file with members = "
        f"{json.dumps(other.members)}"
        for other in recognition.tiers(logs)
        if len(other.voters) >= other.members_min and not set(other.members) & {*tier.members, *tier.coordinators}
    ]
    group = next(filter(None, (log.group for log in tier.voters)), "")
    assumed = msgspec.structs.replace(assumed, group=group, events=_events(tier), notes=tuple(notes))
    coordinators = tuple(guess.in_order({*tier.coordinators, *assumed.coordinators}))
    return Recognized(tier.members, tier.format.name, msgspec.structs.replace(assumed, coordinators=coordinators))


def require_coordinators(
    tier: Tier, keys: Recognized, path: Path, logs: Mapping[str, ServiceLog], exited: Sequence[str]
) -> None:
    """Raises UsageError for a database that nothing would fail over, unless a run can still measure something.

    It quotes the other services too: one that its policy restarts again and again has not `exited`.
    """
    is_alone = recognition.decided_by(tier.format) and keys.assumed.no_deadlines and not keys.assumed.coordinators
    if is_alone and (exited or len(keys.members) < guess.MEMBERS_MIN):
        problem = f"the logs show {tier}, but no service that manages its failover: {keys.assumed.no_deadlines}"
        remedy = (
            "Find out why a service exited."
            if exited
            else "Add the services that manage failover, or find out why they do not start."
        )
        others = [log for name, log in logs.items() if log.lines and name not in (*keys.members, *exited)]
        lines = [*(_failure(logs[name]) for name in exited), *(f"{log.name} logs: {_sample(log)}" for log in others)]
        raise UsageError("\n".join([problem, *lines]), where=_shown(path), remedy=remedy)


def require_settings(
    keys: Recognized, file: SystemFile, path: Path, logs: Mapping[str, ServiceLog], exited: Sequence[str]
) -> None:
    """Raises UsageError if reading the members' settings has failed, and the file claims no bound of its own.

    A run would inject minutes of faults, and could not judge a single failover.
    """
    if not keys.assumed.unreadable or "convergence" in file.guarantees:
        return
    boot = _FirstBoot(file, path, logs, exited, ())
    raise boot.unreadable_settings(keys)


def old_server(logs: Mapping[str, ServiceLog], names: Collection[str] = ()) -> OldServer | None:
    """The first service, of all or of these `names`, whose log shows a release that is too old."""
    for log in (logs[name] for name in names or logs):
        if log.format is None:
            continue
        declared = knowledge.oldest_releases_of(log.format.name)
        if old := running_releases.find(log.name, log.lines, log.format, declared):
            return old
    return None


@contextlib.contextmanager
def blaming_old_releases(logs: Mapping[str, ServiceLog]) -> Iterator[None]:
    """If the block raises UsageError, and a service is too old, the error says that first."""
    try:
        yield
    except UsageError as error:
        if old := old_server(logs):
            raise old.explain(error) from None
        raise


def unformed_error(tier: Tier, path: Path, why: str = "") -> UsageError:
    """The error for servers that wait to be made a cluster, if we cannot do that."""
    why = why or "Onethrone has no built-in way to do it"
    return UsageError(
        f"{tier} has not been initialized as a cluster, and no service in the file initializes it; {why}",
        where=_shown(path),
        remedy="Add a service that initializes the cluster. Or create a system file with `onethrone system init "
        "--from COMPOSE_FILE`, fill in `members`, and set `init` to the command that you normally run by "
        "hand.",
    )


def setup_error(tier: Tier, path: Path, outcomes: Mapping[str, str], logs: Mapping[str, ServiceLog]) -> UsageError:
    """The error for servers that are no cluster, although the file has set-up jobs.  `outcomes` says how each ended."""
    lines = [f"cluster setup failed: {tier} did not form a cluster"]
    for name, outcome in outcomes.items():
        last_lines = [line for line in logs[name].lines if line.strip()][-JOB_LINES:]
        output = "The end of its log:" if last_lines else "It logged nothing."
        lines.append(f"  {name} seems to be the service that initializes the cluster, and it {outcome}. {output}")
        lines += [f"    {printable(line)[:300]}" for line in last_lines]
    return UsageError(
        "\n".join(lines),
        where=_shown(path),
        remedy="No fault was injected. Fix that service. If you normally initialize the cluster by hand, disable "
        "the service with `profiles: [unused]`.",
    )


def _events(tier: Tier) -> tuple[str, ...]:
    """A fault that waits for a line of the debug log, or for another layout, would never begin.

    A first boot need not show a snapshot.  Built-in systems log that event at their default level, in every layout.
    """
    if tier.format.name not in registry.names():
        return ()
    nodes = {f"n{sid}": Node(f"n{sid}", sid) for sid in range(1, guess.MEMBERS_MIN + 1)}
    events = registry.create(tier.format.name, None, Ensemble(nodes)).server("n1").events
    lines = [line for log in tier.voters for line in log.lines]
    return tuple(
        name
        for name, event in events.items()
        if name == "snapshot" or all(any(all(text in line for text in texts) for line in lines) for texts in event)
    )


def _sample(log: ServiceLog) -> str:
    return printable(sample_line(log.lines)) or "nothing"


def _failure(log: ServiceLog) -> str:
    last = printable(next(filter(str.strip, reversed(log.lines)), "it logged nothing"))
    return f"{log.name} exited: {exit_reason(log.lines) or last}"


def _shown(path: Path) -> str:
    return str(path.relative_to(Path.cwd())) if path.is_relative_to(Path.cwd()) else str(path)


def completed(path: Path, keys: Recognized | None, compose: Path | None = None) -> bytes:
    """The system file in `path` with these keys, and with absolute paths, so that it works in any folder.

    `compose` replaces its Compose file.
    """
    document = schema.read_document(path)
    file = schema.parse(document, path)
    added: Document = {"name": file.name, "compose": str(compose or schema.compose_file_of(path))}
    for table, key in (("files", "from"), ("programs", "upload")):
        for name, entry in document.get(table, {}).items():
            if isinstance(entry, dict) and key in entry:
                entry[key] = str(file.files[name] if table == "files" else file.programs[name].upload)
    added |= msgspec.json.decode(msgspec.json.encode(keys)) if keys else {}
    heading = f"# The services of {Path(file.compose).name!r}. docs/compose.md describes these keys.\n"
    try:
        return (heading + tomli_w.dumps(document | added, multiline_strings=True)).encode()
    except UnicodeEncodeError:
        raise UsageError("the path is not valid UTF-8", where=repr(str(path))) from None


def propose(
    trial: Trial,
    path: Path,
    ports: Sequence[int],
    variables: Mapping[str, str],
    options: Sequence[str] = (),
    *,
    has_reader: bool = False,
) -> None:
    """Write the file that a trial suggests, under a name that is free, and raise the UsageError that says so.

    `path` is the user's file, whose keys the new one keeps.  The next command needs `variables` and `options`, too.
    Returns if no pattern can show who leads.
    """
    is_bare = notation.is_compose_file(path)
    own = {"compose": os.path.relpath(path)} if is_bare else schema.read_document(path)
    text, findings = proposal.system_file(trial, ({"ports": list(ports)} if ports else {}) | own, has_reader=has_reader)
    if not text:
        return
    stem = Path(schema.read(path).name) if is_bare else path.with_name(f"{path.stem}-proposed")
    for number in itertools.count(1):
        target = Path(f"{stem}{f'-{number}' if number > 1 else ''}{notation.FILE}")
        try:
            with contextlib.suppress(FileExistsError), target.open("x", encoding="utf-8") as file:
                file.write(text)
                break
        except OSError as error:
            raise UsageError(f"cannot write {target}: {error.strerror}. Its content would have been:\n{text}") from None
    settings = [word for name, value in variables.items() for word in ("--set", f"{name}={value}")]
    names = join_names([one.name for one in trial.members.values()])
    raise UsageError(
        "\n".join([f"Onethrone does not recognize the system on {names}, so nothing has been checked yet.", *findings]),
        where=_shown(path),
        remedy=f"Onethrone guessed a system file from their logs and saved it as {_shown(target)}. Review it, "
        "then run:\n    "
        f"{shlex.join(['onethrone', 'run', '--system', _shown(target), *settings, *options])}",
    )


def to_fill_in(compose: Path, path: Path, known: list[str]) -> tuple[bytes, int]:
    """The text of a system file for `path` that names this Compose file, and the number of its members.

    Unless a first boot has made them `known`, they are a guess.  No image is needed.  Raises UsageError.
    """
    file = schema.read(compose)
    project = project_of(file, compose)
    members = known or members_of(file, project)
    others = [] if known else guess.replicas(project.services.values(), members)
    choices = "".join(f"\n# members = {json.dumps(names)}" for names in (members, *others))
    values = {
        "THIS_FILE": shlex.quote(path.name),
        "THE_COMPOSE_FILE": json.dumps(os.path.relpath(compose.absolute(), path.absolute().parent)),
        "THE_MEMBERS": _SEVERAL + choices if others else f"members = {json.dumps(members)}",
        "THE_SOURCE": "They were detected when the services first booted"
        if known
        else "They were guessed from images and names",
        "THE_OTHERS": ", ".join(guess.in_order(project.services.keys() - members)) or "none",
        "THE_HOSTS": f"lab:{len(members)}",
    }
    text = re.sub("|".join(values), lambda match: values[match[0]], TEMPLATE.read_text(encoding="utf-8"))
    return text.encode(), len(members)
