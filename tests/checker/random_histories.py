"""Random histories from a seed, for comparing the checker with the referee.

A history begins as the record of a plausible run: servers start, elect, lose their leader to faults and elect again,
clients write and read.  Whatever may go wrong in it goes wrong with a chance that is generated for the history, often
0: the servers violate guarantees, hosts' clocks are wrong, reports are late or lost, and the file is truncated.

    history = random_history(17)       # the same one each time
    history.write(Path("h.jsonl"))
"""

from __future__ import annotations

import random
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import msgspec

from tests.checker.random_dns_faults import with_dns_faults
from tests.checker.random_outages import RandomOutages
from tests.checker.random_reports import SECOND, Value
from tests.checker.random_run import RandomRun
from tests.checker.referee.levels import CODES, HARMLESS
from tests.checker.referee.trial import CHECKS, LEASE_CHECKS

GROUPED = 0.15
"""Part of the histories with two groups."""
LOSING_SYNCS = 0.15
"""Part of the histories in which faults make a disk lose synced data."""
READ = 0.5
"""Part of the histories with more readers, most of whose systems guarantee linearizable reads."""
VARIED_EXITS = 0.3
"""The share of histories whose servers exit in all ways."""
SIZED = 0.7
"""Part of the histories from after `gray-failures`, whose faults have sizes and may have no effect."""
NAMED = 0.25
"""Part of the histories with DNS faults and moves."""
RELAXED = 0.15
"""Part of the histories in which half of the guarantees are not enforced."""
WITH_POLICY = 0.3
"""Part of the histories with `--fail-on` and `--accept`."""
DECLARED_WITH_OTHERS = ("catch-up", "stability")
MUTATED = 0.4
"""Part of the histories of which a few ops are changed at random."""


@dataclass(frozen=True)
class RandomHistory:
    ops: tuple[Value, ...]
    tail: bytes = b""  # a truncated last line

    def write(self, path: Path) -> None:
        path.unlink(missing_ok=True)  # ext4 flushes a file that is written anew: a millisecond
        path.write_bytes(msgspec.json.Encoder().encode_lines(self.ops) + self.tail)

    def without(self, positions: range) -> RandomHistory:
        """The history without the ops at these places; those behind move up, so no more lines are missing."""
        first, last = positions[0], positions[-1]
        remaining = self.ops[:first] + tuple(
            {**op, "index": op["index"] - len(positions)} for op in self.ops[last + 1 :]
        )
        return replace(self, ops=remaining)


def shrinks(history: RandomHistory) -> Iterator[RandomHistory]:
    """Smaller histories, the smallest first: without a half of the ops, a quarter, ..., without one."""
    size = (len(history.ops) - 1) // 2
    while size:
        for first in range(len(history.ops) - size, 0, -1):
            yield history.without(range(first, first + size))
        size //= 2
    if history.tail:
        yield replace(history, tail=b"")


def random_history(seed: int, kind: type[RandomOutages] = RandomOutages) -> RandomHistory:
    rng = random.Random(seed)
    run = kind(rng)
    run.play()
    ops = file_of(run)
    if rng.random() < GROUPED and kind is RandomOutages:  # the members of groups never change
        ops = in_groups(ops, run.voters, rng)
    if rng.random() < MUTATED:
        for _ in range(rng.choice((1, 1, 2, 5))):
            mutate(ops, rng)
    if rng.random() < LOSING_SYNCS:
        ops = with_lost_syncs(ops, rng)
    if (readers_rng := random.Random(f"{seed} readers")).random() < READ:
        ops = with_readers(ops, run.hosts, readers_rng)
    if (sizes_rng := random.Random(f"{seed} sizes")).random() < SIZED:
        ops = with_sizes(ops, sizes_rng)
    if (names_rng := random.Random(f"{seed} names")).random() < NAMED:
        ops = with_dns_faults(ops, names_rng)
    if (exits_rng := random.Random(f"{seed} exits")).random() < VARIED_EXITS:
        ops = [with_another_exit(op, exits_rng) if op["f"] == "stopped" else op for op in ops]
    ops = with_policy(ops, random.Random(f"{seed} policy"))
    indexed = [{"index": index, **op} for index, op in enumerate(ops)]
    if run.chance["lost-line"]:
        # A file without the lines that name its hosts, groups and changes is refused.
        indexed = [op for op in indexed if op["f"] in ("run", "group", "reconfigure") or rng.random() < 0.97]
    return RandomHistory(tuple(indexed), rng.choice((b"", b'{"index":')) if run.chance["cut"] else b"")


