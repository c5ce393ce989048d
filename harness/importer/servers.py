"""Works out which tracks, and which names, stand for one server.

1.  Names that one line gives for a server are joined, unless that would join two servers that wrote lines: an address
    may pass from one pod to another.
2.  A track that names no writer joins the server that has its name from the command line or from its envelope.
3.  A name such as "zk-1.zk.svc:2888" joins the one server that is called "zk-1" there.
    A log that names no writer and has no envelope is called after its file.
4.  A server that is only mentioned is in the ensemble too, without a log.
5.  Where two tracks of a server cover the same time, the one with more states counts.  If they disagree, they are two
    servers with one id, and so of two clusters.  That is an error.
6.  If the servers state several cluster ids, each cluster is a group.

A host gets its name from the user, or else from its envelope, its lines or its file, in that order.  Among several
files, a file's name beats an address or an opaque id.
"""

from __future__ import annotations

import re
from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

from onethrone.checker.schema import RESERVED_NAMES
from onethrone.harness import UsageError
from onethrone.harness.importer.dates import DISORDER_NS
from onethrone.harness.importer.tracks import Event, Track

LOGGED_MAX, MENTIONED_MAX = 64, 32
"""Maximum number of servers that have a log, and of those that have none."""
MAIN_GROUP = "main"

_NUMBER = re.compile(r"[0-9]{1,9}")
_OPAQUE = re.compile(r"[0-9a-f-]{12,}|[\d.]{7,15}(?::\d+)?|\[[0-9a-f:]+\](?::\d+)?")
_RESERVED = re.compile(r".*\.(?:jsonl?|toml|html|log|md|xml)")
_RANDOM_ID = re.compile(r"[0-9a-f-]{32,}")
_Node = str | Track


@dataclass(eq=False)
class Server:
    """A member of the ensemble.  One without `tracks` is only mentioned."""

    names: list[str]
    tracks: list[Track]
    host: str = ""
    sid: int = 0
    cluster: str = ""
    peers: set[str] = field(default_factory=set)
    """The names that its log has for other servers."""


class _Sets:
    """Union-find over names and tracks, which keeps the writers apart."""

    def __init__(self) -> None:
        self.parents: dict[_Node, _Node] = {}
        self.writers: dict[_Node, str] = {}

    def find(self, node: _Node) -> _Node:
        while (parent := self.parents.setdefault(node, node)) != node:
            self.parents[node] = self.parents[parent]
            node = parent
        return node

    def join(self, nodes: Iterable[_Node]) -> None:
        first, *others = nodes
        self.find(first)
        for other in others:
            one, two = self.find(first), self.find(other)
            if one != two and not (one in self.writers and two in self.writers):
                self.parents[two] = one
                if two in self.writers:
                    self.writers[one] = self.writers.pop(two)


def _own(track: Track, name: str) -> _Node:
    return track if name == track.identity else name


def _stem(name: str) -> str:
    """The host in an address: "zk-1" of "http://zk-1.zk.svc:2888", and the whole of an IP address."""
    host = re.sub(r":\d+$", "", name.rpartition("/")[2])
    return host if re.fullmatch(r"[\d.]+", host) else host.partition(".")[0]


def _join_names(tracks: Sequence[Track]) -> _Sets:
    sets = _Sets()
    sets.writers = {track.writer: track.writer for track in tracks if track.writer is not None}
    for track in tracks:
        sets.join([track] if track.writer is None else [track.writer, track])
    for track in tracks:
        before = track.predecessor
        if before is not None and before.last <= track.first and sets.find(before) != sets.find(track):
            sets.writers.pop(sets.find(track), None)
            sets.join([before, track])
    for wanted in (True, False):
        for track in tracks:
            for names, is_self in track.aliases.items():
                if is_self is wanted and (names or is_self):
                    sets.join([*([track] if is_self else []), *(_own(track, name) for name in names)])
    for track in tracks:
        for name in [*track.numbers, *(name for members in track.groups.values() for name in members)]:
            sets.find(_own(track, name))
    _join_labels(sets, tracks)
    return sets


