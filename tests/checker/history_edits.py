"""Changes to a history that apply to servers and to the candidates for a lease alike."""

from __future__ import annotations

from typing import Any

from tests.checker.history_builder import HistoryBuilder

SECOND = 10**9


def blur_restarts(builder: HistoryBuilder, error_s: int) -> None:
    for op in builder.ops:
        if op.f in ("started", "state") and 24 * SECOND <= op.time < 25 * SECOND:
            op.time_error = error_s * SECOND


TIMES = {"timeout_s": 10, "cache_s": 30, "negative_cache_s": 4}


def add_dns_fault(
    builder: HistoryBuilder, asks: dict[str, list[str]], begin: float, end: float, answer: str = "nxdomain", **more: Any
) -> None:
    """`affected` has each host's count of lookups, `down` the hosts that move, `fields` the rest of `lookups`."""
    names = {f"{host}.lab": host for hosts in asks.values() for host in hosts}
    lookups = {"answer": answer, "names": names, **more.pop("fields", {})}
    affected, down = dict.fromkeys(asks, 3) | more.pop("affected", {}), more.pop("down", [])
    effects = [{"names": asks}, {"down": down}]
    builder.fault("f1", "dns", effects, begin, end, hosts=list(asks), lookups=lookups, moved=down, **more)
    builder.entries[-1][2].value["evidence"] = {host: {"lookups": count} for host, count in affected.items()}


def answer_with(builder: HistoryBuilder, outcome: Any, fault: str, step: str = "start") -> None:
    for op in builder.ops:
        if (op.process, op.type) == ("nemesis", "ok") and (op.value["fault"], op.value["step"]) == (fault, step):
            op.type = outcome
