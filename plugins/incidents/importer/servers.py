"""Works out which log parts and which names belong to the same server.

1.  Names that one line gives for a server are joined, unless that would join two servers that both wrote lines. An
    address may pass from one pod to another.
2.  A part that names no writer joins the server that has the same name on the command line or in its envelope.
3.  A name such as "zk-1.zk.svc:2888" joins the only server that is called "zk-1" there.
    A log that names no writer and has no envelope is named after its file.
4.  A server that is only mentioned is a member of the cluster too, without a log.
5.  Where two parts of a server cover the same time, the part with more states is used. If they disagree, they are two
    servers with the same id, and so from two clusters. That is an error.
6.  If the servers state several cluster ids, each cluster becomes a group.
7.  Candidates for different leases are different programs, even if they have the same host name.
8.  In a sharded cluster, a server that was only ever a primary may belong to another shard. Its states are left out.
9.  A wildcard address is not a name.

A host gets its name from the user, or else from its envelope, its lines or its file, in that order. If there are
several files, a file name is preferred to an address or an opaque id.
"""

from __future__ import annotations

import re
from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

from onethrone.checker.model.schema import RESERVED_NAMES
from onethrone.errors import UsageError
from onethrone.harness.systems.logs.log_parsing import is_wildcard_address
from onethrone.plugins.incidents.importer.dates import DISORDER_NS
from onethrone.plugins.incidents.importer.parts import LogPart, PendingOp

LOGGED_MAX, MENTIONED_MAX = 64, 32
"""Maximum number of servers that have a log, and of those that have none."""
MAIN_GROUP = "main"

_NUMBER = re.compile(r"[0-9]{1,9}")
_OPAQUE = re.compile(r"[0-9a-f-]{12,}|[\d.]{7,15}(?::\d+)?|\[[0-9a-f:]+\](?::\d+)?")
_RESERVED = re.compile(r".*\.(?:jsonl?|toml|html|log|md|xml)")
_RANDOM_ID = re.compile(r"[0-9a-f-]{32,}")
_Node = str | LogPart


@dataclass(eq=False)
class IncidentServer:
    """A member of the imported cluster. A server without `parts` has no log, and is only mentioned by others."""

    names: list[str]
    parts: list[LogPart]
    host: str = ""
    sid: int = 0
    cluster: str = ""
    peers: set[str] = field(default_factory=set)
    """The names that its log has for other servers."""


class _Sets:
    """A union-find structure over names and parts that never merges two different writers."""

    def __init__(self) -> None:
        self.parents: dict[_Node, _Node] = {}
        self.writers: dict[_Node, str] = {}

    def find(self, node: _Node) -> _Node:
        """Returns the representative of the node's set, and adds the node if it is new."""
        while (parent := self.parents.setdefault(node, node)) != node:
            self.parents[node] = self.parents[parent]
            node = parent
        return node

    def join(self, nodes: Iterable[_Node]) -> None:
        """Merges the sets of all nodes into that of the first, except where both sets have a writer."""
        first, *others = nodes
        self.find(first)
        for other in others:
            one, two = self.find(first), self.find(other)
            if one != two and not (one in self.writers and two in self.writers):
                self.parents[two] = one
                if two in self.writers:
                    self.writers[one] = self.writers.pop(two)


def _node_for(part: LogPart, name: str) -> _Node:
    """Returns the union-find node for a name in a part: the part itself if it is the writer's name, else the name."""
    return part if name == part.identity else name


def _stem(name: str) -> str:
    """Returns the short host name in an address: "zk-1" for "http://zk-1.zk.svc:2888". An IP address stays whole."""
    host = re.sub(r":\d+$", "", name.rpartition("/")[2])
    return host if re.fullmatch(r"[\d.]+", host) else host.partition(".")[0]


def _has_own_leases(part: LogPart, parts: Sequence[LogPart]) -> bool:
    """Returns True if the part is a candidate's log, and some other part is only about other leases."""
    is_candidate = part.writer is None and part.groups and not getattr(part.log_format, "has_quorum", True)
    return bool(is_candidate) and any(other.groups and other.groups.keys().isdisjoint(part.groups) for other in parts)


