"""Random histories of an election through a lease, each with the true events behind it.

run = LeaseRun(17)              # the same one each time
run.history()                   # as a controller would record it: with clock errors, and folded or not
run.longest_overlap_ns()        # what truly happened
random_lease_history(17)        # the history, perhaps corrupted, for comparing the checker with the referee
"""

from __future__ import annotations

import random
from dataclasses import replace

from onethrone.plugins.leases.systems.work_reports_on_host import CandidateEvent as Line
from onethrone.plugins.leases.systems.work_reports_on_host import WorkReportCollapser
from tests.checker.lease_faults import FAULT_TYPES, LENGTHS, TARGETS, Nemesis
from tests.checker.lease_world import BUGS, SECOND, Setup, Steps, Value, World
from tests.checker.random_dns_faults import with_dns_faults
from tests.checker.random_histories import NAMED, RandomHistory, mutate, with_policy

LINES = ("act", "lead", "want")
Arrivals = list[tuple[int, Value]]
"""Ops, each with the true time at which it is written."""


def random_setup(rng: random.Random) -> Setup:
    stores, probed = rng.choice((0, 1, 1, 1, 3, 3)), rng.random() < 0.25
    return Setup(
        stores=stores,
        candidates=rng.choice((2, 2, 3, 3, 4)),
        lease_ns=rng.choice((2, 2, 2, 4, 4, 16)) * SECOND,
        pace=rng.choice((4, 5, 8, 8, 10, 12)),
        bug=rng.choice((*BUGS, "blocks", "blocks", "gives-up", "own-tokens")) if rng.random() < 0.75 else None,
        probed=probed,
        tokens=bool(stores) and rng.random() < 0.7,
        leads=not probed and rng.random() < 0.5,
        wants=not probed and rng.random() < 0.5,
        exits=rng.random() < 0.3,
        outlives=probed and rng.random() < 0.7,
        one_store_each=stores == 3 and rng.random() < 0.3,
        volatile=stores == 1 and rng.random() < 0.25,
        on_grid=rng.random() < 0.8,
    )


