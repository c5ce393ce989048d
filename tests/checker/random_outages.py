"""Outages of about one deadline in a random run, and what may explain, interrupt or contradict them."""

from __future__ import annotations

import random

from tests.checker.random_reports import SECOND, Value
from tests.checker.random_run import RandomRun

DELAYS = (10**8, 15 * 10**7, 19 * 10**7, 2 * 10**8, 6 * 10**8, 2 * SECOND)
"""Most histories have a detection time of 0.2 s."""


class RandomOutages(RandomRun):
    refuses = False
    """Whether the fault phase ends with a time in which clients try in vain."""

    def run_value(self) -> Value:
        rng, value = self.rng, super().run_value()
        for name, choices in (("boot_s", (0.5, 2, 5)), ("detection_s", (0.1, 1, 3))):
            if rng.random() < 0.25:
                value["bounds"] = value.get("bounds", {}) | {name: rng.choice(choices)}
        if self.chance["witness"] and rng.random() < 0.8:
            value["complete_reports"] = False
        if self.chance["same-epoch"] and self.offset["n1"] % 2:
            value |= {"strict_epochs": False, "durable_epochs": bool(self.offset["n2"] % 2)}
        if rng.random() < 0.03:
            value["unjudged"] = ["convergence"]
        self.refuses = rng.random() < 0.2
        if self.refuses:
            value |= {"client_timeout_s": rng.choice((None, 0.5, 0.5)), "leader_reads": rng.random() < 0.3}
        return value

    def fault_phase(self) -> None:
        super().fault_phase()
        if self.chance["outage"]:
            self.wait(1)
            self.rng.choice((self.lose_leader, self.lose_leader, self.isolate_leader, self.turn_gray))()
            # Else the recovery phases are seldom demonstrated, and that hides the verdict on the outage.
            while self.faults:
                self.end_fault()
            self.elect()
        if self.refuses:
            self.refuse()

    def refuse(self) -> None:
        """Writes and connections fail for about a deadline, amid whatever may explain that."""
        rng, hosts = self.rng, self.rng.choice((self.hosts, [self.leader or "n1"]))
        interludes = (self.hiccup, self.uncertain_fault, self.isolate_clients, self.create, self.fall, self.elect)
        self.create()
        for _ in range(rng.randrange(5, 40)):
            self.wait(rng.choice((0.3, 0.6, 0.9)))
            if rng.random() < 0.05:
                rng.choice(interludes)()
            server, value = rng.choice(hosts), self.created
            if rng.random() < 0.3:
                self.add(9, "invoke", "connect", None, server=server)
                self.wait(rng.choice((0.01, 1)))
                self.add(9, "fail", "connect", None, server=server, error="refused")
                continue
            self.created += 1
            self.add(9, "invoke", "create", value, server=server)
            self.wait(rng.choice((0.01, 0.01, 0.01, 2)))
            self.add(9, rng.choice(("fail", "info")), "create", value, server=server, error="full")
        self.create()

    def isolate_clients(self) -> None:
        if "clients" not in self.faults:
            value = {"fault": "clients", "step": "start", "effects": [], "hosts": [self.rng.choice(self.hosts)]}
            self.faults["clients"] = ("isolate-clients", value | {"cuts_clients": True})
            self.do(*self.faults["clients"])

    def lose_leader(self) -> None:
        """With no fault.  Some servers may not notice, or not report it."""
        for host in self.voters:
            if host not in self.down and (host == self.leader or self.rng.random() < 0.8):
                self.look(host)
        self.linger(2)
        self.elect()

    def isolate_leader(self) -> None:
        leader = self.leader or self.voters[0]
        rest = [host for host in self.hosts if host != leader]
        drops = {leader: rest} | {host: [leader] for host in rest}
        value = {"fault": "alone", "step": "start", "effects": [{"drops": drops}]}
        self.faults["alone"] = ("partition", value)
        self.do("partition", value)
        self.linger(1)
        self.look(leader)
        self.elect()

    def turn_gray(self) -> None:
        """The leader is lost while one member or link half works.  Another fault on it may come and go."""
        rng = self.rng
        one, other = rng.sample(self.hosts, 2)
        faults: list[tuple[str, Value]] = [
            ("clock", {"clock": [one]}),
            ("disk", {"disk": [one]}),
            ("loss", {"degraded": {one: [other]}}),
            ("partition", {"drops": {one: [other]}}),
        ]
        for number, (fault_type, effect) in enumerate(rng.sample(faults, rng.choice((1, 1, 2)))):
            value = {"fault": f"gray{number}", "step": "start", "effects": [effect]}
            self.faults[f"gray{number}"] = (fault_type, value)
            self.do(fault_type, value)
        for host in self.voters:
            if host not in self.down and rng.random() < 0.9:
                self.look(host)
        self.wait(6)
        if len(self.faults) > 1:
            self.end_fault()
        self.linger(2)
        self.elect()

    def linger(self, most_s: float) -> None:
        began = self.now
        interludes = [self.hiccup, self.hiccup, self.uncertain_fault, self.crash_loop, self.reboot, self.fall]
        interludes = self.rng.sample(interludes, self.rng.choice((1, 1, 2, 3)))
        interludes += [self.status, self.status, self.create, self.name_leader] * bool(self.chance["witness"])
        for _ in range(self.rng.randrange(8 if self.chance["witness"] else 6)):
            self.wait(most_s)
            self.rng.choice(interludes)()
        self.wait(most_s)
        self.report_cpu_waits(began)

    def report_cpu_waits(self, since: int) -> None:
        """Some servers have waited for a CPU in the last part of this time."""
        rng = random.Random(since)  # a generator of its own keeps the rest of each seed's history as it was
        for host in rng.sample(self.hosts, min(len(self.hosts), rng.choice((0, 0, 1, 3)))):
            span = max(100, round((self.now - since) * rng.choice((0.05, 0.5, 1))))
            ran, waited = rng.choice(((0.01, 0.1), (0.6, 0.4), (0.1, 0.9)))
            value = {"span_ns": span, "ran_ns": round(ran * span), "waited_ns": round(waited * span)}
            self.add(host, "info", "cpu-wait", value)

    def fall(self) -> None:
        """A leader is elected, and is soon deposed. It may acknowledge a write, or get a fault without effects."""
        self.elect()
        self.wait(self.rng.choice((0.01, 0.1, 0.5)))
        if self.rng.random() < 0.2:
            self.create()
        elif self.rng.random() < 0.2:
            for step in ("start", "stop"):
                self.do("step-down", {"fault": "ask", "step": step, "effects": []})
        for host in self.voters:
            if host not in self.down:
                self.look(host)

    def hiccup(self) -> None:
        """A host is starved, or stands still.  The delay may be a stall, and may not be stated."""
        rng = self.rng
        host, delay = rng.choice((self.leader or "n1", *self.hosts)), rng.choice(DELAYS)
        still = {"stood_still": True} if rng.random() < 0.3 else {}
        stated = rng.random() < 0.85
        for _ in range(rng.choice((1, 1, 1, 2))):
            self.report(host, "starved", {"late_ns": delay, **still} if stated else still)
            del self.entries[-1][2]["host_time"]
            self.now += delay
        if rng.random() < 0.1:
            self.hiccup()
        self.now += rng.choice((0, SECOND, SECOND, 3 * SECOND))
        if rng.random() < 0.95:
            longest = {"longest_ns": rng.choice((delay, delay, *DELAYS))} if rng.random() < 0.7 else {}
            self.report(host, "recovered", longest | still)

    def uncertain_fault(self) -> None:
        """A fault that fails, stays uncertain, or has no evidence."""
        rng = self.rng
        fault_type, effects = self.fault()
        value = {"fault": "uncertain", "step": "start", "effects": effects}
        answer = rng.choice(("fail", "fail", "fail", "info", "ok"))
        self.nemesis("invoke", fault_type, value)
        self.wait(rng.choice((0.1, 1, 5, 100 if rng.random() < 0.1 else 1)))
        if rng.random() < 0.3:
            rng.choice((self.hiccup, self.reboot, self.status))()
        self.add("nemesis", answer, fault_type, value)
        if answer != "fail":
            self.wait(4)
            self.do(fault_type, {"fault": "uncertain", "step": "stop", "effects": []})

    def restart(self, hosts: list[str], boot_s: float) -> None:
        for host in hosts:
            self.report(host, "stopped", {"how": "exit", "code": 1})
            self.stored(host)
        self.wait(1)
        for host in hosts:
            self.report(host, "started", {"sid": self.sid(host)})
        self.wait(boot_s)

    def crash_loop(self) -> None:
        """A server exits a few times before it has booted."""
        host = self.rng.choice(self.hosts)
        for _ in range(self.rng.randrange(1, 4)):
            self.restart([host], 1)
        self.look(host)

    def reboot(self) -> None:
        hosts = self.rng.sample(self.hosts, self.rng.choice((1, 1, 2, len(self.hosts))))
        self.restart(hosts, self.rng.choice((0.1, 1, 4, 30)))
        for host in hosts:
            self.look(host)

    def name_leader(self) -> None:
        """Most servers follow one that reports nothing of it."""
        leader, epoch = self.rng.choice(self.voters), self.rng.choice((None, self.epoch, self.epoch + 1))
        for host in self.voters:
            if host != leader and host not in self.down and self.rng.random() < 0.9:
                self.state(host, "FOLLOWING", "broadcast", leader=self.sid(leader), epoch=epoch)

    def status(self) -> None:
        rng = self.rng
        role = rng.choice(("LOOKING", "FOLLOWING", "FOLLOWING", "LEADING", "OBSERVING"))
        more = {"leader": self.sid(rng.choice((self.last_leader or "n1", "n1"))), "epoch": rng.choice((self.epoch, 1))}
        value = {"role": role} | {name: number for name, number in more.items() if rng.random() < 0.5}
        host = rng.choice((self.leader or "n1", *self.hosts))
        self.add(host, "info", "status", value, time_error=rng.choice((0, 10**7, 5 * 10**8)))
