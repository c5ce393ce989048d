"""Guesses from a Compose file alone which of its services are the members of a cluster.  No image is needed.

The rules.  The first that finds at least three services decides, and of several such sets the largest wins:

1.  services that name each other in their commands or variables, whatever their images;
2.  of the services with one image, those that another of them names: a client names the servers, but not the reverse;
3.  of the services with one image, those whose names differ only in their numbers;
4.  of the services with one image, those that run the same program;
5.  all services with one image.

Services that share a `build` count as having one image.  Each service that is configured like a member is one, too.
But servers that Sentinels watch come before those, and two are enough.
A set-up job is never a member.  A first boot (`recognition`) replaces this guess with what the servers log.

>>> from onethrone.harness.systems.containers import Container
>>> def service(name, image, *command):
...     return Service(name=name, container=Container(image=image, command=command))
>>> servers = [service(name, "db:1", "--peers=red:7000,green:7000,blue:7000") for name in ("red", "green", "blue")]
>>> members([*servers, service("shell", "db:1", "--connect=red"), service("proxy", "haproxy")])
['blue', 'green', 'red']
"""

from __future__ import annotations

import posixpath
import re
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator

from onethrone.harness.systems.containers import Service

MEMBERS_MIN = 3
"""Two members tolerate no failure."""
REPLICATED_MIN = 2
"""A primary and one replica do, since others decide their failover."""
_CLIENT = re.compile(r"client|(?<![a-z])(cli|ui|ctl)(?![a-z])|shell|test|bench|init|setup|tool|debug|admin", re.I)
_SETUP_NAME = re.compile(r"init|setup|set-up|bootstrap|creat|configur|join|(?<![a-z])form(?![a-z])", re.I)
_FORMING_COMMAND = re.compile(
    r"rs\.initiate|replSetInitiate|--cluster\s+create|redis-trib\S*\s+create|cluster\s+meet|operator\s+init|sys/init"
    r"|join_cluster",
    re.I,
)


def members(services: Collection[Service]) -> list[str]:
    """The names of the likely members, in order.  Empty if no three services look like a cluster."""
    servers = [one for one in services if one.name not in jobs(services)]
    if len(database := _watched(servers)) >= REPLICATED_MIN:
        return in_order(database)
    for sets in _candidates(servers):
        largest = max(sets, key=len, default=[])
        if len(largest) >= MEMBERS_MIN:
            names = [one.name for one in largest]
            return in_order({*names, *peers(services, names), *_lookalikes(services, largest)})
    return []


def running(services: Collection[Service], programs: Collection[str]) -> list[str]:
    """The services whose command begins with one of these programs."""
    first = {one.name: "".join(_words(one)[:1]).rpartition("/")[2] for one in services}
    return in_order(name for name in first.keys() - jobs(services) if first[name] in programs)


def started_alike(services: Collection[Service], known: Collection[str]) -> list[str]:
    """The services with the image, the command and the names of the variables of one of these."""
    shapes = {one.name: (_repository(one), *_words(one), *sorted(one.container.environment)) for one in services}
    return [name for name, shape in shapes.items() if shape in map(shapes.get, known) and not _CLIENT.search(name)]


def _watched(services: Collection[Service]) -> list[str]:
    """The services that seem to run a Redis which Sentinels in other services watch.  Both have the same program."""
    texts = {one.name: " ".join([_repository(one), *_words(one), *one.container.environment]) for one in services}
    redis = [one.name for one in services if re.search(r"(^|/)(redis|valkey)$", _repository(one))]
    sentinels = {name for name, text in texts.items() if "sentinel" in text.lower()}
    return [name for name in redis if sentinels and name not in sentinels and not _CLIENT.search(name)]


def _lookalikes(services: Collection[Service], known: Collection[Service]) -> list[str]:
    """The services that differ from a member only in names and numbers, unless their own name suggests a client."""

    def shape(one: Service) -> tuple[str, ...]:
        return _repository(one), *_words(one), *sorted(one.container.environment)

    shapes = [shape(one) for one in known if one.built_from or shape(one)[1:]]  # an image alone says too little
    lookalikes = [one.name for one in services if shape(one) in shapes and one.name not in jobs(services)]
    return [name for name in lookalikes if not _CLIENT.search(name)]


def peers(services: Collection[Service], known: Collection[str]) -> list[str]:
    """The other services that look like one more of these members.

    Such a service and all members name each other.  Or it has a member's image, and all members name it, or its name
    differs from that member's only in its numbers and it has each flag that they all have, such as Consul's `-server`.
    """
    named = {one.name: _named_by(one, services) for one in services}
    own = [one for one in services if one.name in known]

    def is_peer(one: Service) -> bool:
        alike = [member for member in own if _repository(member) == _repository(one)]
        is_named = all(one.name in named[name] for name in known)
        is_numbered = _stem(one) in map(_stem, alike) and _flags(one) >= set.intersection(*map(_flags, own))
        return (is_named and (bool(alike) or named[one.name] >= {*known})) or is_numbered

    return in_order({one.name for one in services if is_peer(one)} - {*known} - jobs(services))


def replicas(services: Collection[Service], members: Collection[str]) -> list[list[str]]:
    """The sets of other services that look like copies of one server, and so may be a cluster too.

    Their names differ only in a number or a final letter, or they run the same program of the same image.
    """
    others = [one for one in services if one.name not in {*members, *jobs(services)}]
    by_name = _grouped(others, lambda one: re.sub(r"[-_][a-z]$", "", _stem(one)))
    by_program = _grouped((group[0] for group in by_name if len(group) == 1), _program)
    return sorted(in_order(one.name for one in group) for group in (*by_name, *by_program) if len(group) > 1)


