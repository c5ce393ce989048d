"""Turns some faults of a random history into DNS faults and moves."""

from __future__ import annotations

import random

from tests.checker.random_reports import Value

ANSWERS: tuple[Value, ...] = (
    *({"answer": answer} for answer in ("nxdomain", "servfail", "timeout", "stale")),
    *({"answer": "slow", "delay_s": delay_s} for delay_s in (0.01, 0.4, 3)),
)
GRAY = ("degraded", "clock", "disk")


def with_dns_faults(ops: list[Value], rng: random.Random) -> list[Value]:
    """The same run, in which gray failures and some partitions become DNS faults, and some killed servers move."""
    hosts = list(ops[0]["value"]["ensemble"])
    times = {name: rng.choice((0, 1, 4, 30)) for name in ("timeout_s", "cache_s", "negative_cache_s")}
    changed = [{**ops[0], "value": ops[0]["value"] | ({"lookup_times": times} if rng.random() < 0.8 else {})}]
    fields_by_fault: dict[str, Value] = {}
    for op in ops[1:]:
        if op["process"] == "nemesis" and op["value"]["fault"] not in fields_by_fault:
            fields_by_fault[op["value"]["fault"]] = _pick_fields(op["value"], hosts, rng)
        fields = fields_by_fault[op["value"]["fault"]] if op["process"] == "nemesis" else {}
        value = op["value"] | fields if fields else None
        if value and value["step"] == "stop" and "evidence" in value:
            value["evidence"] = {host: _evidence(hosts, rng) for host in hosts}
        changed.append({**op, "value": value} if value else op)
    return changed


def _evidence(hosts: list[str], rng: random.Random) -> Value:
    looked_up = {f"{host}.lab": 1 for host in rng.sample(hosts, rng.choice((0, 1, 2)))}
    return {"lookups": len(looked_up)} | ({"looked_up": looked_up} if rng.random() < 0.7 else {})


def _pick_fields(first: Value, hosts: list[str], rng: random.Random) -> Value:
    """The fields that replace those of a fault's ops."""
    effects = {kind: of for effect in first.get("effects") or () for kind, of in effect.items()}
    lookups = rng.choice(ANSWERS) | {"names": {f"{host}.lab": host for host in hosts[1:]}}
    if list(effects) == ["down"] and rng.random() < 0.5:
        late = [{"names": dict.fromkeys(hosts, effects["down"])}] * (rng.random() < 0.3)
        return {"moved": effects["down"], "lookups": {"answer": "stale"}, "effects": [effects, *late]}
    if effects.keys().isdisjoint(GRAY) and ("drops" not in effects or rng.random() < 0.6):
        return {}
    askers = rng.sample(hosts, rng.choice((1, 1, 2)))
    names = {asker: rng.sample(hosts, rng.choice((1, 1, len(hosts)))) for asker in askers}
    size = {"delay_s": lookups["delay_s"]} if "delay_s" in lookups else None
    return {"effects": [{"names": names}], "size": size} | ({"lookups": lookups} if rng.random() < 0.9 else {})