def _drop_wildcard_addresses(parts: Sequence[LogPart]) -> None:
    """Removes wildcard addresses, which identify no server, from the parts' writers and aliases, in place."""
    for part in parts:
        if part.writer is not None and is_wildcard_address(part.writer):
            part.writer = None
        aliases, part.aliases = part.aliases, {}
        for names, is_self in aliases.items():
            kept = tuple(name for name in names if not is_wildcard_address(name))
            part.aliases[kept] = is_self or part.aliases.get(kept, False)


def _join_names(parts: Sequence[LogPart]) -> _Sets:
    """Returns the parts and the names that they mention, grouped into one set per server."""
    sets = _Sets()
    sets.writers = {part.writer: part.writer for part in parts if part.writer is not None}
    sets.writers |= {part: "" for part in parts if _has_own_leases(part, parts)}
    for part in parts:
        sets.join([part] if part.writer is None else [part.writer, part])
    for part in parts:
        before = part.predecessor
        if before is not None and before.last <= part.first and sets.find(before) != sets.find(part):
            sets.writers.pop(sets.find(part), None)
            sets.join([before, part])
    for wanted in (True, False):
        for part in parts:
            for names, is_self in part.aliases.items():
                if is_self is wanted and (names or is_self):
                    writer = [part] if is_self else []
                    sets.join([*writer, *(_node_for(part, name) for name in names)])
    for part in parts:
        for name in [*part.numbers, *(name for members in part.groups.values() for name in members)]:
            sets.find(_node_for(part, name))
    _join_labels(sets, parts)
    return sets


def _join_labels(sets: _Sets, parts: Sequence[LogPart]) -> None:
    """Merges parts that have the same name on the command line or in their envelope.

    Also merges each mentioned address into the only logged server that has its host name.
    """
    by_label: defaultdict[str, list[LogPart]] = defaultdict(list)
    for part in parts:
        by_label[part.log.name or part.source].append(part)
    by_label.pop("", None)
    for label, labeled in list(by_label.items()):
        writers = {sets.find(part) for part in labeled} & sets.writers.keys()
        if len(writers) > 1 or len({part.log.stem for part in labeled}) < len(labeled):
            del by_label[label]
        else:
            sets.join(labeled)
    logged = {sets.find(part) for part in parts}
    owners: defaultdict[str, set[_Node]] = defaultdict(set)
    for label, labeled in by_label.items():
        owners[_stem(label)].add(sets.find(labeled[0]))
    for part in (part for part in parts if not (part.writer or part.log.name or part.source)):
        owners[_stem(part.log.stem)].add(sets.find(part))
    for name in [name for name in sets.parents if isinstance(name, str) and sets.find(name) not in logged]:
        if len(owner := owners.get(_stem(name), set())) == 1 and sets.find(name) not in logged:
            sets.join([*owner, name])


