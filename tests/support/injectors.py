"""Lab hosts with injectors, servers to inject faults into, and real packets that show what a network fault does."""

from __future__ import annotations

import contextlib
import json
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

from onethrone.extension import installed
from onethrone.harness.hosts.injector_client import Line
from onethrone.harness.hosts.injectors import Injectors
from onethrone.harness.hosts.provision.lab import Lab
from onethrone.harness.hosts.ssh.process import RemoteProcess
from onethrone.harness.hosts.ssh.remote import Remote

DIRECTORY = "/run/onethrone"
DEADLINE_S = 30.0
RUNNING = ("S", "R", "D")
"""Letters of a process that is not stopped; one that starts may be in the middle of reading its files."""
STOP = "kill -STOP $pid && until grep -q '^State:.T' /proc/$pid/status; do sleep 0.01; done"
"""For a shell: stops the process $pid, and waits until it stands still."""
STALL = f"{STOP} && sleep 0.6 && kill -CONT $pid"


def wait_for(condition: Callable[[], Any], description: str, deadline_s: float = DEADLINE_S) -> Any:
    """Return the condition's first true value; fail after the deadline."""
    began = time.monotonic()
    while not (result := condition()):
        waited_s = time.monotonic() - began
        assert waited_s < deadline_s, f"not within {deadline_s:g} s: {description}"
        time.sleep(min(0.02 + waited_s / 5, 0.25))  # most conditions start processes on a host
    return result


class InjectorReports:
    """What the injectors reported, by host."""

    def __init__(self) -> None:
        self.lines: dict[str, list[Line]] = {}
        self.events: dict[str, list[dict[str, Any]]] = {}
        self.lines_before: dict[int | None, int] = {}
        """By the number of an event, how many lines had arrived before it."""
        self._lock = threading.Lock()

    def on_lines(self, host: str, stream: str, lines: list[Line]) -> None:
        with self._lock:
            self.lines.setdefault(host, []).extend(lines)

    def on_event(self, host: str, event: dict[str, Any]) -> None:
        with self._lock:
            self.lines_before[event.get("seq")] = len(self.lines.get(host, ()))
            self.events.setdefault(host, []).append(event)

    def named(self, host: str, name: str) -> list[dict[str, Any]]:
        return [event for event in self.events.get(host, []) if event["event"] == name]


class Ensemble:
    """Hosts with injectors."""

    def __init__(self, lab: Lab, remotes: dict[str, Remote], injectors: Injectors, seen: InjectorReports) -> None:
        self.lab = lab
        self.remotes = remotes
        self.injectors = injectors
        self.seen = seen
        self.addresses = {host: (f"10.42.0.{host[1:]}",) for host in lab.hosts}

    def sh(self, host: str, command: str) -> str:
        return self.remotes[host].run(command, deadline_s=DEADLINE_S).text

    def table(self, host: str) -> str:
        return self.sh(host, "nft list tables | grep onethrone || true")

    def state(self, host: str, pid: int) -> str:
        """Returns the process's state letter, or "" if it is gone. A stopped process is always "T"."""
        letter = self.sh(host, f"sed -E 's/.*\\) (.).*/\\1/' /proc/{pid}/stat 2>/dev/null || true")
        # A shell that is stopped while it starts a command stays in vfork, in state D, until its child is resumed.
        if letter == "D" and "T" in self.sh(host, f"ps -o state= --ppid {pid} || true"):
            return "T"
        return "" if letter == "Z" else letter

    def ask(self, host: str, do: str, **fields: Any) -> dict[str, Any]:
        return self.injectors[host].request(do, DEADLINE_S, **fields).expect()

    def refused(self, host: str, do: str, **fields: Any) -> str:
        answer = self.injectors[host].request(do, DEADLINE_S, **fields)
        assert not answer.ok
        assert not answer.unknown
        return answer.error

    def in_time(self, host: str) -> tuple[int, int] | None:
        """None while the host is starved; otherwise the monotonic time in ns, and how often it has been starved."""
        now = time.monotonic_ns()
        self.ask(host, "drain")
        count = len(self.seen.named(host, "recovered"))
        return (now, count) if len(self.seen.named(host, "starved")) == count else None

    def start(self, host: str, script: str, **more: Any) -> int:
        """A Python script as the host's server; its output is in out, beside the injector."""
        paths = {"stdout": f"{DIRECTORY}/out", "stderr": f"{DIRECTORY}/err"}
        pid: int = self.ask(host, "start", server={"argv": ["python3", "-u", "-c", script], **paths, **more})["pid"]
        return pid