def _join_labels(sets: _Sets, tracks: Sequence[Track]) -> None:
    by_label: defaultdict[str, list[Track]] = defaultdict(list)
    for track in tracks:
        by_label[track.log.name or track.source].append(track)
    by_label.pop("", None)
    for label, labeled in list(by_label.items()):
        writers = {sets.find(track) for track in labeled} & sets.writers.keys()
        if len(writers) > 1 or len({track.log.stem for track in labeled}) < len(labeled):
            del by_label[label]
        else:
            sets.join(labeled)
    logged = {sets.find(track) for track in tracks}
    owners: defaultdict[str, set[_Node]] = defaultdict(set)
    for label, labeled in by_label.items():
        owners[_stem(label)].add(sets.find(labeled[0]))
    for track in (track for track in tracks if not (track.writer or track.log.name or track.source)):
        owners[_stem(track.log.stem)].add(sets.find(track))
    for name in [name for name in sets.parents if isinstance(name, str) and sets.find(name) not in logged]:
        if len(owner := owners.get(_stem(name), set())) == 1 and sets.find(name) not in logged:
            sets.join([*owner, name])


class Ensemble:
    """The servers that some tracks of one system show.

    Raises:
        UsageError: There are too many, or two have the same id.
    """

    def __init__(self, tracks: Sequence[Track]) -> None:
        self.servers = _servers(tracks, _join_names(tracks))
        self.logged = [server for server in self.servers if server.tracks]
        self._by_name = {name: server for server in self.servers for name in server.names}
        self._by_track = {track: server for server in self.logged for track in server.tracks}
        self.covered: dict[Track, list[Track]] = {}
        """For each track, the better ones of the same server that cover some of its time."""
        for server in self.logged:
            self.covered |= _overlaps(server)
            mentions = ((track, name) for track in server.tracks for name in _mentions(track))
            server.peers = {name for track, name in mentions if self.named(track, name) is not server}
        _name_hosts(self.servers)
        self.servers.sort(key=lambda server: server.sid)
        self.by_sid = {server.sid: server for server in self.servers}
        self.clusters = self._find_clusters()
        self._inner_groups = {group for track in tracks for group in track.groups}
        self.groups: dict[str, dict[str, None]] = {}
        """The hosts of each group; empty if there is only one."""
        self.labels: dict[str, str] = {}
        self._find_groups()

    def named(self, track: Track, name: str) -> Server | None:
        """The server that a track's reader calls `name`."""
        return self._by_track[track] if name == track.identity else self._by_name.get(name)

    def known_to(self, server: Server) -> set[Server]:
        """The other servers that its log mentions."""
        return {self._by_name[name] for name in server.peers if name in self._by_name}

    def _find_clusters(self) -> list[str]:
        for server in self.logged:
            server.cluster = next((track.cluster for track in reversed(server.tracks) if track.cluster), "")
        sizes = Counter(server.cluster for server in self.logged if server.cluster)
        for server in self.servers:
            neighbors = (
                other for other in self.logged if server in self.known_to(other) or other in self.known_to(server)
            )
            clusters = [server.cluster, *(other.cluster for other in neighbors), *sizes]
            server.cluster = next(filter(None, clusters), "")
        return list(sizes)

    def group_of(self, server: Server, group: str | None) -> str | None:
        """The history's name for a group of a server's log."""
        inner = (group or MAIN_GROUP) if len(self._inner_groups) > 1 else None
        if len(self.clusters) < 2:
            return inner
        return server.cluster if inner is None else f"{server.cluster}/{inner}"

    def _find_groups(self) -> None:
        for track, server in self._by_track.items():
            for inner, names in track.groups.items():
                if (group := self.group_of(server, inner)) is not None:
                    members = [server, *filter(None, (self.named(track, name) for name in names))]
                    if inner is None:
                        members += [other for other in self.servers if other.cluster == server.cluster]
                    self.groups.setdefault(group, {}).update({member.host: None for member in members})
                    label = track.labels.get(inner or "", "") if len(self.clusters) < 2 else f"cluster {group}"
                    self.labels[group] = label or self.labels.get(group, "")

    def events(self, track: Track) -> Iterator[Event]:
        """The events of a track that no better track covers, with the sids, hosts and groups of the history."""
        server, better = self._by_track[track], self.covered[track]
        names = list(track.numbers)
        sids = [getattr(self.named(track, name), "sid", None) for name in names]
        for event in track.events():
            if better and any(other.first <= event.at <= other.last for other in better):
                continue
            value = event.value
            if event.f == "state":
                _renumber(value, server.sid, sids)
            elif event.f == "started":
                value.pop("sid", None)
                value |= {"version": track.versions[event.offset]} if event.offset in track.versions else {}
            elif event.f == "symptom" and "peer" in value:
                name = value.pop("peer")
                peer = self.named(track, name)
                value |= {"peer_name": name} if peer is None else {"peer": peer.host}
            if event.f == "state" or "group" in value:
                group = self.group_of(server, value.pop("group", None))
                value |= {"group": group} if group in self.groups else {}
            yield event


