"""The referee on `no-crash`: each `stopped` is judged by itself, by searching the ops before and after it."""

from __future__ import annotations

from tests.checker.referee.case import INVALID, UNKNOWN, VALID, Case
from tests.checker.referee.cluster import ANYTHING, FOREVER, Value, earliest, fields_of, has_role, latest

KILLED = (("signal", 9), ("exit", 137))
GRACEFUL = (("exit", 0), ("signal", 15), ("exit", 143))


def ending(op: Value) -> tuple[str | None, int | None]:
    return fields_of(op).get("how"), fields_of(op).get("code")


class Server:
    """One server of `run`.  `ordered` has the states of all `groups`, and `run.sorted` only those without a group."""

    def __init__(self, host: str, run: Case, groups: list[Case], ordered: list[Value]) -> None:
        self.host, self.run, self.groups, self.ordered = host, run, groups, ordered
        self.place = {op["index"]: n for n, op in enumerate(ordered)}
        self.boot = run.ensemble.boot_ns
        self.hit = [self.may_have(n, "down", "disk", "data", "name") for n in range(len(run.sorted))]
        self.exits: dict[int, list[Value]] = {}
        """By the place of the first, the reports of each exit."""
        first: int | None = None
        for n, op in enumerate(run.sorted):
            restarted = n > 0 and self.hit[n - 1] and not self.hit[n] and run.snapshots[n].runs[host]
            if restarted or (op["process"], op["f"]) == (host, "started"):
                first = None
            elif (op["process"], op["f"]) == (host, "stopped"):
                pids = {fields_of(each).get("pid") for each in (op, run.sorted[first or n])}
                first = n if first is None or len(pids - {None}) > 1 else first
                self.exits.setdefault(first, []).append(op)

    def may_have(self, n: int, *kinds: str) -> bool:
        return any((kind, self.host) in self.run.snapshots[n].faults.possible for kind in kinds)

    def is_ours(self, n: int) -> bool:
        value = fields_of(self.run.sorted[n])
        return bool(value.get("asked")) or value.get("how") == "power" or self.hit[n]

    def is_near_a_fault(self, n: int) -> bool:
        """Whether, for all that the clocks tell, a fault may have hit the server then."""
        ops, hit = self.run.sorted, self.hit
        ends = [max(op["time"] for op in ops[: m + 1]) for m in range(1, n) if hit[m - 1] and not hit[m]]
        begins = [ops[m]["time"] for m in range(n + 1, len(ops)) if hit[m] and not hit[m - 1]]
        return any(time >= earliest(ops[n]) for time in ends[-1:]) or any(time <= latest(ops[n]) for time in begins)

    def is_by_design(self, n: int) -> bool:
        stop, faults = self.run.sorted[n], self.run.snapshots[n].faults
        kinds = fields_of(stop).get("permitted_by", ())
        if kinds and self.run.snapshots[n].phase == "end":
            return True
        steps = [op for op in self.run.sorted[:n] if op["process"] == "nemesis" and op["value"]["step"] != "arm"]
        newest = {op["value"]["fault"]: op for op in steps}
        last = {name: (op["type"], op["value"]["step"]) for name, op in newest.items() if op["f"] in kinds}
        over = (("ok", "stop"), ("fail", "start"))
        return any(faults[name].possible or step not in over for name, step in last.items()) or any(
            op["f"] in kinds and op["type"] in ("ok", "info") and op["time"] >= earliest(stop) - self.boot
            for op in steps
        )

    def in_groups(self, op: Value) -> list[tuple[Case, int]]:
        return [(group, group.sorted.index(op)) for group in self.groups]

    def excused_until(self, n: int) -> float:
        """The time until which a fault before place n explains an exit."""
        run, until, bad_disk = self.run, -FOREVER, False
        places = {op["index"]: m for m, op in enumerate(run.sorted)}
        m = 0
        for op in self.ordered[: self.place[run.sorted[n]["index"]]]:
            m = places.get(op["index"], m)
            is_down = run.snapshots[m].runs[self.host] is False
            if op["process"] == "nemesis" or op["f"] == "started":
                if bad_disk and not self.may_have(m, "disk", "name"):
                    kept = any(has_role(group.snapshots[k].states[self.host]) for group, k in self.in_groups(op))
                    until = op["time"] + self.boot if kept else FOREVER
                bad_disk = self.may_have(m, "disk", "name") and (bad_disk or op["type"] != "invoke")
                until = FOREVER if self.hit[m] and is_down else until
            elif op["f"] == "stopped" and m in self.exits and self.is_ours(m):
                until = FOREVER
            elif (op["process"], op["f"]) == (self.host, "state") and not is_down:
                if has_role(op["value"]):
                    until = -FOREVER
                elif "convergence" in (run.value.get("unjudged") or ()):
                    until = min(until, op["time"] + self.boot)
        return until

    def has_bad_data(self, op: Value) -> bool:
        return any(
            self.host in data.recovering | data.corrupt
            or data.now - data.rejoined.get(self.host, -FOREVER) <= self.boot
            for data in (group.snapshots[k].data for group, k in self.in_groups(op))
        )

    def may_be_shutdown(self, n: int) -> bool:
        run, op = self.run, self.run.sorted[n]
        ends = [other["time"] for other in run.sorted if other["f"] == "phase" and other["value"]["phase"] == "end"]
        is_graceful, at_end = ending(op) in GRACEFUL, any(time <= latest(op) for time in ends)
        if is_graceful and (not is_complete(run) or not ends or self.host in run.silent_hosts()):
            return True
        if is_graceful and any(fields_of(report).get("asked") for report in self.exits[n]):
            return True
        if fields_of(op).get("pid") is None:
            return at_end and (is_graceful or ending(op)[0] is None)
        marked = any(
            other["f"] == "stopped" and fields_of(other).get("asked") and snapshot.phase == "end"
            for other, snapshot in zip(run.sorted, run.snapshots, strict=True)
        )
        return at_end and is_graceful and not marked

    def may_be_outside(self, n: int) -> bool:
        """Whether it is no member at place n, or may be none by a removal that does not fail."""
        run, then = self.run, self.run.snapshots[n].members
        has_joined = self.host not in then.joining and any(
            change.has_ok and change.role != "none" and name not in run.members.those("undecided")
            for name, change in [one for one in then.those("undecided").items() if one[1].host == self.host][-1:]
        )
        return (then.decided[self.host] == "none" and not has_joined) or any(
            name in then.those("undecided") if name in then.changes else change.invoke["time"] <= latest(run.sorted[n])
            for name, change in run.members.changes.items()
            if (change.host, change.role) == (self.host, "none") and change.outcome != "failed"
        )

    def verdict(self, n: int) -> str:
        run, op = self.run, self.run.sorted[n]
        if self.is_ours(n) or self.is_near_a_fault(n) or self.is_by_design(n) or self.may_be_shutdown(n):
            return VALID
        if self.may_be_outside(n):
            return VALID
        if ending(op) in KILLED:
            return UNKNOWN
        if earliest(op) <= self.excused_until(n) or self.has_bad_data(op):
            return VALID
        is_known = ending(op)[0] == "exit" or (ending(op)[0] == "signal" and ending(op)[1] is not None)
        in_doubt = (
            run.lines_missing or run.after_a_service_exit(op["time"]) or run.snapshots[n].faults.possible & ANYTHING
        )
        is_withdrawn = run.after_a_lost_sync(op["time"], [op]) or run.after_a_contradiction(op["time"])
        return INVALID if is_known and not in_doubt and not is_withdrawn else UNKNOWN


def is_complete(run: Case) -> bool:
    return run.end is not None and run.end.get("complete") is not False


def no_crash(run: Case, groups: list[Case], ordered: list[Value]) -> str:
    if run.snapshots[-1].phase is None and not is_complete(run):
        return VALID
    hosts = [host for host, about in run.value["ensemble"].items() if about.get("role") != "candidate"]
    servers = [Server(host, run, groups, ordered) for host in hosts]
    verdicts = {server.verdict(n) for server in servers for n in server.exits}
    return INVALID if INVALID in verdicts else UNKNOWN if UNKNOWN in verdicts else VALID