def named_by(some: Iterable[Service], services: Collection[Service]) -> set[str]:
    """The services that these name in their commands or variables."""
    return {name for one in some for name in _named_by(one, services)}


def unrelated(services: Collection[Service]) -> list[str]:
    """Those that name none of the others, and that none of them names.  Empty if one is numbered like another."""
    named, stems = named_by(services, services), [_stem(one) for one in services]
    apart = [one for one in services if one.name not in named and not _named_by(one, services)]
    return [] if any(stems.count(_stem(one)) > 1 for one in apart) else in_order(one.name for one in apart)


def may_form(one: Service, members: Collection[Service]) -> bool:
    """Whether a service may run a command that makes a cluster of these members.  It may be one of them."""
    container = one.container
    words = [*(container.entrypoint or ()), *(container.command or ())]
    if one not in members:
        return bool(words or container.build) or _repository(one) in map(_repository, members)
    check = " ".join(container.healthcheck.test) if container.healthcheck else ""
    others = [name for other in members if other is not one for name in (other.name, *other.aliases)]
    has_script = any(word.endswith("sh") for word in words) or any("init" in each.target for each in container.volumes)
    has_seed = any(name in check or name in container.environment.values() for name in others)
    return bool(container.build) or has_script or has_seed


def runs_forming_command(one: Service) -> bool:
    """Whether its command, its health check, or a mounted script that either names, forms a cluster of a known system.

    A script that is only mounted does not count, because people mount scripts to run them by hand.
    """
    container = one.container
    check = container.healthcheck.test if container.healthcheck else ()
    command = " ".join([*(container.entrypoint or ()), *(container.command or ()), *check])
    texts = [command]
    for volume in container.volumes:
        for name, file in volume.files.items():
            if posixpath.basename(volume.target if name == "." else name) in command:
                texts.append(file.content.decode(errors="replace"))
    return any(map(_FORMING_COMMAND.search, texts))


def is_setup_job(one: Service, members: Collection[Service], *, has_exited: bool) -> bool:
    """Whether the file's author seems to rely on this service to make a cluster of the members.  It may be a member.

    A job that the members wait for only prepares their files.  An application that exits for lack of a cluster is no
    set-up job either, if it serves a port or is always restarted.
    """
    if runs_forming_command(one):
        return True
    if one in members or one.name in jobs(members) or one.ports:
        return False
    has_their_tools = _repository(one) in map(_repository, members)
    knows_them = bool(_named_by(one, members)) or any(member.name in one.depends_on for member in members)
    if _SETUP_NAME.search(one.name) and (has_their_tools or knows_them):
        return True
    is_one_shot = one.restart not in ("always", "unless-stopped")
    return has_exited and is_one_shot and (has_their_tools or knows_them or bool(one.built_from))


def jobs(services: Iterable[Service]) -> set[str]:
    """The services for whose end another one waits."""
    conditions = (condition for one in services for condition in one.depends_on.items())
    return {name for name, condition in conditions if condition == "service_completed_successfully"}


def in_order(names: Iterable[str]) -> list[str]:
    """Sorted as people count, so that db2 comes before db10."""
    return sorted(names, key=lambda name: re.sub(r"\d+", lambda number: number[0].zfill(20), name))


def _candidates(services: Collection[Service]) -> Iterator[list[list[Service]]]:
    """For each rule, the sets that it finds."""
    named = {one.name: _named_by(one, services) for one in services}
    yield [
        [one, *(other for other in services if other.name in named[one.name] and one.name in named[other.name])]
        for one in services
    ]
    alike = _grouped(services, _repository)
    yield [[one for one in group if any(one.name in named[other.name] for other in group)] for group in alike]
    yield [numbered for group in alike for numbered in _grouped(group, _stem)]
    yield [same for group in alike for same in _grouped(group, _subcommand)]
    yield alike


def _repository(one: Service) -> str:
    return one.built_from or re.sub(r"(:[^/]*)?(@.*)?$", "", one.container.image)


def _words(one: Service) -> list[str]:
    """Its command, without its own name and without numbers."""
    text = " ".join([*(one.container.entrypoint or ()), *(one.container.command or ())])
    return re.sub(rf"(?<![\w./-]){re.escape(one.name)}(?![\w.-])|\d+", "#", text).split()


def _subcommand(one: Service) -> str:
    """Its program and the word after it, as in `python3 server.py` or `kv serve`."""
    words = [word for word in _words(one) if not re.fullmatch(r"(.*/)?(ba)?sh|exec|-[cmu]", word)]
    return (
        " ".join(word for word in words[:2] if not word.startswith("-")) if not _CLIENT.search(one.name) else one.name
    )


def _program(one: Service) -> str:
    words = " ".join([*(one.container.entrypoint or ()), *(one.container.command or ())]).split()
    program = next((word for word in words if not re.fullmatch(r"(.*/)?(ba)?sh|exec|-.*", word)), "")
    return f"{_repository(one)} {program}"


def _stem(one: Service) -> str:
    return re.sub(r"\d+", "", one.name)


def _flags(one: Service) -> set[str]:
    return {word.partition("=")[0] for word in one.container.command or () if word.startswith("-")}


def _named_by(one: Service, services: Iterable[Service]) -> set[str]:
    container = one.container
    text = " ".join([*(container.entrypoint or ()), *(container.command or ()), *container.environment.values()])
    words = {*re.findall(r"[\w.-]+", text), *re.findall(r"[\w-]+", text)}
    return {other.name for other in services if other is not one and words & {other.name, *other.aliases}}


def _grouped(services: Iterable[Service], key: Callable[[Service], str]) -> list[list[Service]]:
    groups: defaultdict[str, list[Service]] = defaultdict(list)
    for one in services:
        groups[key(one)].append(one)
    return list(groups.values())