@contextlib.contextmanager
def ensemble(hosts: int, heal_after_s: float = 30.0) -> Iterator[Ensemble]:
    with Lab.up(hosts) as lab, contextlib.ExitStack() as stack:
        remotes = {host: stack.enter_context(Remote(host, lab.ssh_config)) for host in lab.hosts}
        # An injector's client replaces its connection when it receives nothing, with all that runs over it.
        injector_remotes = {host: stack.enter_context(Remote(host, lab.ssh_config)) for host in lab.hosts}
        seen = InjectorReports()
        injectors = stack.enter_context(
            Injectors(
                injector_remotes,
                DIRECTORY,
                heal_after_s=heal_after_s,
                on_lines=seen.on_lines,
                on_event=seen.on_event,
                plugins=installed(),
            )
        )
        yield Ensemble(lab, remotes, injectors, seen)


# ---- packets ----

_PACKETS = """
import collections, json, socket, sys, time
SO_RCVBUFFORCE = 33  # beyond the machine's bound: a burst waits here, however late this process is scheduled
sock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
try:
    sock.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 8 << 20)
except PermissionError:  # a lab made without root gets at most net.core.rmem_max
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 8 << 20)
sock.setblocking(False)
sock.bind(("0.0.0.0", 9999))
received = collections.defaultdict(list)
def drain():
    try:
        while True:
            data, source = sock.recvfrom(65536)
            received[source[0]].append(int(data[:16]))
    except BlockingIOError:
        pass  # the socket is empty
for line in sys.stdin:
    request = json.loads(line)
    if "send" in request:
        for number in range(request["count"]):
            try:
                sock.sendto(b"%016d" % number + b"x" * (request["size"] - 16), (request["send"], 9999))
            except PermissionError:
                pass  # what a drop on the way out looks like to the sender of a datagram
            time.sleep(request["gap_s"])
        print(json.dumps("sent"), flush=True)
    else:
        drain()
        print(json.dumps(received.pop(request["received"], [])), flush=True)
"""


class Packets:
    """A real UDP sender and listener on every host."""

    def __init__(self, of: Ensemble) -> None:
        self._of = of
        self._processes: dict[str, RemoteProcess] = {}
        for host, remote in of.remotes.items():
            of.sh(host, f"cat > {DIRECTORY}/packets.py <<'END'{_PACKETS}END\n")
            self._processes[host] = remote.spawn(f"exec python3 {DIRECTORY}/packets.py")
            self._request(host, {"received": ""})

    def _request(self, host: str, request: dict[str, Any]) -> Any:
        self._processes[host].send_line(json.dumps(request).encode())
        line = self._processes[host].read_line(DEADLINE_S)
        assert line is not None, self._processes[host].stderr
        return json.loads(line)

    def received(
        self,
        source: str,
        target: str,
        count: int = 5,
        *,
        size: int = 100,
        gap_s: float = 0.002,
        all_of_it: bool = False,
    ) -> list[int]:
        """Which of `count` packets from `source` come to `target`.

        After them, some are sent until there is nothing under way any more: UDP on a veth pair is handed over in the
        sender's own system call, so that what has not come by then was dropped.
        """
        self._request(target, {"received": self._of.addresses[source][0]})
        address = self._of.addresses[target][0]
        self._request(source, {"send": address, "count": count, "size": size, "gap_s": gap_s})
        numbers = self.waiting(target, source)
        deadline = time.monotonic() + (DEADLINE_S if all_of_it else 0.3)
        while len(numbers) < count and time.monotonic() < deadline:
            time.sleep(0.01)  # without a pause, the requests over SSH would keep a core busy
            numbers += self.waiting(target, source)
        return numbers

    def waiting(self, target: str, source: str) -> list[int]:
        """The packets from `source` that have reached `target` since the last call."""
        numbers: list[int] = self._request(target, {"received": self._of.addresses[source][0]})
        return numbers

    def close(self) -> None:
        for process in self._processes.values():
            process.close()


IDLE = "import time\nprint('up')\nwhile True: time.sleep(60)"
# The processes of the injector and what it started, but not those of sshd's sessions.
LIST_PROCESSES = (
    "ps -eo pid=,args= | grep -E 'onethrone-injector|nft -i|time.sleep\\(60\\)' | grep -v -e grep -e relay || true"
)


def assert_host_is_clean(hosts: Ensemble) -> None:
    wait_for(lambda: hosts.sh("n1", LIST_PROCESSES) == "", "no process of ours is left")
    assert hosts.table("n1") == ""
    assert "htb" not in hosts.sh("n1", "tc qdisc show")
    assert "onethrone on" not in hosts.sh("n1", "mount")
    assert hosts.sh("n1", "ls -A /dev/shm") == ""
    expected = ["onethrone-injector.pyz", "injector.log", "out", "err", "abandoned"]
    leftovers = [name for name in hosts.sh("n1", f"ls -A {DIRECTORY}").split() if name not in expected]
    assert leftovers == [], "neither a socket, nor a pid, nor a clock file, nor nft's history"
