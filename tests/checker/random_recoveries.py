"""Random runs with busy clients and long calm times, for the rules about stability and full recovery.

Each run has a few *episodes*. In each, one thing happens for about as long as its rule allows, so that the rule is
broken in some runs and just kept in others:

    writes through followers | kill n2 | n2 replays its log for 13 s | partition | n3 is stale for 11 s | final reads
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator

from tests.checker.random_histories import RandomHistory, file_of, mutate, with_policy
from tests.checker.random_outages import RandomOutages
from tests.checker.random_reports import SECOND, Value

KEPT_ANOMALIES = ("late-report", "starved", "lost-event", "lost-line", "cut", "fault-answer", "no-final-read")


class RandomRecoveries(RandomOutages):
    def __init__(self, rng: random.Random) -> None:
        super().__init__(rng)
        self.chance = {name: chance / 3 if name in KEPT_ANOMALIES else 0.0 for name, chance in self.chance.items()}
        self.error = {host: rng.choice((0, 0, 0, 200_000, 10**7)) for host in self.hosts}
        self.witnesses = self.voters[-1:] if rng.random() < 0.15 else []
        self.delays_s = {self.hosts[-2]: rng.choice((3, 8))} if rng.random() < 0.25 else {}
        self.serving = [host for host in self.hosts if host not in self.witnesses]
        self.acknowledged_at: dict[int, int] = {}
        self.has_lists = rng.random() < 0.35
        self.appended = 0
        self.list: list[int] = []

    def run_value(self) -> Value:
        rng, value = self.rng, super().run_value()
        value.pop("quorum", None)
        value["bounds"] = {"convergence_s": rng.choice((2, 3)), "boot_s": rng.choice((2, 6, 15))}
        value |= {"known_limits": [], "client_timeout_s": 0.5, "without_data": self.witnesses, "leader_reads": False}
        value |= {"automatic_handover": rng.random() < 0.2, "complete_reports": rng.random() < 0.7}
        value["claimed"] = ["linearizable"] * self.has_lists + ["linearizable-reads"] * (rng.random() < 0.2)
        for host, delay_s in self.delays_s.items():
            # A delay that is declared too short, or not at all, must not be excused.
            value["ensemble"][host]["delay_s"] = rng.choice((delay_s, delay_s, delay_s, 1, 0))
        return value

    # Clients

    def request(self, f: str, server: str, asked: object, outcome: str, answer: object, **more: str) -> None:
        self.add(1, "invoke", f, asked, server=server)
        self.wait(0.02)
        self.add(1, outcome, f, answer, server=server, **more)
        self.wait(0.01)

    def write(self, server: str, outcome: str = "ok") -> None:
        self.request("create", server, self.created, outcome, self.created)
        if outcome == "ok":
            self.committed.append(self.created)
            self.acknowledged_at[self.created] = self.now
        self.created += 1

    def create(self) -> None:
        self.write(self.leader if self.leader in self.serving else self.serving[0], "ok" if self.leader else "fail")

    def applied(self, server: str) -> list[int]:
        delay = 0 if server == self.leader else self.delays_s.get(server, 0) * SECOND
        return [value for value in self.committed if self.acknowledged_at[value] + delay <= self.now]

    def read_value(self, server: str, key: int, *, is_stale: bool = False) -> None:
        self.request(
            "read", server, [key, None], "ok", [key, None if is_stale or key not in self.applied(server) else key]
        )

    def append(self, outcome: str = "ok") -> None:
        self.appended += 1
        self.list += [self.appended] * (outcome == "ok")
        result = list(self.list) if outcome == "ok" and self.rng.random() < 0.5 else None
        asked = [1, self.appended, None]
        self.request("append", self.rng.choice(self.serving), asked, outcome, [1, self.appended, result])

    def seconds(self, around_s: float) -> Iterator[int]:
        """Lets about that much time pass, while a client writes through the leader. Yields once a second or so."""
        until, count = self.now + round(around_s * self.rng.uniform(0.6, 1.6) * SECOND), 0
        while self.now < until:
            self.create()
            yield count
            self.now += SECOND + self.rng.randrange(SECOND // 2)
            count += 1
            if self.rng.random() < 0.01:
                self.rng.choice((self.hiccup, self.uncertain_fault))()

    def calm(self, around_s: float) -> None:
        for _ in self.seconds(around_s):
            pass

    # Episodes

    def follower(self) -> str:
        return self.rng.choice([host for host in self.serving if host != self.leader])

    def inject_fault(self, fault_type: str, effects: list[Value], **more: object) -> None:
        value = {"fault": f"f{len(self.entries)}", "step": "start", "effects": effects, **more}
        self.faults[str(value["fault"])] = (fault_type, value)
        self.do(fault_type, value)

    def heal_all(self) -> None:
        self.wait(0.5)
        while self.faults:
            self.end_fault()

    def rejoin(self, host: str) -> None:
        if host in self.down:
            self.start(host)
        if not self.leader:
            self.elect()
        elif host in self.observers:
            self.state(host, "OBSERVING", "broadcast", leader=self.sid(self.leader), epoch=self.epoch)
        elif host != self.leader:
            self.follow(host, self.leader)

    def disturb(self, host: str) -> None:
        """A brief fault on a follower, from which it comes back at once."""
        rng, rest = self.rng, [other for other in self.hosts if other != host]
        effects: dict[str, Value] = {"kill": {"down": [host]}, "pause": {"paused": [host]}, "clock": {"clock": [host]}}
        effects["partition"] = {"drops": {host: rest} | {other: [host] for other in rest}}
        fault_type = rng.choice(list(effects))
        self.inject_fault(fault_type, [effects[fault_type]])
        self.wait(1)
        self.heal_all()
        self.rejoin(host)

    def follow_late(self) -> None:
        """A follower replays its log after a restart, or just loses its leader."""
        host, refuses = self.follower(), self.rng.random() < 0.4
        if self.rng.random() < 0.7:
            self.inject_fault("kill", [{"down": [host]}])
            self.heal_all()
        self.look(host)
        for _ in self.seconds(self.rng.choice((2.5, 6, 13))):
            if refuses:
                self.request("connect", host, None, "fail", None, error="Connection refused")
        self.rejoin(host)

    def fall_behind(self) -> None:
        """A member fails its reads, or is stale. It may make slow progress."""
        host, way = self.follower(), self.rng.choice(("fails", "stale", "stale", "gains", "seldom"))
        self.disturb(host)
        first = len(self.committed)
        for count in self.seconds(12):
            key = (self.committed[-2:] or [0])[0]
            if way == "fails":
                self.request("read", host, [key, None], "fail", [key, None])
            elif way != "seldom" or count % 5 == 0:
                self.read_value(host, key, is_stale=True)
            if way == "gains" and count == 5:
                self.read_value(host, (self.committed[first - 1 :] or [0])[0] + self.rng.randrange(3))
        self.read_value(host, (self.committed or [0])[-1])

    def stop_forwarding(self) -> None:
        host, every = self.follower(), self.rng.choice((1, 1, 1, 9))
        self.disturb(host)
        for count in self.seconds(12):
            if count % every == 0:
                self.write(host, self.rng.choice(("fail", "info")))
        if self.rng.random() < 0.8:
            self.write(host)

    def reject_writes(self) -> None:
        """Most writes fail. A burst that is too short to count may come first."""
        parts = [(13, self.rng.choice((1, 2, 2, 3)))]
        if self.rng.random() < 0.3:
            parts = [(8, 7), (3, 0), (13, 2)]
        for around_s, per_second in parts:
            for _ in self.seconds(around_s):
                for _ in range(per_second):
                    self.write(self.leader or "n1", "fail")

    def resign(self) -> None:
        """Leaders give up their role: without a fault, some time after one, or while a member stays down."""
        rng, host = self.rng, self.follower()
        cause = rng.choice(("none", "fault", "down", "request", "faults"))
        if cause == "down":
            self.inject_fault("kill", [{"down": [host]}])
        for count in range(rng.choice((3, 4)) if cause == "faults" else rng.choice((1, 2))):
            if cause == "faults" or (cause == "fault" and not count):
                self.disturb(self.follower())
            elif cause == "request":
                self.inject_fault("step-down", [], hosts=[self.leader or "n1"])
                self.heal_all()
            self.calm(1 if cause == "faults" else 2)
            self.look(self.leader or "n1")
            self.wait(rng.choice((0.01, 1, 1)))
            self.elect()
        self.heal_all()
        self.rejoin(host)

    def lose_appends(self) -> None:
        """The list loses its end, or appends stop working."""
        if self.rng.random() < 0.6:
            self.append()
            self.list.pop()
        self.disturb(self.follower())
        for _ in self.seconds(self.rng.choice((1, 12))):
            self.append("fail")

    # The run

    def final_reads(self) -> None:
        rng, refuses_lists = self.rng, self.rng.random() < 0.1
        for host in self.hosts:
            applied = [value for value in self.applied(host) if rng.random() > 0.001]
            if host in self.witnesses or self.goes_wrong("no-final-read"):
                self.request("read-all", host, None, "fail", None)
                continue
            is_partial = host in self.delays_s and applied != self.committed and rng.random() < 0.5
            self.request("read-all", host, None, "info" if is_partial else "ok", [[value, value] for value in applied])
            if self.has_lists:
                result = None if refuses_lists else self.list[: -1 if rng.random() < 0.03 else None]
                self.request("read-list", host, [1, 0, None], "fail" if refuses_lists else "ok", [1, 0, result])

    def play(self) -> None:
        rng = self.rng
        self.add("controller", "info", "run", self.run_value())
        for host in self.hosts:
            self.start(host)
        self.elect()
        self.wait(0.5)
        for host in self.serving:
            self.write(host, "ok" if host == self.leader or rng.random() < 0.8 else "fail")
            self.read_value(host, (self.committed or [0])[0])
        for _ in range(2 * self.has_lists):
            self.append()
        self.phase("storm")
        episodes: list[Callable[[], None]] = [self.follow_late, self.fall_behind, self.stop_forwarding, self.resign]
        episodes += [self.resign, self.reject_writes]
        for episode in rng.sample(episodes, rng.choice((1, 1, 2)) - self.has_lists):
            episode()
        if self.has_lists:
            self.lose_appends()
        for phase in "majority", "everyone":
            self.phase(phase)
            if not self.has_lists or rng.random() < 0.7:
                self.create()
        self.phase("end")
        self.final_reads()


def random_recovery_history(seed: int) -> RandomHistory:
    rng = random.Random(f"{seed} recoveries")
    run = RandomRecoveries(rng)
    run.play()
    ops = file_of(run)
    if not run.has_lists and rng.random() < 0.1:  # the referee needs both ops of each call on a list
        mutate(ops, rng)
    return RandomHistory(tuple({"index": index, **op} for index, op in enumerate(with_policy(ops, rng))))