class IncidentCluster:
    """The cluster that the log parts of one system describe: its servers and its groups.

    Raises:
        UsageError: There are too many servers, or two servers have the same id.
    """

    def __init__(self, parts: Sequence[LogPart]) -> None:
        _drop_wildcard_addresses(parts)
        self.servers = _servers(parts, _join_names(parts))
        self.logged = [server for server in self.servers if server.parts]
        self.is_sharded = len(self.logged) > 1 and getattr(parts[0].log_format, "is_sharded", False)
        self._by_name = {name: server for server in self.servers for name in server.names}
        self._by_part = {part: server for server in self.logged for part in server.parts}
        self.covered: dict[LogPart, list[LogPart]] = {}
        """For each part, the better ones of the same server that cover some of its time."""
        for server in self.logged:
            self.covered |= _overlaps(server)
            mentions = ((part, name) for part in server.parts for name in _mentions(part))
            server.peers = {name for part, name in mentions if self.named(part, name) is not server}
        _name_hosts(self.servers)
        self.servers.sort(key=lambda server: server.sid)
        self.clusters = self._find_clusters()
        self._inner_groups = {group for part in parts for group in part.groups}
        self.groups: dict[str, dict[str, None]] = {}
        """The hosts of each group; empty if there is only one."""
        self.labels: dict[str, str] = {}
        self._find_groups()

    def named(self, part: LogPart, name: str) -> IncidentServer | None:
        """Returns the server that a part calls `name`, or None if it is unknown."""
        return self._by_part[part] if name == part.identity else self._by_name.get(name)

    def known_to(self, server: IncidentServer) -> set[IncidentServer]:
        """Returns the other servers that this server's log mentions."""
        return {self._by_name[name] for name in server.peers if name in self._by_name}

    def _find_clusters(self) -> list[str]:
        """Sets each server's cluster id, from its log or its peers, and returns the distinct ids."""
        for server in self.logged:
            server.cluster = next((part.cluster for part in reversed(server.parts) if part.cluster), "")
        sizes = Counter(server.cluster for server in self.logged if server.cluster)
        for server in self.servers:
            neighbors = (
                other for other in self.logged if server in self.known_to(other) or other in self.known_to(server)
            )
            clusters = [server.cluster, *(other.cluster for other in neighbors), *sizes]
            server.cluster = next(filter(None, clusters), "")
        return list(sizes)

    def group_of(self, server: IncidentServer, group: str | None) -> str | None:
        """Returns the history's name for a group in a server's log, or None if there is only one group."""
        inner = (group or MAIN_GROUP) if len(self._inner_groups) > 1 else None
        if len(self.clusters) < 2:
            return inner
        return server.cluster if inner is None else f"{server.cluster}/{inner}"

    def _find_groups(self) -> None:
        """Fills in `groups` and `labels` from the groups that the parts mention."""
        for part, server in self._by_part.items():
            for inner, names in part.groups.items():
                if (group := self.group_of(server, inner)) is not None:
                    members = [server, *filter(None, (self.named(part, name) for name in names))]
                    if inner is None:
                        members += [other for other in self.servers if other.cluster == server.cluster]
                    self.groups.setdefault(group, {}).update({member.host: None for member in members})
                    label = part.labels.get(inner or "", "") if len(self.clusters) < 2 else f"cluster {group}"
                    self.labels[group] = label or self.labels.get(group, "")

    def events(self, part: LogPart) -> Iterator[PendingOp]:
        """Yields a part's events with the sids, hosts and groups of the history.

        Leaves out the events in periods that a better part of the same server covers.
        """
        server, better = self._by_part[part], self.covered[part]
        names = list(part.numbers)
        sids = [getattr(self.named(part, name), "sid", None) for name in names]
        is_bystander = self.is_sharded and not any(own.has_taken_part for own in server.parts)
        for event in part.events():
            if is_bystander and event.f == "state":
                continue
            if better and any(other.first <= event.at <= other.last for other in better):
                continue
            value = event.value
            if event.f == "state":
                _renumber(value, server.sid, sids)
            elif event.f == "started":
                value.pop("sid", None)
                if event.offset in part.versions:
                    value["version"] = part.versions[event.offset]
            elif event.f == "symptom" and "peer" in value:
                name = value.pop("peer")
                peer = self.named(part, name)
                value |= {"peer_name": name} if peer is None else {"peer": peer.host}
            if event.f == "state" or "group" in value:
                group = self.group_of(server, value.pop("group", None))
                value |= {"group": group} if group in self.groups else {}
            yield event


def _renumber(value: dict[str, Any], sid: int, sids: Sequence[int | None]) -> None:
    """Sets a state's own sid, and replaces the part's local server numbers in the state with sids, in place."""
    value["sid"] = sid
    if value["leader"] is not None:
        value["leader"] = sids[value["leader"]]
    if (granted := value.get("granted")) and granted["to"] != "nobody":
        to = sids[granted["to"]]
        value["granted"] = None if to is None else granted | {"to": to}
    if (higher := value.get("deposed_by")) and higher["sid"] is not None:
        higher["sid"] = sids[higher["sid"]]


def _mentions(part: LogPart) -> list[str]:
    """Returns all server names that occur in a part's states and aliases."""
    return [*part.numbers, *(name for names in part.aliases for name in names)]


