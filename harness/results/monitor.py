"""The controller's eyes: what the hosts report becomes history ops, and a view of the ensemble for the nemesis.

The model.  Each server's report is a line with the host's own time.  It is written to the history the moment it is
heard, its time mapped to the controller's clock.  Besides, the observer remembers what the last line of each server
said, since a fault aimed at "the leader" has to know who that is *now*.

The rule for who leads: of the servers whose last line says that they lead an established epoch, the one of the highest
epoch.  A server that is down leads nothing.  Where a run has many groups, it is the server that leads most of them; of
several, the one that leads the newest group.
This view aims faults and tells a person what goes on; no verdict is made from it (the checkers read the history, and
nothing else).
"""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

from onethrone.checker.plural import plural
from onethrone.checker.servers import may_follow
from onethrone.harness.common import signals
from onethrone.harness.common.progress import Progress
from onethrone.harness.results.recorder import Recorder
from onethrone.nemesis.targets import View

_REMEMBERED_LEADERS = 16


class ClusterMonitor:
    """Takes reports from any thread; `view` and the waits may be asked from any other."""

    def __init__(
        self,
        record: Recorder,
        servers: Iterable[str],
        observers: Iterable[str],
        progress: Progress,
        epoch_word: str = "epoch",
    ) -> None:
        self._record = record
        self._progress = progress
        self.epoch_word = epoch_word
        self._servers = tuple(servers)
        self._observers = frozenset(observers)
        self._lock = threading.RLock()
        self._changed = threading.Condition(self._lock)
        self._waiting = 0
        """Number of threads that wait for a change."""
        self._groups: dict[str | None, Sequence[str]] = {}
        """The members of each group; none in a run with one group, which has no name."""
        self._states: dict[str, dict[str | None, dict[str, Any]]] = {}
        """By server, the last report on each group."""
        self._ends: dict[str, dict[str, Any]] = {}
        self._up: set[str] = set()
        self._by_age = dict.fromkeys(self._servers)
        """First the one that was started or stopped the longest ago."""
        self._crowned: list[str] = []
        self._elected: str | None = None
        self._epochs: set[tuple[str | None, int]] = set()
        self._lost: set[str] = set()
        self.faults_in_force = False
        """Set by the conductor."""

    def report(
        self, host: str, f: str, value: Any, *, controller_ns: int, host_time: int | None = None, error_ns: int = 0
    ) -> None:
        """A server's report, or its injector's about it; `host_time` None: it is dated by when it was read."""
        self._record.heard(host, f, value, controller_ns=controller_ns, host_time=host_time, error_ns=error_ns)
        with self._lock:
            if f == "state" and isinstance(value, dict):
                self._state(host, value)
            elif f in ("started", "stopped"):
                (self._up.add if f == "started" else self._up.discard)(host)
                self._states.pop(host, None)
                self._by_age.pop(host, None)
                self._by_age[host] = None
            if f == "stopped":
                self._ends[host] = value if isinstance(value, dict) else {}
            if self._waiting:
                self._changed.notify_all()

    def group(self, name: str, members: Sequence[str]) -> None:
        """There is a group of these hosts."""
        self._record.note("controller", "info", "group", {"group": name, "members": members})
        with self._lock:
            self._groups[name] = members

    def say(self, what: str) -> None:
        """To whoever looks on, at once."""
        self._progress.log(what)

    def lost(self, host: str) -> None:
        """Nothing more will be heard of this host.  Where nothing is of any, the run ends."""
        with self._lock:
            self._lost.add(host)
            if self._lost.issuperset(self._servers):
                self._record.failed.set()

    def _state(self, host: str, value: dict[str, Any]) -> None:
        group = value.get("group")
        states = self._states.setdefault(host, {})
        before = states.get(group, {})
        states[group] = value
        if value.get("role") == "LEADING" and before.get("role") != "LEADING":
            self._elected = host
        if _leads(value) and not (_leads(before) and before.get("epoch") == value.get("epoch")):
            self._crowned = [host, *(name for name in self._crowned if name != host)][:_REMEMBERED_LEADERS]
            if isinstance(value.get("epoch"), int):
                self._epochs.add((group, value["epoch"]))
            if group is None:  # one of many is no news
                self._progress.log(f"{host} leads {self.epoch_word} {value.get('epoch')}")
        elif _leads(before) and not _leads(value) and group is None:
            self._progress.log(f"{host} stopped leading: {value.get('reason') or value.get('role')}")

    def view(self, broken: Iterable[str] = ()) -> View:
        """What the nemesis may know now; `broken` are the servers that stay broken until the second act."""
        with self._lock:
            leader = self._leader()
            return View(
                servers=self._servers,
                leader=leader,
                elected=self._elected if self._elected in self._up else None,
                previous_leaders=tuple(name for name in self._crowned if name != leader),
                observers=self._observers,
                down=frozenset(self._servers) - self._up,
                broken=frozenset(broken),
                by_age=tuple(self._by_age),
            )

    def _leader(self) -> str | None:
        leaders: dict[str | None, tuple[int, str]] = {}
        for host, states in self._states.items():
            for group, value in states.items():
                if host in self._up and _leads(value):
                    leaders[group] = max(leaders.get(group, (0, "")), (value.get("epoch") or 0, host))
        if len(leaders) <= 1:
            return leaders.popitem()[1][1] if leaders else None
        led = Counter(host for _, host in leaders.values())
        newest = {leaders[group][1]: place for place, group in enumerate(self._groups) if group in leaders}
        return max(led, key=lambda host: (led[host], newest.get(host, 0), host))

    @property
    def epochs(self) -> int:
        """How many epochs were seen established."""
        with self._lock:
            return len(self._epochs)

    def wait(self, what: Callable[[ClusterMonitor], bool], deadline_s: float) -> bool:
        """Wait until `what` holds, asked again at each report; False when it did not in time."""
        with self._lock:
            self._waiting += 1
            try:
                slices = signals.slices(deadline_s)
                return any(self._changed.wait_for(lambda: what(self), slice_s) for slice_s in slices)
            finally:
                self._waiting -= 1

    def converged(self, servers: Iterable[str]) -> bool:
        """Whether all of these follow one leader among them, in each group, as far as their last reports say."""
        groups: Mapping[str | None, Iterable[str]] = self._groups or {None: tuple(servers)}
        return all(self._led(group, members) for group, members in groups.items())

    def reports(self, server: str) -> dict[str | None, dict[str, Any] | None]:
        """The server's last report on each of its groups; None where it has made none since it started."""
        with self._lock:
            groups: Mapping[str | None, Sequence[str]] = self._groups or {None: self._servers}
            states = self._states.get(server, {})
            return {group: states.get(group) for group, members in groups.items() if server in members}

    def doubtful(self, server: str) -> dict[str | None, dict[str, Any] | None]:
        """Those of its `reports` on which an accusation could rest: under a fault, or without a common leader."""
        with self._lock:
            return {
                group: report
                for group, report in self.reports(server).items()
                if self.faults_in_force or not self._led(group, self._groups.get(group, self._servers))
            }

    def _led(self, group: str | None, members: Iterable[str]) -> bool:
        return _follow_one([self._states.get(member, {}).get(group, {}) for member in members])

    def silent(self, servers: Iterable[str]) -> list[str]:
        """Those of these servers that have reported no state since they started."""
        with self._lock:
            return [server for server in servers if server not in self._states]

    def absent(self) -> set[str]:
        """The servers that are not known to serve: to follow the established leader of each of their groups."""
        with self._lock:
            absent = {server for server in self._servers if server not in self._up or server in self._lost}
            heard = {server: states for server, states in self._states.items() if server not in absent}
            groups: Mapping[str | None, Iterable[str]] = self._groups or {None: self._servers}
            for group, members in groups.items():
                states = {member: heard.get(member, {}).get(group, {}) for member in members}
                leader = max(filter(_leads, states.values()), key=lambda state: state.get("epoch") or 0, default=None)
                absent |= {member for member, state in states.items() if not (leader and _serves(state, leader))}
            return absent

    def running(self, servers: Iterable[str]) -> bool:
        """Whether all of these have said that they started, and run."""
        return self._up.issuperset(servers)

    def ended(self, servers: Iterable[str]) -> bool:
        """Whether all of these have ended.  Before the first fault nobody starts them again."""
        with self._lock:
            return all(server in self._ends and server not in self._up for server in servers)

    def situation(self, servers: Iterable[str]) -> str:
        """What each of these is by its last report, in words: "n1 follows server 3, n2 does not run (exit 254)"."""
        with self._lock:
            return ", ".join(f"{server} {self._word(server)}" for server in servers)

    def strangers(self) -> dict[str, str]:
        """By host, whom it follows that is no server of the run: what its system's reader took for a leader."""
        with self._lock:
            found = {server: next(iter(states.values()), {}) for server, states in self._states.items()}
        return {server: str(state["stranger"]) for server, state in found.items() if "stranger" in state}

    def _word(self, server: str) -> str:
        if server not in self._up:
            end = self._ends.get(server)
            return "was never started" if end is None else f"does not run ({end.get('how')} {end.get('code')})"
        states = self._states.get(server, {})
        unheard = [group for group, members in self._groups.items() if server in members and group not in states]
        if states and unheard:
            return f"has said nothing of {plural(len(unheard), 'group')} (the first is {unheard[0]})"
        if len(states) > 1:
            looking = sum(state.get("role") == "LOOKING" for state in states.values())
            return f"has no leader in {looking} of {plural(len(states), 'group')}"
        state = next(iter(states.values()), {})
        if state.get("role") in (None, "LOOKING"):
            return "is LOOKING" if state else "has said nothing"
        if not _may_serve(state):
            return f"is in {state.get('phase')}"
        if "stranger" in state:
            leader = f"{state['stranger']!r}, which is none of the servers"
        else:
            leader = "a leader that it does not name" if state.get("leader") is None else f"server {state['leader']}"
        return "leads" if state["role"] == "LEADING" else f"follows {leader}"


def _follow_one(states: Sequence[dict[str, Any]]) -> bool:
    """Whether servers of which these are the reports have one leader among them, in broadcast."""
    leading = [state for state in states if state.get("role") == "LEADING"]
    return any(all(_serves(state, leader) for state in states) for leader in leading)


def _may_serve(state: dict[str, Any]) -> bool:
    """Whether it is in broadcast, or does not say: not every system has phases."""
    return state.get("phase") in (None, "broadcast")


def _serves(state: dict[str, Any], leader: dict[str, Any]) -> bool:
    """Whether it follows this leader, or is it, as far as it says."""
    whom, lead = ((one.get("leader"), one.get("epoch")) for one in (state, leader))
    return state.get("role") not in (None, "LOOKING") and _may_serve(state) and may_follow(whom, lead)


def _leads(state: dict[str, Any]) -> bool:
    return state.get("role") == "LEADING" and bool(state.get("established"))
