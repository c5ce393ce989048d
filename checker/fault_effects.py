"""What a fault does, as sets of effects, and what each effect means to a promise.

The checkers do not know faults by name.  The history lists the effects of each (docs/history.md, "Nemesis ops"):

==============================  ======================================  ================================================
effect                          while it may be active                  while it is surely active
==============================  ======================================  ================================================
`{"down": ["n1"]}`              n1 is unhealthy                         n1 does not run
`{"paused": ["n1"]}`            n1 is unhealthy                         n1 is silent, and keeps its state
`{"clock": ["n1"]}`             n1 is unhealthy
`{"disk": ["n1"]}`              n1 is unhealthy
`{"cpu": ["n1"]}`               n1 is unhealthy
`{"data": ["n1"]}`              n1 is unhealthy, and may lose what it
                                had stored (`checker.forgetting`)
`{"drops": {"n1": ["n2"]}}`     n1 may not receive from n2              n1 does not receive from n2
`{"degraded": {"n1": ["n2"]}}`  n1 may have a lossy link from n2
`{"names": {"n1": ["n2"]}}`     n1 may get no answer or a wrong one
                                for the name of n2: that link is
                                `degraded` (`checker.wrong_names`)
`{"names": {"n1": ["n1"]}}`     the same for its own `name`, so n1 is
                                unhealthy
any other                       no majority has to have a leader
==============================  ======================================  ================================================

Every step of a fault combines sets of effects, so for speed an effect is a bit, and a set of effects is an `int`.

The layout for n hosts, from the lowest bit: n bits for each kind of effect on a server; n * n bits for each kind on a
link, one row of senders for each receiver; and one bit for each unknown effect, in order of appearance.

A set of hosts is an `int` too, in which each host has the bit of its `down` effect.

    >>> effects = Effects(["n1", "n2"])
    >>> for effect in sorted(effects.to_tuples(effects.parse([{"down": ["n1"]}, {"drops": {"n2": ["n1"]}}]))):
    ...     print(effect)
    ('down', 'n1')
    ('drops', 'n2', 'n1')
"""

from __future__ import annotations

import operator
from collections.abc import Iterable
from typing import Any

ON_HOSTS = ("down", "paused", "clock", "disk", "data", "cpu", "name")
SLOWING = ("clock", "disk", "cpu", "name")
"""The effects on a host under which its server goes on, but may be late."""
ON_LINKS = ("drops", "degraded")

MEMO_MAX = 1000
"""Maximum number of entries in a memo table."""

Effect = tuple[str, ...]
"""One effect as a tuple: ("down", host), ("paused", host), ("clock", host), ("disk", host), ("data", host),
("cpu", host), ("name", host), ("drops", receiver, sender), ("degraded", receiver, sender), or ("unknown", name).
"""


class InvalidEffect(Exception):
    """A list of effects is malformed.  The message says which part."""