def _servers(parts: Sequence[LogPart], sets: _Sets) -> list[IncidentServer]:
    """Returns a server for each set, those with a log first. Raises UsageError if too many have a log."""
    by_root: defaultdict[_Node, IncidentServer] = defaultdict(lambda: IncidentServer([], []))
    for part in sorted(parts, key=lambda part: part.first):
        by_root[sets.find(part)].parts.append(part)
    logged = len(by_root)
    if logged > LOGGED_MAX:
        raise UsageError(
            f"the logs come from {logged} servers, which is too many",
            remedy=f"Import a single cluster with at most {LOGGED_MAX} servers.",
        )
    ranks = {name: 0 for name in sets.parents if isinstance(name, str)}
    for names in (names for part in parts for names in part.aliases):
        ranks |= {name: max(rank, ranks[name]) for rank, name in enumerate(names) if name in ranks}
    for name in sorted(ranks, key=ranks.__getitem__):  # the most readable first
        by_root[sets.find(name)].names.append(name)
    return list(by_root.values())[: logged + MENTIONED_MAX]


def _overlaps(server: IncidentServer) -> dict[LogPart, list[LogPart]]:
    """Maps each part of a server to the parts with at least as many states that take precedence for some time.

    Raises UsageError if two overlapping parts show different events.
    """
    parts = sorted(server.parts, key=lambda part: -len(part.state_times))
    covered = {
        part: [other for other in parts[:rank] if min(other.last, part.last) > max(other.first, part.first)]
        for rank, part in enumerate(parts)
    }
    for part, better in covered.items():
        for other in better:
            if _disagree(part, other):
                paths = " and ".join(f"{t.log.files[0].path}{t.source and f' ({t.source})'}" for t in (other, part))
                name = [*server.names, part.log.name][0]
                raise UsageError(
                    f"{paths} both claim to be from server {name} and cover the same period, but they show different "
                    "events",
                    remedy="They probably come from two different clusters. Import the logs of one cluster at a time.",
                )
    return covered


def _disagree(part: LogPart, better: LogPart) -> bool:
    """Returns True if most of a part's states, in the period that `better` covers, have no match in `better`."""
    times = sorted(better.state_times)
    shared = [at for at in part.state_times if better.first <= at <= better.last]
    alone = sum(bisect_left(times, at - DISORDER_NS) == bisect_left(times, at + DISORDER_NS) for at in shared)
    return 2 * alone > len(shared)


def _name_hosts(servers: Sequence[IncidentServer]) -> None:
    """Gives each server a unique host name and a unique sid."""
    stems = [stem for server in servers for stem in {part.log.stem for part in server.parts}]
    labels = {server: _host_name_choices(server, has_own_file=1 < len(stems) == len(set(stems))) for server in servers}
    uses = Counter(label for choices in labels.values() for label in set(choices))
    taken = set(RESERVED_NAMES)
    for server, choices in labels.items():
        label = next((label for label in choices if uses[label] == 1), choices[0])
        hosts = [label, *(f"{label}-{number}" for number in range(2, len(servers) + 4))]
        server.host = next(host for host in hosts if host not in taken and not _RESERVED.fullmatch(host))
        taken.add(server.host)
    ids = [next((int(name) for name in server.names if _NUMBER.fullmatch(name)), None) for server in servers]
    free = (sid for sid in range(1, 2 * len(servers) + 1) if sid not in ids)
    for position, server in sorted(enumerate(servers), key=lambda pair: (len(pair[1].host), pair[1].host)):
        sid = ids[position]
        server.sid = next(free) if sid is None or ids.index(sid) != position else sid


def _host_name_choices(server: IncidentServer, has_own_file: bool) -> list[str]:
    """Returns the possible host names of a server, best first. `has_own_file`: each server has its own log."""
    parts = server.parts[::-1]
    labels = [*(part.log.name for part in parts), *(part.source for part in parts)]
    labels += [f"{part.source}-{part.program}" for part in parts if part.source and part.program]
    names = sorted(server.names, key=lambda name: not _NUMBER.fullmatch(name))
    for name in names:
        if _NUMBER.fullmatch(name):
            labels.append(f"server-{name}")
        elif ":" in name:
            labels += [_stem(name), name]
        else:
            labels.append(name)
    opaque = [label for label in labels if has_own_file and _OPAQUE.fullmatch(label)]
    labels = [*(label for label in labels if label not in opaque), *(part.log.stem for part in parts), *opaque]
    labels.sort(key=lambda label: bool(_RANDOM_ID.fullmatch(label)))
    safe = (re.sub(r"[^A-Za-z0-9._-]+", "-", label).strip(".-")[:60] for label in labels)
    return [*filter(None, safe), "server"]
