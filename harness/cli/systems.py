"""The option --system: one system for all hosts, some hosts with another one, or both.

zookeeper                      every server
zookeeper,n3=onethrone         every server but that of n3
n1=zookeeper,n2=onethrone      these two; every other host has the system of the plan
nats@2.12.3                    this release, where the system has a setting `version`
./thing.toml                   the system that this file describes
"""

from __future__ import annotations

from pathlib import Path

import click
import msgspec

from harness import UsageError
from harness.plan.schema import Plan
from harness.systems import registry

EXAMPLE = "give one system, or some hosts another one, as in zookeeper,n3=onethrone"


def given(plan: Plan, words: str) -> Plan:
    """The plan with these systems; settings stay where the old system and the new one have the same."""
    try:
        by_host: dict[str, str] = {}
        version = ""
        if words.endswith(registry.FILE):  # a path, which may hold any character
            everywhere = registry.absolute(words, Path())
        else:
            everywhere, by_host = _read(words)
            everywhere, _, version = everywhere.partition("@")
        system = everywhere or plan.system
        for name in by_host.values():
            registry.load(name)
        settings = registry.carried_over(plan.system_settings, system)
        if version:
            settings = registry.of_release(settings, system, version)
    except UsageError as error:
        raise UsageError(str(error), where="" if words.endswith(registry.FILE) else "--system") from None
    if not everywhere:
        by_host = plan.hosts.systems | by_host
    hosts = msgspec.structs.replace(plan.hosts, systems=by_host)
    return plan.replace(system=system, system_settings=settings, hosts=hosts)


def _read(words: str) -> tuple[str, dict[str, str]]:
    """The system of all hosts ("" where none is named), and those of single ones.  Raises UsageError."""
    systems: dict[str, str] = {}
    for word in words.split(","):
        host, named, system = (part.strip() for part in word.rpartition("="))
        if not system or (named and not host):
            raise UsageError(f"{words!r} names no system in {word!r}: {EXAMPLE}")
        if host in systems:
            raise UsageError(f"{words!r} gives {host or 'all hosts'} two systems: {EXAMPLE}")
        systems[host] = system
    return systems.pop("", ""), systems


def complete(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """The names of systems, also behind a host."""
    last = max(incomplete.rfind(","), incomplete.rfind("=")) + 1
    return [incomplete[:last] + name for name in registry.names() if name.startswith(incomplete[last:])]