class Effects:
    """The bit layout of all effects that faults can have on `hosts` and their links."""

    def __init__(self, hosts: Iterable[str]) -> None:
        self.hosts = list(hosts)
        n = len(self.hosts)
        self.position = {host: number for number, host in enumerate(self.hosts)}
        self.first = {kind: number * n for number, kind in enumerate(ON_HOSTS)}
        """The lowest bit of each kind."""
        self.first |= {kind: len(ON_HOSTS) * n + number * n * n for number, kind in enumerate(ON_LINKS)}
        self.down = {host: self.on_host("down", host) for host in self.hosts}
        """The bit of each host."""
        self.downs = sum(self.down.values())
        """The set of all hosts."""
        self.links = ((1 << len(ON_LINKS) * n * n) - 1) << self.first[ON_LINKS[0]]
        """All effects on links."""
        self.counted = self.links | self.downs << self.first["disk"] | self.downs << self.first["name"]
        """The effects of which a host can tell that they met nothing: no packet, sync or lookup."""
        self.unknown_from = len(ON_HOSTS) * n + len(ON_LINKS) * n * n
        self._unknown: list[str] = []
        """Names of the effects that are not listed above, in the order of their bits."""
        self._cut_links: dict[int, tuple[list[int], list[int]]] = {}
        self._between: dict[int, int] = {}
        """The memo tables of `cut_links` and `between`."""

    def on_host(self, kind: str, host: str) -> int:
        """Returns the bit of one effect on a host.  `kind` is one of `ON_HOSTS`."""
        return 1 << self.first[kind] + self.position[host]

    def unknown(self, name: str) -> int:
        """Returns the bit of an effect that the checkers do not know, allocating it on first use."""
        if name not in self._unknown:
            self._unknown.append(name)
        return 1 << self.unknown_from + self._unknown.index(name)

    def parse(self, effects: Iterable[dict[str, Any]]) -> int:
        """Converts the `effects` of a nemesis op to a bit set.  Ignores a link from a host to itself.

        Raises:
            InvalidEffect: An effect has the wrong shape, or names a host that is not in the ensemble.
        """
        bits = 0
        for effect in effects:
            for kind, targets in effect.items():
                if kind in ON_HOSTS:
                    if not isinstance(targets, list):
                        raise InvalidEffect(f"{kind!r} takes a list of hosts")
                    bits |= self._bits(targets) << self.first[kind]
                elif kind in ON_LINKS or kind == "names":
                    bits |= self._parse_links(kind, targets)
                else:
                    bits |= self.unknown(kind)
        return bits

    def _parse_links(self, kind: str, targets: Any) -> int:
        if not isinstance(targets, dict) or not {list, dict}.issuperset(map(type, targets.values())):
            raise InvalidEffect(f"{kind!r} takes an object of host -> list of hosts")
        bits, first = 0, self.first["degraded" if kind == "names" else kind]
        for host, others in targets.items():
            row = self._bits(others)
            if host not in self.position:
                raise InvalidEffect(f"{host!r} is not a host of the run's ensemble")
            position = self.position[host]
            bits |= (row & ~(1 << position)) << first + position * len(self.hosts)
            if kind == "names":
                bits |= (row & 1 << position) << self.first["name"]
        return bits

    def _bits(self, hosts: Iterable[Any]) -> int:
        """Converts host names to a set of hosts."""
        bits, host = 0, None
        try:
            for host in hosts:
                bits |= self.down[host]
        except (KeyError, TypeError):
            raise InvalidEffect(f"{host!r} is not a host of the run's ensemble") from None
        return bits

    def all_on(self, host: str) -> int:
        """Returns all effects that a host's injector applies: those on its server and on its incoming links."""
        n = len(self.hosts)
        row = (1 << n) - 1 << self.position[host] * n
        return sum(self.on_host(kind, host) for kind in ON_HOSTS) | sum(row << self.first[kind] for kind in ON_LINKS)

    def between(self, kind: str, hosts: int) -> int:
        """Returns the effects of one of `ON_LINKS` on all links within a set of hosts."""
        if hosts not in self._between:
            if len(self._between) > MEMO_MAX:
                self._between.clear()
            n = len(self.hosts)
            self._between[hosts] = sum(hosts << position * n for position in range(n) if hosts >> position & 1)
        return self._between[hosts] << self.first[kind]

    def all_of(self, *kinds: str) -> int:
        """Returns all effects of these kinds."""
        return sum(self.of_kind(kind, -1) << self.first[kind] for kind in kinds)

    def of_kind(self, kind: str, effects: int) -> int:
        """Returns the effects of one kind, shifted to the lowest bits.  For a kind on hosts that is a set of hosts."""
        width = len(self.hosts) ** (2 if kind in ON_LINKS else 1)
        return effects >> self.first[kind] & (1 << width) - 1

    def paused(self, effects: int) -> int:
        """Returns the set of hosts that these effects pause."""
        return effects >> self.first["paused"] & self.downs

    def stalled(self, effects: int) -> int:
        """Returns the set of hosts that these effects pause, for all or for a share of the time."""
        return (effects >> self.first["paused"] | effects >> self.first["cpu"]) & self.downs

    def may_exit(self, effects: int) -> int:
        """Returns the set of hosts on which these effects may make a server exit: a bad disk, or its own name."""
        return (effects >> self.first["disk"] | effects >> self.first["name"]) & self.downs

    def slowed(self, effects: int) -> int:
        """Returns the set of hosts on which one of these effects is `SLOWING`."""
        hosts = 0
        for kind in SLOWING:
            hosts |= self.of_kind(kind, effects)
        return hosts

    def unhealthy(self, effects: int) -> int:
        """Returns the set of hosts whose servers these effects may impair.  An unknown effect may impair all."""
        if effects >> self.unknown_from:
            return self.downs
        hit, on_hosts = 0, effects & ~self.links
        while on_hosts:
            hit |= on_hosts
            on_hosts >>= len(self.hosts)
        return hit & self.downs

    def hosts_in(self, effects: int) -> list[str]:
        """Returns the names of the hosts in a set of hosts, or of those that a set of effects takes down."""
        if not effects & self.downs:
            return []
        return [host for host, down in self.down.items() if effects & down]

    def cut_links(self, effects: int, degraded: bool = False) -> tuple[list[int], list[int]]:
        """Finds the links that a set of effects cuts.

        Args:
            effects: A set of effects.
            degraded: Count a degraded link as cut.

        Returns:
            Two lists, indexed by host position: the hosts that it is cut from in at least one direction, and those that
            it is cut from in both.
        """
        links = effects >> self.first["drops"]
        if degraded:
            links |= effects >> self.first["degraded"]
        links &= (1 << len(self.hosts) ** 2) - 1
        if links not in self._cut_links:
            if len(self._cut_links) > MEMO_MAX:
                self._cut_links.clear()
            self._cut_links[links] = self._find_cut_links(links)
        return self._cut_links[links]

    def _find_cut_links(self, links: int) -> tuple[list[int], list[int]]:
        n = len(self.hosts)
        rows = [links >> position * n & self.downs for position in range(n)]
        bits = format(links, f"0{n * n}b")  # the last row first, and of each row its last host
        columns = [int(bits[n - 1 - position :: n], 2) for position in range(n)]
        return list(map(operator.or_, rows, columns)), list(map(operator.and_, rows, columns))

    def to_tuples(self, effects: int) -> frozenset[Effect]:
        """Converts a bit set to readable tuples."""
        n = len(self.hosts)
        tuples: set[Effect] = set()
        while effects:
            bit = effects.bit_length() - 1
            effects ^= 1 << bit
            if bit >= self.unknown_from:
                tuples.add(("unknown", self._unknown[bit - self.unknown_from]))
            elif bit < self.first[ON_LINKS[0]]:
                tuples.add((ON_HOSTS[bit // n], self.hosts[bit % n]))
            else:
                link = bit - self.first[ON_LINKS[0]]
                host, other = divmod(link % (n * n), n)
                tuples.add((ON_LINKS[link // (n * n)], self.hosts[host], self.hosts[other]))
        return frozenset(tuples)
