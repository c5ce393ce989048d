"""A random run whose members change: steps that fail or stay uncertain, lists that lag, removed servers that go on."""

from __future__ import annotations

import random

from tests.checker.random_outages import RandomOutages
from tests.checker.random_reports import SECOND, Value

# As in anomalies.py: what may go wrong, and in how many of the histories.
ANOMALIES = {
    "step-answer": 0.6,  # `info` or `fail` for an answer, or none
    "no-list": 0.3,
    "old-list": 0.15,
    "slow-step": 0.5,  # other things happen before a step is answered or listed
    "slow-join": 0.3,
    "removed-goes-on": 0.5,
    "not-empty": 0.08,  # a server forgets everything, and its step does not say so
}


class RandomChanges(RandomOutages):
    """`hosts` are those that have a server now."""

    def __init__(self, rng: random.Random) -> None:
        super().__init__(rng)
        self.chance |= {name: rng.choice((0.1, 0.3, 0.7)) * (rng.random() < p) for name, p in ANOMALIES.items()}
        self.spares = [f"n{len(self.hosts) + i}" for i in range(1, rng.choice((1, 2, 2, 3)))]
        self.declared = self.hosts + self.spares
        self.gone: set[str] = set()
        self.removed: list[str] = []
        self.steps = 0
        self.is_changing = False
        for host in self.spares:
            self.accepted[host] = self.current[host] = self.zxid[host] = 0
            self.granted[host] = None
            self.offset[host], self.error[host] = rng.randrange(SECOND, 1000 * SECOND), self.clock_error()
            self.arrived[host] = self.sent[host] = 0
            self.isolated[host] = set()

    def sid(self, host: str) -> int:
        return self.declared.index(host) + 1

    def run_value(self) -> Value:
        value = super().run_value()
        value.pop("quorum", None)
        value["ensemble"] |= {host: {"sid": self.sid(host), "role": "spare"} for host in self.spares}
        return value

    def play(self) -> None:
        super().play()
        self.hosts = self.declared

    def fault_phase(self) -> None:
        for _ in range(self.rng.choice((0, 1, 1, 2, 3))):
            self.change()
        super().fault_phase()
        if self.rng.random() < 0.3:
            self.change()
        if not self.goes_wrong("no-list"):
            self.poll()

    def react(self) -> None:
        if self.rng.random() < 0.15:
            self.change()
        super().react()

    def linger(self, most_s: float) -> None:
        if self.rng.random() < 0.3:
            self.wait(most_s)
            self.rng.choice((self.change, self.poll))()
        super().linger(most_s)

    # Procedures

    def change(self) -> None:
        if self.is_changing:
            return
        self.is_changing = True
        procedures = self.rng.choice(([self.join], [self.leave], [self.join, self.leave], [self.leave, self.join]))
        name = f"change{self.steps}"
        is_fault = self.rng.random() < 0.7
        if is_fault:
            self.nemesis("invoke", "replace-member", {"fault": name, "step": "start", "effects": []})
        for procedure in procedures:
            self.wait(0.5)
            procedure()
        for type, step in (("ok", "start"), ("invoke", "stop"), ("ok", "stop")) if is_fault else ():
            self.wait(0.01)
            self.nemesis(type, "replace-member", {"fault": name, "step": step, "effects": []})
        self.is_changing = False

    def join(self) -> None:
        free = self.spares[:1] + self.removed
        if not free:
            return
        host, as_learner = self.rng.choice(free), self.rng.random() < 0.4
        if host in self.hosts:
            self.retire(host)
        (self.spares if host in self.spares else self.removed).remove(host)
        step = self.invoke("add-learner" if as_learner else "add-voter", host, empty=not self.goes_wrong("not-empty"))
        starts_first = self.rng.random() < 0.5
        if starts_first:
            self.start_empty(host)
        if not self.answer(step):
            self.removed.append(host)
            if starts_first and self.rng.random() < 0.7:
                self.retire(host)
            return
        (self.observers if as_learner else self.voters).append(host)
        if not starts_first:
            self.meanwhile()
            self.start_empty(host)
        self.catch_up(host)
        self.poll()
        if as_learner and self.rng.random() < 0.8 and self.answer(self.invoke("promote", host)):
            self.observers.remove(host)
            self.voters.append(host)
            self.catch_up(host)
            self.poll()

    def leave(self) -> None:
        rng = self.rng
        members = [host for host in self.voters + self.observers if host in self.hosts]
        if len(self.voters) < 3:
            return
        host = self.leader if self.leader in members and rng.random() < 0.4 else rng.choice(members)
        is_away = rng.random() < 0.25 and "away" not in self.faults
        if is_away:
            self.faults["away"] = ("remove-member", {"fault": "away", "step": "start", "effects": [{"down": [host]}]})
            self.do(*self.faults["away"])
        if not self.answer(self.invoke("remove", host)):
            return
        (self.voters if host in self.voters else self.observers).remove(host)
        self.removed.append(host)
        goes_on = is_away or self.goes_wrong("removed-goes-on")
        polls_first = rng.random() < 0.5
        if polls_first:
            self.poll()
        if not goes_on:
            self.retire(host)
        elif host not in self.down and rng.random() < 0.6:
            self.look(host)
        if self.leader in (None, host):
            self.elect()
        if not polls_first:
            self.poll()
        if goes_on and rng.random() < 0.5:
            self.lose_leader()

    def invoke(self, action: str, host: str, **more: bool) -> Value:
        self.steps += 1
        step = {"change": f"c.{self.steps}", "action": action, "host": host, **more}
        self.add("controller", "invoke", "reconfigure", step)
        self.wait(0.1)
        return step

    def answer(self, step: Value) -> bool:
        """Completes a step, and returns whether it happened."""
        self.meanwhile()
        answer = self.rng.choice(("info", "info", "fail", "fail", "")) if self.goes_wrong("step-answer") else "ok"
        if answer:
            self.add("controller", answer, "reconfigure", step)
        self.wait(0.1)
        return answer == "ok" or self.rng.random() < (0.4 if answer == "fail" else 0.6)

    def meanwhile(self) -> None:
        if self.goes_wrong("slow-step"):
            outages = (self.lose_leader, self.isolate_leader, self.turn_gray, self.refuse)
            self.rng.choice((*outages, self.begin_fault, self.begin_fault, self.crash, self.poll, self.create))()
            self.wait(self.rng.choice((0.1, 5)))

    def poll(self) -> None:
        """Each running server lists the members, or what they are not."""
        for host in self.hosts:
            if host not in self.down and not self.goes_wrong("no-list"):
                voters = self.rng.sample(self.declared, 3) if self.goes_wrong("old-list") else self.voters
                learners = [other for other in self.observers if other not in voters]
                self.wait(0.1)
                self.add(host, "info", "members", {"voters": sorted(voters), "learners": learners})
                if self.rng.random() < 0.1:
                    self.create()

    # Servers

    def start(self, host: str) -> None:
        if host not in self.gone:
            super().start(host)

    def start_empty(self, host: str) -> None:
        self.accepted[host] = self.current[host] = self.zxid[host] = 0
        self.granted[host] = None
        self.hosts.append(host)
        self.gone.discard(host)
        self.start(host)

    def catch_up(self, host: str) -> None:
        self.wait(20 if self.goes_wrong("slow-join") else 0.3)
        if self.leader is None:
            self.elect()
        elif host not in self.down and host != self.leader:
            self.follow(host, self.leader)

    def retire(self, host: str) -> None:
        """We stop a server that is no member, or it exits."""
        if host not in self.down:
            ours: Value = {"how": "signal", "code": 15, "asked": "stop"}
            self.report(host, "stopped", self.rng.choice((ours, ours, {"how": "exit", "code": 1})))
        self.hosts.remove(host)
        self.gone.add(host)
        self.down.discard(host)
        self.leader = None if host == self.leader else self.leader
