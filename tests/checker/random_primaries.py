"""Random histories of a primary and its replicas, from a seed.

    history = random_primary_history(17)

A cluster of `primary_clusters` gets random settings and faults, and half of the clusters get a bug, which the `run` op
names. Within each second, faults change first, then the members report their roles, and then clients write. Each
deadline ends in the middle of a second, so that no result depends on a few milliseconds.
"""

from __future__ import annotations

import random
from dataclasses import dataclass

from tests.checker.primary_clusters import (
    FOLLOWING,
    LEADING,
    STOPPED,
    Cluster,
    Network,
    Patroni,
    Sentinel,
    Settings,
    possible_bugs,
)
from tests.checker.random_histories import RandomHistory
from tests.checker.random_reports import SECOND, Value

DEADLINES = {"convergence_s": 14.5, "stepping_down_s": 6.5, "boot_s": 14.5, "detection_s": 1}
SETTLE_S = 3.5
RECOVERY_S = 20
"""How long the last phase lasts if the cluster does not recover."""
LIMITS: list[Value] = [{"lost_writes": 0}, {"lost_writes": 3}, {"lost_writes_s": 4.5}, {"two_primaries_s": 2.5}]


@dataclass
class Fault:
    name: str
    type: str
    effect: Value
    until: int


def random_settings(rng: random.Random, hosts: list[str], coordinators: list[str]) -> Settings:
    ineligible = tuple(host for host in hosts[1:] if rng.random() < 0.15)
    if rng.random() < 0.4:
        quorum = rng.choice((0, 0, 2, 3)) if len(coordinators) > 1 else 0
        return Settings(False, ineligible, rng.choice((0, 0, 1, len(hosts) - 1)), quorum)
    synchronous = rng.random() < 0.4
    is_strict = synchronous and len(ineligible) < len(hosts) - 1 and rng.random() < 0.5
    failsafe, rewinds = rng.random() < 0.4, rng.random() < 0.7
    return Settings(True, ineligible, int(is_strict), failsafe=failsafe, synchronous=synchronous, rewinds=rewinds)


