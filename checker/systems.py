"""Which system a server is of, where a run has several: "n2 (ZooKeeper 3.8.0)"."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

from onethrone.checker.results import Result
from onethrone.checker.schema import RunOp


def of(run: RunOp) -> dict[str, str]:
    """The system of each host; empty where all servers are of one."""
    return {host: server.system for host, server in run.ensemble.items() if server.system}


def named(text: str, systems: Mapping[str, str]) -> str:
    """The text, with the system behind the first mention of each host."""
    if not systems:
        return text
    said: set[str] = set()

    def with_system(found: re.Match[str]) -> str:
        host, bracket = found.groups()
        if host in said:
            return found[0]
        said.add(host)
        return f"{host} ({systems[host]}{', ' if bracket else ')'}"

    hosts = "|".join(re.escape(host) for host in sorted(systems, key=len, reverse=True))
    return re.sub(rf"(?<![\w.-])({hosts})(?![\w-]|\.\w)( \()?", with_system, text)


def name_in(results: Iterable[Result], systems: Mapping[str, str]) -> None:
    """Name the systems in every violation."""
    for result in results:
        for violation in result.violations:
            violation.message = named(violation.message, systems)