def _renumber(value: dict[str, Any], sid: int, sids: Sequence[int | None]) -> None:
    value["sid"] = sid
    if value["leader"] is not None:
        value["leader"] = sids[value["leader"]]
    if (granted := value.get("granted")) and granted["to"] != "nobody":
        to = sids[granted["to"]]
        value["granted"] = None if to is None else granted | {"to": to}
    if (higher := value.get("deposed_by")) and higher["sid"] is not None:
        higher["sid"] = sids[higher["sid"]]


def _mentions(track: Track) -> list[str]:
    return [*track.numbers, *(name for names in track.aliases for name in names)]


def _servers(tracks: Sequence[Track], sets: _Sets) -> list[Server]:
    by_root: defaultdict[_Node, Server] = defaultdict(lambda: Server([], []))
    for track in sorted(tracks, key=lambda track: track.first):
        by_root[sets.find(track)].tracks.append(track)
    logged = len(by_root)
    if logged > LOGGED_MAX:
        raise UsageError(f"the logs have {logged} servers", remedy=f"Import one cluster, of at most {LOGGED_MAX}.")
    ranks = {name: 0 for name in sets.parents if isinstance(name, str)}
    for names in (names for track in tracks for names in track.aliases):
        ranks |= {name: max(rank, ranks[name]) for rank, name in enumerate(names) if name in ranks}
    for name in sorted(ranks, key=ranks.__getitem__):  # the most readable first
        by_root[sets.find(name)].names.append(name)
    return list(by_root.values())[: logged + MENTIONED_MAX]


def _overlaps(server: Server) -> dict[Track, list[Track]]:
    tracks = sorted(server.tracks, key=lambda track: -len(track.state_times))
    covered = {
        track: [other for other in tracks[:rank] if min(other.last, track.last) > max(other.first, track.first)]
        for rank, track in enumerate(tracks)
    }
    for track, better in covered.items():
        for other in better:
            if _disagree(track, other):
                paths = " and ".join(f"{t.log.files[0].path}{t.source and f' ({t.source})'}" for t in (other, track))
                name = [*server.names, track.log.name][0]
                raise UsageError(
                    f"{paths} are both of server {name} at the same time, but they differ",
                    remedy="They seem to come from two clusters. Import the logs of one cluster at a time.",
                )
    return covered


def _disagree(track: Track, better: Track) -> bool:
    """Whether most states of a track, in the time that a better one covers, are at times when that one has none."""
    times = sorted(better.state_times)
    shared = [at for at in track.state_times if better.first <= at <= better.last]
    alone = sum(bisect_left(times, at - DISORDER_NS) == bisect_left(times, at + DISORDER_NS) for at in shared)
    return 2 * alone > len(shared)


def _name_hosts(servers: Sequence[Server]) -> None:
    stems = [stem for server in servers for stem in {track.log.stem for track in server.tracks}]
    labels = {server: _labels(server, has_own_file=1 < len(stems) == len(set(stems))) for server in servers}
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


def _labels(server: Server, has_own_file: bool) -> list[str]:
    """What its host may be called, best first."""
    tracks = server.tracks[::-1]
    labels = [*(track.log.name for track in tracks), *(track.source for track in tracks)]
    names = sorted(server.names, key=lambda name: not _NUMBER.fullmatch(name))
    for name in names:
        labels += [f"server-{name}"] if _NUMBER.fullmatch(name) else [_stem(name), name] if ":" in name else [name]
    opaque = [label for label in labels if has_own_file and _OPAQUE.fullmatch(label)]
    labels = [*(label for label in labels if label not in opaque), *(track.log.stem for track in tracks), *opaque]
    labels.sort(key=lambda label: bool(_RANDOM_ID.fullmatch(label)))
    safe = (re.sub(r"[^A-Za-z0-9._-]+", "-", label).strip(".-")[:60] for label in labels)
    return [*filter(None, safe), "server"]
