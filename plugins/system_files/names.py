"""Works out which server a name in a log line or in a poll's output refers to.

A server has one `id`, and any number of other names. A name is looked up in this order:

1.  the ids and the `aliases` of the file. An alias that every server has, such as "self", means the one that uses it;
2.  the names that servers have reported as their own (the pattern `alias`). They outlast a restart;
3.  the start of a long hexadecimal name: `5f3a` stands for `5f3a81c2-...`, and the other way round;
4.  a host's name or address within the name, as in `10.0.0.2:4647`, `tcp://n2:7000`, `rabbit@n2` or `n2.global`.

The first step that finds a server decides. If it finds two, the name is ambiguous and stays unresolved.

>>> names = NameIndex({"n1": Node("n1", 1, "10.0.0.1"), "n2": Node("n2", 2, "10.0.0.2")}, {"n1": ["a"], "n2": ["b"]})
>>> names.learn("n2", "5f3a81c2-7d10-4c55-9d0e-2b1f6a7c8d90")
>>> [names.resolve(name, "n1") for name in ("a", "5f3a", "http://10.0.0.2:2380", "10.0.0.20")]
['a', 'b', 'b', None]
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence

from onethrone.errors import UsageError
from onethrone.harness.systems.logs.log_parsing import is_wildcard_address
from onethrone.systems import Ensemble, Node

FOUND_MAX = 32
"""Maximum number of reported names that are kept for one server: the latest ones."""
PREFIX_MIN = 4
"""Minimum length of a prefix that abbreviates a long hexadecimal name."""
UNNAMED = "an unnamed server"
"""What a wildcard address in an imported log resolves to. Every server may have that address."""

_NOBODY = ("none", "null", "nil", "<nil>", "nobody", "unknown", "undefined", "-", "-1")
_LONG_HEX = re.compile(r"[0-9a-f-]{16,}")
_WORD = re.compile(r"[\w.-]+|(?<=\[)[0-9a-f:]+(?=\])")


class NameIndex:
    """Maps the names of a cluster's servers to their IDs. Each host's thread may `learn` names while others `resolve`.

    Args:
        nodes: The servers, by host.
        configured: The id of each host's server, and then its aliases.
        found: Where to keep the names that servers report, by host. The releases in a mixed cluster share it.
        owners: As in `Ensemble`.

    Raises:
        UsageError: One server's alias is another's id or alias.
    """

    def __init__(
        self,
        nodes: Mapping[str, Node],
        configured: Mapping[str, Sequence[str]],
        found: dict[str, Sequence[str]] | None = None,
        owners: Mapping[str, str] | None = None,
    ) -> None:
        self._nodes = nodes
        self._host_at = Ensemble(nodes, owners={} if owners is None else owners).host_at
        self._configured = configured
        self._found = {} if found is None else found
        for host, (_, *aliases) in configured.items():
            for alias in aliases:
                others = [other for other in configured if other != host and alias in configured[other]]
                if others and not self._means_self(alias):
                    raise UsageError(
                        f"the alias {alias!r} would refer to both {host} and {others[0]}",
                        where="aliases",
                        remedy="Remove the alias, or capture more of the name in your patterns.",
                    )

    def _means_self(self, name: str) -> bool:
        """Returns True if every server has this alias, such as "self", so that it means whichever server uses it."""
        return all(name in names[1:] for names in self._configured.values())

    def identity(self, host: str) -> str:
        """Returns the ID of the server on a host."""
        return self._configured[host][0]

    def of(self, host: str) -> list[str]:
        """Returns all names of the server on a host: its ID, its aliases, and the names that it has reported."""
        return list(dict.fromkeys([*self._configured[host], *self._found.get(host, ())]))

    def learn(self, host: str, name: str) -> None:
        """Records that the server on a host calls itself by this name."""
        known = self._found.get(host, ())
        if name not in known:
            self._found[host] = (*known[1 - FOUND_MAX :], name)

    def resolve(self, name: str, speaker: str) -> str | None:
        """Returns the ID of the server that the host `speaker` means by `name`, or None if that is unclear."""
        host = self.host_of(name, speaker)
        return None if host is None else self.identity(host)

    def host_of(self, name: str, speaker: str) -> str | None:
        """Returns the host that `name` refers to in the output of the host `speaker`, or None if that is unclear."""
        if self._means_self(name):
            return speaker
        for test in self._tests(name):
            if hosts := list(filter(test, self._nodes)):
                return hosts[0] if len(hosts) == 1 else None
        return None

    def _tests(self, name: str) -> Iterator[Callable[[str], bool]]:
        """Yields one predicate for each step of the lookup, in order.

        Each tells whether `name` refers to a given host.
        """
        configured, found = self._configured, self._found
        yield lambda host: name in configured[host]
        yield lambda host: name in found.get(host, ())
        yield lambda host: any(_abbreviates(name, known) for known in (*configured[host], *found.get(host, ())))
        words = {name, *_WORD.findall(name)}
        addressed = set(map(self._host_at, words))
        yield lambda host: host in addressed or any(f"{word}.".startswith(f"{host}.") for word in words)


def _abbreviates(first: str, second: str) -> bool:
    """Returns True if one of the two names is a long hexadecimal ID, and the other is a prefix of it."""
    short, long = sorted((first.lower(), second.lower()), key=len)
    return len(short) >= PREFIX_MIN and long.startswith(short) and _LONG_HEX.fullmatch(long) is not None


class OwnNames(NameIndex):
    """Resolves the names in one server's imported log, where only that server's own names are known."""

    def __init__(self, identity: str, aliases: Sequence[str]) -> None:
        super().__init__({}, {identity: [identity, *aliases]})
        self._identity = identity

    def __contains__(self, name: str) -> bool:
        return name in self.of(self._identity)

    def resolve(self, name: str, speaker: str) -> str | None:
        """Returns this server's ID for its own names, None for words such as "none", and any other name unchanged."""
        if is_wildcard_address(name):
            return UNNAMED
        if any(name == own or _abbreviates(name, own) for own in self.of(self._identity)):
            return self._identity
        return None if name.lower() in _NOBODY else name
