"""What a verdict makes of services, and of the time in which a run set its cluster up (docs/judging.md, "Services").

A service, such as a proxy or the store of Patroni, is in no ensemble, and no promise is about it.  Nobody knows which
services the servers need, or what a restart has made one forget.  So once one has exited by itself after the set-up,
later violations of liveness and of `no-crash` are withdrawn.  A run without such a violation stays valid, and says so.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from onethrone.checker.plural import join_with_and, plural
from onethrone.checker.results import Reason, format_duration, seconds
from onethrone.checker.schema import End, ServiceEnd

NOTICE_NS: Final = 5 * 10**9
"""For how long a service may have been failing when we hear of its exit."""


def failure(exits: Mapping[str, int], time: int) -> Reason | None:
    """Returns why a service may be to blame for a violation at this time, in ns.  `exits`: see `RunFacts`."""
    for name, exited_at in exits.items():
        if time >= exited_at - NOTICE_NS:
            return Reason("service-exited", f"the service {name} exited by itself at {seconds(exited_at):.1f} s")
    return None


def describe(end: End | None) -> str:
    """Returns sentences on the services and the set-up; or nothing."""
    return " ".join(_sentences(end)) if end else ""


def _sentences(end: End) -> Iterator[str]:
    if end.services:
        yield f"Ran as services, with no faults and no promises: {join_with_and(list(end.services))}."
    yield from (f"The service {_describe_exits(name, one)}." for name, one in end.services.items() if one.exits)
    if end.setup_s:
        yield f"Set-up, which is not judged: {format_duration(end.setup_s)}."
    if end.setup_exits:
        counts = join_with_and([f"{host} {plural(count, 'time')}" for host, count in end.setup_exits.items()])
        yield f"Exited before they first joined, and were restarted by their policy: {counts}."


def _describe_exits(name: str, service: ServiceEnd) -> str:
    fate = "was restarted" if service.restarted else "stayed down"
    words = f" ({service.last_line[:200]!r})" if service.last_line else ""
    return f"{name} exited by itself {plural(service.exits, 'time')}{words}, and {fate}"