class LeaseRun:
    """A simulated run.  Keywords replace parts of the generated `Setup`."""

    def __init__(self, seed: int, **fixed: object) -> None:
        self.seed = seed
        rng = self.rng = random.Random(f"{seed} lease")
        self.setup = replace(random_setup(rng), **fixed)  # type: ignore[arg-type]
        self.world = World(self.setup, rng)
        self.nemesis = Nemesis(self.world, failure_rate=rng.choice((0, 0, 0, 0.3)))
        self.error_steps = rng.choice((0, 0, 0, 1, 1, 2, 10))
        self.folds = rng.random() < 0.6
        self.terms = self.pick_terms()
        self.enforced_opt_ins = ["lease-expiry"] if self.setup.stores and rng.random() < 0.85 else []
        self.play()

    @property
    def safe_failover_steps(self) -> int:
        """The old lease, a few rounds of work, and a restart."""
        return 50 + 3 * self.setup.pace + SECOND // self.setup.step_ns

    def pick_terms(self) -> Value:
        rng, setup = self.rng, self.setup
        step_s = setup.step_ns / SECOND
        return {
            "store": "zookeeper" if setup.stores else "none",
            "duration_s": 40 * step_s,
            "takeover_s": round(rng.choice((*[self.safe_failover_steps] * 4, 10, 20, 30, 40)) * step_s, 3),
            "grace_s": round(rng.choice((40, 40, 40, 0, rng.randrange(40), rng.randrange(80))) * step_s, 3),
            "tolerance_s": round(rng.choice((0, 0, 0, rng.randrange(30))) * step_s, 3),
            "strict": rng.random() < 0.2,
            "assumed": rng.random() < 0.25,
            "probed": setup.probed,
            "volatile": setup.volatile,
            "takeover_stated": setup.pace % 2 == 0,
        }

    # What happens

    def play(self) -> None:
        world, rng = self.world, self.rng
        self.phase("calm")
        for host in world.hosts.values():
            world.start(host)
        for host in world.candidates if self.setup.probed else ():
            world.spawn(world.probe(host))
        world.run(world.steps(30 if world.stores else 70))
        self.phase("storm")
        world.run(world.now + world.steps(self.fault_phase()))
        self.phase("everyone")
        world.run(world.now + world.steps(rng.choice((40, 90, 140))))
        self.phase("end")
        for host in reversed(world.hosts.values()) if rng.random() < 0.7 else ():
            world.stop(host, "signal")

    def phase(self, name: str) -> None:
        self.world.report("controller", "phase", {"phase": name})

    def fault_phase(self) -> int:
        """Plans faults, some of them at once.  Returns the number of steps until all are over."""
        begin = end = 0
        if self.rng.random() < 0.5:
            length = self.rng.choice((60, 80, 120, 200))
            self.world.spawn(
                self.later(0, self.rng.choice(("partition", "partition", "refuse", "pause")), "working", length)
            )
            end = length + 5
        for _ in range(self.rng.choice((0, 1, 1, 2, 3) if end else (1, 1, 2, 2, 3, 4))):
            length = self.rng.choice(LENGTHS)
            begin = self.rng.choice((begin + self.rng.randrange(30), end + self.rng.randrange(60)))
            self.world.spawn(self.later(begin, self.rng.choice(FAULT_TYPES), self.rng.choice(TARGETS), length))
            end = max(end, begin + length + 5)
        for host in self.rng.sample(list(self.world.hosts.values()), self.rng.choice((0, 0, 0, 1, 2, 2))):
            stalls = self.short_stalls(end) if self.rng.random() < 0.5 else self.few_stalls(end)
            self.world.spawn(self.nemesis.starve(host, stalls))
        return end

    def later(self, wait: int, fault_type: str, target: str, length: int) -> Steps:
        yield self.world.steps(wait)
        yield from self.nemesis.inject(fault_type, target, length)

    def few_stalls(self, end: int) -> list[tuple[int, int]]:
        """Of any length.  Short ones may follow, so that the host does not recover."""
        rng = self.rng
        stalls = [(rng.randrange(1, end), rng.choice((3, 8, *LENGTHS[:8]))) for _ in range(rng.choice((1, 2)))]
        return stalls if rng.random() < 0.5 else [(stalls[0][0] // 8, 20), *self.short_stalls(end)]

    def short_stalls(self, end: int) -> list[tuple[int, int]]:
        """One after another, until the end."""
        runs, stands = self.rng.choice((3, 8, 15, 30)), self.rng.choice((3, 4, 6, 10))
        return [(runs, stands)] * (end // (runs + stands) + 1)

    # What is true

    def longest_overlap_ns(self) -> int:
        """The longest time in which two leaderships worked as leader side by side."""
        spans: dict[tuple[str, int], list[int]] = {}
        for report in self.world.work_reports:
            spans.setdefault((report.host, report.leadership), []).append(report.time)
        return max(
            (
                min(old[-1], new[-1]) - new[0]
                for (host, _), old in spans.items()
                for (other, _), new in spans.items()
                if host != other and old[0] < new[0]
            ),
            default=0,
        )

    # What the controller learns

    def history(self, *, folded: bool | None = None) -> RandomHistory:
        ops = self.recorded(folded=self.folds if folded is None else folded)
        return RandomHistory(tuple({"index": index, **op} for index, op in enumerate(ops)))

    def recorded(self, *, folded: bool) -> list[Value]:
        """The ops in the order in which they arrive.  Folding changes neither the time nor the error of any."""
        rng = random.Random(f"{self.seed} lags")
        arrivals = self.dated()
        if folded:
            arrivals = fold(arrivals, self.setup.lease_ns, [host.name for host in self.world.candidates])
        lag = {host: rng.choice((0, 0, 1, 8)) * self.setup.step_ns for host in self.world.hosts}
        ops = [op for _, op in sorted(arrivals, key=lambda pair: pair[0] + lag.get(pair[1]["process"], 0))]
        streams = {host: {"sent": 9, "received": 9} for host in self.world.hosts}
        controller = {"process": "controller", "type": "info"}
        return [
            {"time": 0, **controller, "f": "run", "value": self.run_op()},
            *ops,
            {"time": self.world.now, **controller, "f": "end", "value": {"streams": streams}},
        ]

    def run_op(self) -> Value:
        world = self.world
        ensemble: Value = {host: {"sid": int(host[1:])} for host in world.hosts}
        for host in world.candidates:
            ensemble[host.name]["role"] = "candidate"
            if self.setup.one_store_each:
                ensemble[host.name]["uses"] = [store.name for store in world.uses(host)]
        lease_s = self.terms["duration_s"]
        deadlines = dict.fromkeys(("convergence_s", "stepping_down_s", "boot_s", "detection_s"), lease_s / 2)
        return {
            "ensemble": ensemble,
            "settings": {},
            "bounds": deadlines,
            "lease": self.terms,
            "claimed": self.enforced_opt_ins,
        }

    def dated(self) -> Arrivals:
        """Each op with its true time.  A host's times are wrong, but keep their order, as the controller makes sure."""
        rng = random.Random(f"{self.seed} clocks")
        last = dict.fromkeys(self.world.hosts, 0)
        arrivals: Arrivals = []
        for event in self.world.events:
            op = {"time": event.time, "process": event.process, "type": event.type, "f": event.f, "value": event.value}
            if event.process in last:
                error = rng.choice((self.error_steps, self.error_steps, self.error_steps // 2)) * self.setup.step_ns
                time = last[event.process] = max(last[event.process], event.time + rng.choice((-error, 0, error)))
                op |= {"time": time, "time_error": max(error, time - event.time)}
                op |= {} if event.f == "starved" else {"host_time": event.time}
            arrivals.append((event.time, op))
        return arrivals


class PartitionRun(LeaseRun):
    """The leader is isolated for six leases.  Meanwhile candidates stall or are paused, each time only briefly."""

    def fault_phase(self) -> int:
        self.nemesis.failure_rate = 0
        self.world.spawn(self.later(0, "partition", "working", 240))
        for host in self.world.candidates:
            self.world.spawn(self.nemesis.starve(host, self.short_stalls(240) if self.rng.random() < 0.7 else []))
        for begin in range(10, 240, 24) if self.rng.random() < 0.5 else ():
            self.world.spawn(
                self.later(begin, "pause", self.rng.choice(("working", "waiting")), self.rng.randrange(12))
            )
        return 245


def fold(arrivals: Arrivals, lease_ns: int, hosts: list[str]) -> Arrivals:
    """What is left of the ops when each candidate's lines go through the real `WorkReportCollapser`, by their true
    times.
    """
    kept: Arrivals = []
    now = 0

    def keep(line: str = "", folded: int = 0, gap_ns: int = 0, **_: object) -> None:
        if line:
            op = arrivals[int(line)][1]
            kept.append((now, op | {"value": op["value"] | {"folded": folded, "gap_ns": gap_ns}} if folded else op))

    folders = {host: WorkReportCollapser(keep, lease_ns / SECOND) for host in hosts}
    for position, (now, op) in enumerate(arrivals):
        for folder in folders.values():
            folder.tick(now)
        if op["f"] in LINES:
            since = now - op["value"].get("window_ns", 0)
            folders[op["process"]].add(Line(op["f"], since, now, op["value"].get("token"), str(position)))
        elif op["f"] in ("started", "stopped") and op["process"] in folders:
            folders[op["process"]].interrupt()
        if op["f"] != "act":
            kept.append((now, op))
    for folder in folders.values():
        folder.interrupt()
    return kept


def random_lease_history(seed: int) -> RandomHistory:
    """A run's history, in which lines may be lost, times may be off by 1 ns or by much, and the end may be missing."""
    rng = random.Random(f"{seed} damage")
    run = PartitionRun(seed, bug=rng.choice(("blocks", "stops-late"))) if rng.random() < 0.1 else LeaseRun(seed)
    ops = run.recorded(folded=run.folds)
    if rng.random() < 0.2:
        run.terms["tolerance_s"] = some_overlap_ns(ops, rng) / SECOND
    if rng.random() < 0.3:
        ops = [ops[0], *({**op, "time": max(0, op["time"] + rng.choice((-1, 0, 0, 1)))} for op in ops[1:])]
    if rng.random() < 0.25:
        for _ in range(rng.choice((1, 2, 5))):
            rng.choice((mutate, mutate_line))(ops, rng)
    if rng.random() < 0.1:
        unchecked = rng.choice(("mutual-exclusion", "failover", "fencing-tokens"))
        ops[0] = {**ops[0], "value": ops[0]["value"] | {"unjudged": [unchecked]}}
    if (names_rng := random.Random(f"{seed} names")).random() < NAMED:
        ops = with_dns_faults(ops, names_rng)
    ops = with_policy(ops, random.Random(f"{seed} policy"))
    return with_losses(ops, list(run.world.hosts), rng)


def some_overlap_ns(ops: list[Value], rng: random.Random) -> int:
    """The time from one host's first work report to another's last, so that an overlap may be exactly as long."""
    work_reports = [op for op in ops if op["f"] == "act"]
    firsts = {op["process"]: op["time"] + op["time_error"] for op in reversed(work_reports)}
    lasts = {op["process"]: op["time"] - op["time_error"] - op["value"]["window_ns"] for op in work_reports}
    lengths = [lasts[a] - firsts[b] for a in lasts for b in firsts if firsts[a] < firsts[b] < lasts[a]]
    return int(rng.choice(lengths or [0]))


def mutate_line(ops: list[Value], rng: random.Random) -> None:
    """Changes or removes one line of a candidate, or one report of a start, a stop or a stall."""
    rare = [n for n, op in enumerate(ops) if op["f"] in ("lead", "want", "started", "stopped", "starved", "recovered")]
    position = rng.choice(rng.choice((rare, [n for n, op in enumerate(ops) if op["f"] in LINES] or rare)))
    op = ops[position]
    value = dict(op["value"])
    way = rng.choice(("remove", "field", "token"))
    if way == "remove":
        del ops[position]
        return
    if way == "field" and value:
        del value[rng.choice(sorted(value))]
    elif op["f"] in ("act", "lead"):
        value["token"] = rng.randrange(4)
    ops[position] = {**op, "value": value}


def with_losses(ops: list[Value], hosts: list[str], rng: random.Random) -> RandomHistory:
    loss = rng.choice((*[None] * 17, "events", "events", "unreadable", "lines", "end", "early", "hindered"))
    host, end = rng.choice(hosts), ops[-1]["value"]
    if loss == "events":
        ops = [op for op in ops if op["process"] != host or rng.random() < 0.9]
        end["streams"][host]["received"] -= 1
    elif loss == "unreadable":
        value = {"line": "AC", "why": "it is cut"}
        ops.insert(-1, {"time": ops[-2]["time"], "process": host, "type": "info", "f": "unreadable", "value": value})
    elif loss == "end":
        ops = ops[: rng.choice((-1, rng.randrange(len(ops) // 2, len(ops))))]
    elif loss in ("early", "hindered"):
        end |= {"complete": False} if loss == "early" else {"hindered": {host: "it could not reach the others"}}
    indexed = [{"index": index, **op} for index, op in enumerate(ops)]
    return RandomHistory(tuple(op for op in indexed if loss != "lines" or op["f"] == "run" or rng.random() < 0.95))