class PrimaryRun:
    """Injects faults into a cluster, and records what the nemesis, the members and the clients see."""

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        self.hosts = [f"n{sid}" for sid in range(1, rng.choice((2, 3, 3, 4)) + 1)]
        self.coordinators = rng.choice((["d1"], ["d1", "d2", "d3"], ["d1", "d2", "d3"]))
        settings = random_settings(rng, self.hosts, self.coordinators)
        self.cluster: Cluster = (Patroni if settings.holds_lock else Sentinel)(
            rng, self.hosts, self.coordinators, settings
        )
        self.cluster.bug = rng.choice(possible_bugs(settings)) if rng.random() < 0.5 else ""
        self.ops: list[Value] = []
        self.faults: list[Fault] = []
        self.reported: dict[str, Value] = {}
        self.written = 0

    def add(self, offset_s: float, process: int | str, type: str, f: str, value: object, **fields: str) -> None:
        time = self.cluster.now * SECOND + round(offset_s * SECOND)
        self.ops.append({"time": time, "process": process, "type": type, "f": f, "value": value, **fields})

    def play(self) -> None:
        self.add(0, "controller", "info", "run", self._run_value())
        for host in self.hosts:
            self.add(0.05, host, "info", "started", {"pid": 100})
        self._report()
        self._phase("calm", self.rng.choice((5, 5, 8)))
        self._phase("storm", 0)
        for _ in range(self.rng.randint(1, 4)):
            self._start_fault()
            self._wait(self.rng.choice((1, 2, 4, 7, 12, 22)))
        self._phase("majority", 0)
        for fault in self.faults:
            fault.until = self.rng.choice((0, 1000))
        self._recover()
        self._phase("everyone", 0)
        for fault in self.faults:
            fault.until = 0
        self._recover()
        self._read_all()
        self.add(0.95, "controller", "info", "phase", {"phase": "end"})
        streams = {host: {"sent": 1, "received": 1} for host in self.hosts}
        self.add(1, "controller", "info", "end", {"complete": True, "streams": streams})

    def _run_value(self) -> Value:
        rng, settings = self.rng, self.cluster.settings
        ensemble: Value = {host: {"sid": sid} for sid, host in enumerate(self.hosts, 1)}
        for sid, host in enumerate(self.coordinators, 11):
            ensemble[host] = {"sid": sid, "role": "service", "name": host, "used_by": []}
        replication = vars(settings) | {"deciders": self.coordinators, "settle_s": SETTLE_S}
        unjudged = ["epochs", "votes", "stored", "leader-history", "evidence"]
        unjudged += [name for name in ("durability", "unique-leader") if rng.random() < 0.7]
        if settings.holds_lock:
            replication |= {"agent": "patroni", "rewind_setting": "use_pg_rewind"}
            replication["lossless_setting"] = "synchronous_mode" if settings.synchronous else ""
        else:
            replication["replica_lag_s"] = rng.choice((0, settings.replica_lag_s, settings.replica_lag_s))
            unjudged.append("stepping-down")
        policy = rng.choice(({}, {}, {}, {"fail_on": ["all"], "accept": ["lost-write:cluster"]}, {"accept": ["all"]}))
        return {
            "bug": self.cluster.bug or None,
            "ensemble": ensemble,
            "settings": {},
            "bounds": DEADLINES | rng.choice([{}, {}, *LIMITS]),
            "replication": replication,
            "unjudged": unjudged,
            "warning_policy": policy,
            "known_limits": [],
            "leader_reads": True,
            "dirty_reads": True,
            "client_timeout_s": 1,
        }

    def _phase(self, name: str, length_s: int) -> None:
        self.add(0.8, "controller", "info", "phase", {"phase": name})
        self._wait(length_s)

    def _recover(self) -> None:
        """Waits until the cluster has worked for three seconds in a row, or for `RECOVERY_S`."""
        working_s = 0
        for _ in range(RECOVERY_S):
            self._wait(1)
            working_s = working_s + 1 if self._is_working() else 0
            if working_s > 3:
                return

    def _is_working(self) -> bool:
        cluster = self.cluster
        running = [member for member in cluster.members.values() if member.host not in cluster.network.offline]
        primaries = [
            member for member in running if member.role == LEADING and member.host not in cluster.network.frozen
        ]
        return any(len(cluster.streaming_from(primary)) == len(running) - 1 for primary in primaries)

    def _wait(self, length_s: int) -> None:
        for _ in range(length_s):
            for fault in [fault for fault in self.faults if fault.until <= self.cluster.now]:
                self.faults.remove(fault)
                self._record_step(fault, "stop")
            self._apply_faults()
            self.cluster.advance()
            self._report()
            self._write()

    # ---- faults ------------------------------------------------------------------------------------------------------

    def _start_fault(self) -> None:
        while any(fault.until <= self.cluster.now for fault in self.faults):  # the order of two steps would be unclear
            self._wait(1)
        fault_type, effect = self._random_effect()
        busy = {host for fault in self.faults if "drops" not in fault.effect for host in min(fault.effect.values())}
        if "drops" in effect or busy.isdisjoint(min(effect.values())):
            until = self.cluster.now + self.rng.choice((1, 3, 8, 12, 20, 25, 1000))
            self.faults.append(Fault(f"f{len(self.ops)}", fault_type, effect, until))
            self._record_step(self.faults[-1], "start")

    def _random_effect(self) -> tuple[str, Value]:
        rng, everyone = self.rng, [*self.hosts, *self.coordinators]
        primary = rng.choice([host for host in self.hosts if self.cluster.members[host].role == LEADING] or self.hosts)
        target = rng.choice((primary, primary, rng.choice(self.hosts), rng.choice(everyone)))
        replicas = [host for host in self.hosts if host != primary]
        side = rng.sample(everyone, rng.randrange(1, len(everyone)))
        effects: list[tuple[str, Value]] = [
            ("kill", {"down": [target]}),
            ("kill", {"down": [target]}),
            ("kill", {"down": rng.choice((self.coordinators, replicas))}),
            ("pause", {"paused": [target]}),
            ("partition", partition([target], everyone)),
            ("partition", partition([target], everyone)),
            ("partition", partition([primary], rng.choice((self.coordinators, replicas)))),
            ("partition", partition(side, everyone)),
            ("partition", {"drops": {target: [rng.choice([host for host in everyone if host != target])]}}),
        ]
        if self.cluster.settings.holds_lock and target in self.hosts:
            effects.append(("pause", {"program": [target]}))
        return rng.choice(effects)

    def _record_step(self, fault: Fault, step: str) -> None:
        value: Value = {"fault": fault.name, "step": step, "effects": [fault.effect] if step == "start" else []}
        if "program" in fault.effect:
            value["process"] = "patroni"
        self.add(1, "nemesis", "invoke", fault.type, value)
        self.add(1.02, "nemesis", "ok", fault.type, value | {"evidence": {"n1": {"rules": 2}}})
        for host in set(self.hosts).intersection(fault.effect.get("down", ())):
            self.reported.pop(host, None)
            if step == "start":
                self.cluster.members[host].role = STOPPED
                self.add(1.01, host, "info", "stopped", {"how": "signal", "code": 9, "asked": "kill"})
            else:
                self.cluster.restart(self.cluster.members[host])
                self.add(1.01, host, "info", "started", {"pid": 100})

    def _apply_faults(self) -> None:
        network = self.cluster.network = Network()
        for effect in (fault.effect for fault in self.faults):
            network.offline.update(effect.get("down", ()), effect.get("paused", ()))
            network.frozen.update(effect.get("program", ()))
            network.drops.update((host, peer) for host, peers in effect.get("drops", {}).items() for peer in peers)

    # ---- members and clients -----------------------------------------------------------------------------------------

    def _report(self) -> None:
        for host, member in self.cluster.members.items():
            state: Value = {"role": member.role, "established": member.role == LEADING}
            if member.role == FOLLOWING:
                state["leader"] = self.hosts.index(member.upstream) + 1
            if host not in self.cluster.network.offline and state != self.reported.get(host):
                self.reported[host] = state
                self.add(self.rng.uniform(0.1, 0.2), host, "info", "state", state)

    def _write(self) -> None:
        """Writes to each primary, and in turn to one of the other members."""
        for client, (host, member) in enumerate(self.cluster.members.items()):
            if member.role == LEADING or self.cluster.now % 8 == client:
                self.written += 1
                answer = self.cluster.write(member, self.written)
                self.add(0.3 + client / 100, client, "invoke", "create", self.written, server=host)
                self.add(0.305 + client / 100, client, answer, "create", self.written, server=host)

    def _read_all(self) -> None:
        for client, (host, member) in enumerate(self.cluster.members.items()):
            self.add(0.85, client, "invoke", "read-all", None, server=host)
            if member.role in (LEADING, FOLLOWING):
                self.add(0.9, client, "ok", "read-all", [[value, value] for value in sorted(member.data)], server=host)
            else:
                self.add(0.9, client, "fail", "read-all", None, server=host)


def partition(side: list[str], others: list[str]) -> Value:
    """Returns the effect of blocking both directions between the hosts of `side` and those `others` that are not."""
    rest = [host for host in others if host not in side]
    return {"drops": dict.fromkeys(side, rest) | dict.fromkeys(rest, side)}


def random_primary_history(seed: int) -> RandomHistory:
    run = PrimaryRun(random.Random(seed))
    run.play()
    ops = sorted(run.ops, key=lambda op: op["time"])
    return RandomHistory(tuple({"index": index, **op} for index, op in enumerate(ops)))
