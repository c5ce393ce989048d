"""Guesses from a Compose file alone which of its services are the members of a cluster.  No image is needed.

These rules are tried in order, until one finds at least three services. If it finds several sets, the largest wins:

1.  services that name each other in their commands or variables, whatever their images;
2.  of the services with one image, those that another of them names: a client names the servers, but not the reverse;
3.  of the services with one image, those whose names differ only in their numbers;
4.  of the services with one image, those that run the same program;
5.  all services with one image.

Services that share a `build` count as having one image.  Each service that is configured like a member is one, too.
Redis servers that Sentinels monitor take priority over all these rules, and two of them are enough.
A setup job is never a member.  A first boot (`recognition`) replaces this guess with what the servers log.

>>> from onethrone.plugins.images.containers import Container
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

from onethrone.plugins.images.containers import Service

MEMBERS_MIN = 3
"""The smallest cluster that elects its own leader. Two members cannot tolerate any failure."""
REPLICATED_MIN = 2
"""The smallest replicated database. A primary and one replica suffice, since coordinators handle failover."""
_CLIENT = re.compile(r"client|(?<![a-z])(cli|ui|ctl)(?![a-z])|shell|test|bench|init|setup|tool|debug|admin", re.I)
_SETUP_NAME = re.compile(r"init|setup|set-up|bootstrap|creat|configur|join|(?<![a-z])form(?![a-z])", re.I)
_FORMING_COMMAND = re.compile(
    r"rs\.initiate|replSetInitiate|--cluster\s+create|redis-trib\S*\s+create|cluster\s+meet|operator\s+init|sys/init"
    r"|join_cluster",
    re.I,
)


def members(services: Collection[Service]) -> list[str]:
    """Returns the sorted names of the likely cluster members, or [] if no group of services looks like a cluster."""
    servers = [service for service in services if service.name not in jobs(services)]
    if len(database := _monitored_by_sentinels(servers)) >= REPLICATED_MIN:
        return in_order(database)
    for sets in _candidates(servers):
        largest = max(sets, key=len, default=[])
        if len(largest) >= MEMBERS_MIN:
            names = [service.name for service in largest]
            return in_order({*names, *peers(services, names), *_lookalikes(services, largest)})
    return []


def running(services: Collection[Service], programs: Collection[str]) -> list[str]:
    """Returns the names of the services, except setup jobs, whose command starts with one of these programs."""
    first = {service.name: "".join(_command_words(service)[:1]).rpartition("/")[2] for service in services}
    return in_order(name for name in first.keys() - jobs(services) if first[name] in programs)


def started_alike(services: Collection[Service], known: Collection[str]) -> list[str]:
    """Returns the services with the same image, command and variable names as a `known` one, except clients."""
    shapes = {
        service.name: (_repository(service), *_command_words(service), *sorted(service.container.environment))
        for service in services
    }
    return [name for name, shape in shapes.items() if shape in map(shapes.get, known) and not _CLIENT.search(name)]


def _monitored_by_sentinels(services: Collection[Service]) -> list[str]:
    """Returns the Redis or Valkey services that Sentinels seem to monitor, or [] if there are no Sentinels."""
    texts = {
        service.name: " ".join([_repository(service), *_command_words(service), *service.container.environment])
        for service in services
    }
    redis = [service.name for service in services if re.search(r"(^|/)(redis|valkey)$", _repository(service))]
    sentinels = {name for name, text in texts.items() if "sentinel" in text.lower()}
    return [name for name in redis if sentinels and name not in sentinels and not _CLIENT.search(name)]


def _lookalikes(services: Collection[Service], known: Collection[Service]) -> list[str]:
    """Returns the services that differ from a `known` member only in names and numbers, except clients and jobs."""

    def shape(service: Service) -> tuple[str, ...]:
        return _repository(service), *_command_words(service), *sorted(service.container.environment)

    shapes = [
        shape(service) for service in known if service.built_from or shape(service)[1:]
    ]  # an image alone says too little
    lookalikes = [
        service.name for service in services if shape(service) in shapes and service.name not in jobs(services)
    ]
    return [name for name in lookalikes if not _CLIENT.search(name)]


def peers(services: Collection[Service], known: Collection[str]) -> list[str]:
    """Returns the other services that look like additional members of the cluster with the `known` members.

    A service qualifies in any of these cases:

    *   It refers to all members, and they all refer to it.
    *   It has a member's image, and all members refer to it.
    *   It has a member's image, its name differs from that member's only in numbers, and it has every flag that all
      members
        share, such as Consul's `-server`.
    """
    named = {service.name: _named_by(service, services) for service in services}
    own = [service for service in services if service.name in known]

    def is_peer(service: Service) -> bool:
        alike = [member for member in own if _repository(member) == _repository(service)]
        is_named = all(service.name in named[name] for name in known)
        has_similar_name = _name_without_digits(service) in map(_name_without_digits, alike)
        is_numbered = has_similar_name and _flags(service) >= set.intersection(*map(_flags, own))
        return (is_named and (bool(alike) or named[service.name] >= {*known})) or is_numbered

    return in_order({service.name for service in services if is_peer(service)} - {*known} - jobs(services))


def replicas(services: Collection[Service], members: Collection[str]) -> list[list[str]]:
    """Returns the groups of non-members that look like replicas of one server, and so may be another cluster.

    Their names differ only in a number or a final letter, or they run the same program of the same image.
    """
    others = [service for service in services if service.name not in {*members, *jobs(services)}]
    by_name = _grouped(others, lambda service: re.sub(r"[-_][a-z]$", "", _name_without_digits(service)))
    by_program = _grouped((group[0] for group in by_name if len(group) == 1), _program)
    return sorted(in_order(service.name for service in group) for group in (*by_name, *by_program) if len(group) > 1)


def named_by(some: Iterable[Service], services: Collection[Service]) -> set[str]:
    """Returns the names of the `services` that any service in `some` mentions in its command or variables."""
    return {name for service in some for name in _named_by(service, services)}


def unrelated(services: Collection[Service]) -> list[str]:
    """Returns the services that neither mention any of the others nor are mentioned by them.

    Returns [] if the name of such a service differs from another service's name only in its numbers.
    """
    named, stems = named_by(services, services), [_name_without_digits(service) for service in services]
    apart = [service for service in services if service.name not in named and not _named_by(service, services)]
    if any(stems.count(_name_without_digits(service)) > 1 for service in apart):
        return []
    return in_order(service.name for service in apart)


def may_form(service: Service, members: Collection[Service]) -> bool:
    """Returns True if a service, which may itself be a member, might run a command that initializes the cluster."""
    container = service.container
    words = [*(container.entrypoint or ()), *(container.command or ())]
    if service not in members:
        return bool(words or container.build) or _repository(service) in map(_repository, members)
    check = " ".join(container.healthcheck.test) if container.healthcheck else ""
    others = [name for other in members if other is not service for name in (other.name, *other.aliases)]
    has_script = any(word.endswith("sh") for word in words) or any("init" in each.target for each in container.volumes)
    has_seed = any(name in check or name in container.environment.values() for name in others)
    return bool(container.build) or has_script or has_seed


def runs_forming_command(service: Service) -> bool:
    """Returns True if a service's command, health check or script initializes a cluster of a known system.

    A script that is only mounted does not count, because people mount scripts to run them by hand.
    """
    container = service.container
    check = container.healthcheck.test if container.healthcheck else ()
    command = " ".join([*(container.entrypoint or ()), *(container.command or ()), *check])
    texts = [command]
    for volume in container.volumes:
        for name, file in volume.files.items():
            if posixpath.basename(volume.target if name == "." else name) in command:
                texts.append(file.content.decode(errors="replace"))
    return any(map(_FORMING_COMMAND.search, texts))


def is_setup_job(service: Service, members: Collection[Service], *, has_exited: bool) -> bool:
    """Returns True if the Compose file seems to rely on this service, which may be a member, to initialize the cluster.

    A job that the members wait for does not count, because it only prepares their files. Neither does an application
    that exits because there is no cluster, if it serves a port or is always restarted.
    """
    if runs_forming_command(service):
        return True
    if service in members or service.name in jobs(members) or service.ports:
        return False
    has_their_tools = _repository(service) in map(_repository, members)
    knows_them = bool(_named_by(service, members)) or any(member.name in service.depends_on for member in members)
    if _SETUP_NAME.search(service.name) and (has_their_tools or knows_them):
        return True
    is_one_shot = service.restart not in ("always", "unless-stopped")
    return has_exited and is_one_shot and (has_their_tools or knows_them or bool(service.built_from))


def jobs(services: Iterable[Service]) -> set[str]:
    """Returns the names of the one-off jobs: the services that another service waits for to complete successfully."""
    conditions = (condition for service in services for condition in service.depends_on.items())
    return {name for name, condition in conditions if condition == "service_completed_successfully"}


def in_order(names: Iterable[str]) -> list[str]:
    """Returns the names in natural sort order, so that db2 comes before db10."""
    return sorted(names, key=lambda name: re.sub(r"\d+", lambda number: number[0].zfill(20), name))


def _candidates(services: Collection[Service]) -> Iterator[list[list[Service]]]:
    """Yields the groups of services that each guessing rule finds, starting with the most reliable rule."""
    named = {service.name: _named_by(service, services) for service in services}
    yield [
        [
            service,
            *(other for other in services if other.name in named[service.name] and service.name in named[other.name]),
        ]
        for service in services
    ]
    alike = _grouped(services, _repository)
    yield [
        [service for service in group if any(service.name in named[other.name] for other in group)] for group in alike
    ]
    yield [numbered for group in alike for numbered in _grouped(group, _name_without_digits)]
    yield [same for group in alike for same in _grouped(group, _subcommand)]
    yield alike


def _repository(service: Service) -> str:
    """Returns what a service's image is built from, or else the image's name without tag and digest."""
    return service.built_from or re.sub(r"(:[^/]*)?(@.*)?$", "", service.container.image)


def _command_words(service: Service) -> list[str]:
    """Returns the words of a service's entrypoint and command, with its own name and all numbers replaced by `#`."""
    text = " ".join([*(service.container.entrypoint or ()), *(service.container.command or ())])
    return re.sub(rf"(?<![\w./-]){re.escape(service.name)}(?![\w.-])|\d+", "#", text).split()