def with_policy(ops: list[Value], rng: random.Random) -> list[Value]:
    """The same run, in which guarantees may not be enforced, and warnings may fail the run or be accepted."""
    run = dict(ops[0]["value"])
    names = list(LEASE_CHECKS) if "lease" in run else [name for name in CHECKS if name not in DECLARED_WITH_OTHERS]
    if rng.random() < RELAXED:
        run["unjudged"] = sorted({*run.get("unjudged", ()), *rng.sample(names, len(names) // 2)})
    if rng.random() < WITH_POLICY:
        codes = ["all", *(code for codes in CODES.values() for code in codes if code not in HARMLESS)]
        choices = {code: rng.choice(("fail_on", "accept", None)) for code in codes}
        run["warning_policy"] = {key: [code for code in codes if choices[code] == key] for key in ("fail_on", "accept")}
    return [{**ops[0], "value": run}, *ops[1:]]


def with_another_exit(stop: Value, rng: random.Random) -> Value:
    """The same `stopped`, with any ending, and with what a host may add."""
    endings = [("exit", 0), ("exit", 2), ("exit", 137), ("signal", 9), ("signal", 11), ("signal", 15), (None, None)]
    how, code = rng.choice(endings)
    fault_types = [rng.choice(("partition", "pause", "kill"))]
    details = {"pid": rng.choice((7, 7, 8)), "asked": "stop", "permitted_by": fault_types}
    return {**stop, "value": {"how": how, "code": code} | {k: v for k, v in details.items() if rng.random() < 0.3}}


def file_of(run: RandomRun) -> list[Value]:
    """The ops as they arrived, and what became of the file."""
    rng = run.rng
    ops = []
    received = dict(run.sent)
    for _, _, op in sorted(run.entries, key=lambda entry: entry[:2]):
        is_counted = op["process"] in run.sent and op["f"] not in ("status", "members", "cpu-wait")
        if is_counted and run.goes_wrong("lost-event"):
            received[op["process"]] -= 1
        else:
            ops.append(op)
    # Now and then nobody noticed that events were lost, or some are said to be lost that are there.
    counts = {host: {"sent": run.sent[host], "received": received[host]} for host in run.hosts}
    if rng.random() < 0.1:
        counts = {host: {"sent": n["received"], "received": n["received"]} for host, n in counts.items()}
    if run.chance["lost-event"] and rng.random() < 0.2:
        nobody_knows: list[Value] = [{}, {"sent": 7}, {"sent": None, "received": None}]
        counts[rng.choice(run.hosts)] = rng.choice(nobody_knows)
    elif run.chance["lost-event"] and rng.random() < 0.2:
        counts.pop(rng.choice(run.hosts))
    end: Value = {"complete": True, "streams": counts}
    if rng.random() < 0.05:
        end["complete"] = False
    if rng.random() < 0.5:
        end.pop("complete") if end["complete"] else None
    if rng.random() < 0.1:
        end["hindered"] = {rng.choice(run.hosts): "it could not reach the others"}
    last = max(op["time"] for op in ops)
    ops.append({"time": last, "process": "controller", "type": "info", "f": "end", "value": end})
    if run.chance["cut"]:
        ops = ops[: rng.choice((-1, -1, rng.randrange(len(ops) // 2, len(ops))))]
        if rng.random() < 0.5:
            # A run may go on for a long time before its history is truncated.
            ops.append({"time": last + 60 * SECOND, "process": "controller", "type": "info", "f": "phase"})
            ops[-1]["value"] = {"phase": "end"}
    return ops


def in_groups(ops: list[Value], voters: list[str], rng: random.Random) -> list[Value]:
    """The same run of two groups: what a server does in one it does, with a chance, in the other."""
    members = {"a": voters, "b": rng.sample(voters, rng.randrange(1, len(voters) + 1))}
    chance, later = rng.choice((0.5, 0.9, 1.0)), rng.random() < 0.3
    grouped = [{**ops[0], "value": {**ops[0]["value"], "groups": {"a": members["a"]} if later else members}}]
    if later:
        new_group = {"group": "b", "members": members["b"]}
        grouped.append(
            {
                "time": rng.choice((0, 0, SECOND)),
                "process": "controller",
                "type": "info",
                "f": "group",
                "value": new_group,
            }
        )
    for op in ops[1:]:
        if op["f"] not in ("state", "stored", "status"):
            grouped.append(op)
            continue
        groups = ["a"] + ["b"] * (rng.random() < chance)
        grouped += [{**op, "value": {**op["value"], "group": group}} for group in groups]
    return grouped


def with_lost_syncs(ops: list[Value], rng: random.Random) -> list[Value]:
    """The same run, in which some faults say `forgets`, and the starts of some of these fail or stay uncertain."""
    answers: dict[str, str | None] = {}
    copies = [dict(op) for op in ops]
    for op in copies:
        if op["process"] == "nemesis":
            answer = answers.setdefault(op["value"]["fault"], rng.choice((None, "ok", "ok", "info", "fail", "fail")))
            if answer and rng.random() < 0.9:
                op["value"] = {**op["value"], "forgets": True}
            if answer and (op["type"], op["value"]["step"]) == ("ok", "start"):
                op["type"] = answer
    return copies


def with_sizes(ops: list[Value], rng: random.Random) -> list[Value]:
    """The same run, in which faults are small, gray or idle, and the system may have known limits."""
    sizes: list[Value | None] = [None, {}, {"loss": 0.001}, {"loss": 0.5}, {"delay_s": 0.015}, {"drift": 0.06}]
    limits = [
        {"kind": fault_type, "role": role, **({"shape": "link"} if fault_type in ("partition", "loss") else {})}
        for fault_type in ("partition", "loss", "clock", "disk")
        for role in ("leader", "follower")
        if rng.random() < 0.3
    ]
    sized = [{**ops[0], "value": ops[0]["value"] | {"known_limits": limits}}]
    fields: dict[str, Value] = {}
    for op in ops[1:]:
        more: Value = {}
        if op["process"] == "nemesis":
            shape = {"shape": rng.choice(("link", "link", "isolate"))} if op["f"] in ("partition", "loss") else {}
            picked = {"size": rng.choice(sizes), "targets": [rng.choice(list(ops[0]["value"]["ensemble"]))], **shape}
            more = fields.setdefault(op["value"]["fault"], picked)
            if op["value"]["step"] == "stop" and "evidence" in op["value"]:
                counted = "syncs" if op["f"] == "disk" else "packets"
                more = more | {"evidence": {"n1": {counted: rng.choice((0, 3, 3, 3))}}}
        sized.append({**op, "value": op["value"] | more} if more else op)
    return sized


def with_readers(ops: list[Value], hosts: list[str], rng: random.Random) -> list[Value]:
    """The same run with more reads.  They overlap other ops, and many begin within 1 ns of an acknowledgement."""
    opt_in = {"claimed": ["linearizable-reads"]} if rng.random() < 0.8 else {}
    dirty = {"dirty_reads": True} if len(ops) % 3 == 0 else {}
    ops = [{**ops[0], "value": ops[0]["value"] | opt_in | dirty}, *ops[1:]]
    staleness = rng.choice((0, 0.2, 0.8))
    for _ in range(rng.choice((1, 2, 6))):
        writes = [n for n, op in enumerate(ops[:-1]) if op["f"] == "create" and op["type"] != "fail"]
        if not writes:
            break
        write = rng.choice(writes)
        key = ops[write]["value"]
        begin = rng.choice((write + 1, rng.randrange(write + 1, len(ops))))
        end = rng.randrange(begin, min(begin + 4, len(ops)))
        time = ops[rng.choice((write, begin - 1))]["time"] + rng.choice((-1, 0, 0, 1, 1000))
        read = {"time": time, "process": rng.randrange(10, 13), "f": "read", "server": rng.choice(hosts)}
        question: object = [key, None]
        answer: object = [key, None if rng.random() < staleness else key]
        if rng.random() < 0.1:
            read["f"], question, answer = "read-all", None, [[0, key]][: rng.randrange(2)]
        outcome = rng.choice((*["ok"] * 6, "fail", "info"))
        ops.insert(end, read | {"type": outcome, "value": answer, "time": max(time, ops[end - 1]["time"])})
        if rng.random() < 0.95:
            ops.insert(begin, read | {"type": "invoke", "value": question})
    return ops


def mutate(ops: list[Value], rng: random.Random) -> None:
    """Change one op behind the first, so that the history stays one."""
    position = rng.randrange(1, len(ops))
    op = ops[position] = dict(ops[position])
    way = rng.choice(("time", "move", "again", "field", "epoch", "type", "order", "order"))
    if op["f"] in ("end", "group") or (op["f"] in ("create", "reconfigure") and way in ("move", "again")):
        return  # nothing comes after `end`, and each value is created once, as is each change
    value: Value = {}
    if isinstance(op.get("value"), dict):
        value = op["value"] = dict(op["value"])
    if way == "time":
        most = rng.choice((5, 5, 5, 300)) * SECOND
        op["time"] = max(0, op["time"] + rng.randrange(-most, most))
    elif way == "order" and "host_time" in op:
        op["host_time"] -= rng.randrange(3 * SECOND)
    elif way == "move":
        ends = ops[-1]["f"] == "end"
        first = 1 + (ops[1]["f"] == "group")  # nobody names a group before it is made
        ops.insert(rng.randrange(first, len(ops) - ends), ops.pop(position))
    elif way == "again":
        ops.insert(position, dict(op))
    elif way == "field" and op["f"] in ("state", "started", "stored"):
        optional = sorted(value.keys() - {"role", "epoch", "established", "group"})
        value.pop(rng.choice(optional), None) if optional else None
    elif way == "epoch" and op["f"] == "state":
        field = rng.choice(("epoch", "accepted_epoch", "current_epoch"))
        if value.get(field) is not None:
            value[field] += 1
    elif way == "type" and op["process"] == "nemesis":
        op["type"] = rng.choice(("invoke", "ok", "fail", "info"))
    elif way == "type" and op["f"] == "create" and op["type"] != "invoke":
        op["type"] = rng.choice(("ok", "fail", "info"))
    elif way == "type" and isinstance(op["process"], int) and op["type"] in ("fail", "info"):
        op["type"] = "info" if op["type"] == "fail" else "fail"
