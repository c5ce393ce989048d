"""Recognizes the lines in which the Raft libraries of HashiCorp and etcd log a new set of voters."""

from __future__ import annotations

import re

_ETCD_VOTERS = re.compile(r"switched to configuration voters=\(([\d ]*)\)")


def voter_count(line: str, *, is_leader: bool) -> int | None:
    """Returns the number of voters that a server's log line announces, or None for any other line.

    >>> voter_count('updating configuration: servers="[{Suffrage:Voter} {Suffrage:Nonvoter}]"', is_leader=False)
    1
    >>> [voter_count("a1 switched to configuration voters=(71 90)", is_leader=leads) for leads in (True, False)]
    [2, None]
    """
    if "updating configuration" in line and "Suffrage:" in line:  # only a leader logs this
        return line.count("Suffrage:Voter")
    # An etcd server that restarts also logs every old configuration that it replays.
    if is_leader and (match := _ETCD_VOTERS.search(line)):
        return len(match[1].split())
    return None