def _subcommand(service: Service) -> str:
    """Returns a service's program and the word after it, as in `python3 server.py` or `kv serve`.

    If the service's name suggests a client, this returns that name, so that it is not grouped with the servers.
    """
    words = [word for word in _command_words(service) if not re.fullmatch(r"(.*/)?(ba)?sh|exec|-[cmu]", word)]
    if _CLIENT.search(service.name):
        return service.name
    return " ".join(word for word in words[:2] if not word.startswith("-"))


def _program(service: Service) -> str:
    """Returns a service's image and program as one string, skipping shells and flags."""
    words = " ".join([*(service.container.entrypoint or ()), *(service.container.command or ())]).split()
    program = next((word for word in words if not re.fullmatch(r"(.*/)?(ba)?sh|exec|-.*", word)), "")
    return f"{_repository(service)} {program}"


def _name_without_digits(service: Service) -> str:
    """Returns a service's name without digits."""
    return re.sub(r"\d+", "", service.name)


def _flags(service: Service) -> set[str]:
    """Returns the flags in a service's command, without their values."""
    return {word.partition("=")[0] for word in service.container.command or () if word.startswith("-")}


def _named_by(service: Service, services: Iterable[Service]) -> set[str]:
    """Returns the names of the other `services` that this service mentions in its command or variables."""
    container = service.container
    text = " ".join([*(container.entrypoint or ()), *(container.command or ()), *container.environment.values()])
    words = {*re.findall(r"[\w.-]+", text), *re.findall(r"[\w-]+", text)}
    return {other.name for other in services if other is not service and words & {other.name, *other.aliases}}


def _grouped(services: Iterable[Service], key: Callable[[Service], str]) -> list[list[Service]]:
    """Splits services into groups with the same `key`, keeping their order."""
    groups: defaultdict[str, list[Service]] = defaultdict(list)
    for service in services:
        groups[key(service)].append(service)
    return list(groups.values())
