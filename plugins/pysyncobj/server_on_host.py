"""A server of registers on pysyncobj.  Hosts get it in one archive with the library: `python3 server.pyz server.json`.

A register is a number that is present or absent.  All registers are one `SyncObj`.  The library elects the
leader, replicates each new register, and keeps its journal and its snapshots in the folder `data`.  Clients send one
JSON object a line, and get one back:

    {"write": 7}      {"done": true}, {"refused": why} if it certainly failed, or {"unknown": why}
    {"read": 7}       {"done": true} or {"done": false}: whether this server has it
    {"read_all": 1}   {"done": [1, 2, 7]}: all that it has, once it has applied what was committed before the request
    {"members": 1}    {"done": ["10.0.0.1:4321", ...]}: the members, as its own journal has them
    {"add": "10.0.0.4:4321"}, {"remove": ...}      as for a write

What happens to the server goes into `events.jsonl`, each line with `at`, the host's monotonic clock:

    {"started": 411}                                                           a process started
    {"role": 2, "term": 5, "leader": "10.0.0.1:4321", "vote": [5, "10.0.0.1:4321"]}
    {"error": "..."}                                                           the library logged an error
    {"did": "vote"}, {"did": "snapshot"}                                       it voted for another, or got a snapshot

The rules:

1.  One thread runs the library, and reports between two of its steps.  So role, term and leader are of one instant.
2.  A vote counts when it was sent to another server, as an answer to a candidate or as a candidate's own request.
3.  The library never checks whom it has reached.  After a stale address, it may take one server for another for as
    long as that connection lasts.  So messages name their sender: we report the real leader, and the mistake as an
    error.  A vote keeps the id that the library stores.
4.  The library refuses to remove its leader.  So a leader that is asked to leave hands over, in releases that can.
5.  Standard library and pysyncobj only; Python 3.9 or later.
"""

from __future__ import annotations

import contextlib
import ctypes
import json
import logging
import os
import select
import signal
import socketserver
import sys
import threading
import time
from typing import Any, ClassVar, Dict, List, Optional, Tuple

from pysyncobj import FAIL_REASON, SyncObj, SyncObjConf, replicated  # type: ignore[import-not-found]
from pysyncobj.transport import TCPTransport  # type: ignore[import-not-found]

STEP_S = 0.05
"""Maximum number of seconds for which a step waits for messages."""
RESPONSE_S = 30.0
"""Maximum number of seconds for which a client waits for its response here; it disconnects sooner."""
LINE_MAX = 200
SYS_CLOCK_GETTIME = 228
"""On x86-64, the only architecture on which a fault skews this server's clock."""
LIBC = ctypes.CDLL(None)


def true_time_ns() -> int:
    """Returns CLOCK_MONOTONIC from a real system call.

    Clock faults do not skew this time, because they only patch the vDSO (`nemesis.injector.clock.vdso`).
    """
    now = (ctypes.c_int64 * 2)()
    if os.uname().machine != "x86_64" or LIBC.syscall(SYS_CLOCK_GETTIME, time.CLOCK_MONOTONIC, now):
        return time.monotonic_ns()
    return int(now[0] * 10**9 + now[1])


REFUSED = {
    FAIL_REASON.QUEUE_FULL: "the command queue is full",
    FAIL_REASON.MISSING_LEADER: "there is no leader",
    FAIL_REASON.NOT_LEADER: "the server is not the leader",
    FAIL_REASON.REQUEST_DENIED: "the leader denied the request",
}
"""The failure reasons which guarantee that no server has the command in its journal."""


class VotingTransport(TCPTransport):  # type: ignore[misc]
    """The library's transport, which also remembers the last vote that this server sent."""

    last: Optional[List[Any]] = None
    mistaken: ClassVar[Dict[Tuple[str, int], str]] = {}
    """Maps a server ID and a term to the real leader, if the library mistook that leader for the server with this ID.
    """
    unreported: ClassVar[List[str]] = []
    """What the server did in this step.  A fault may wait for that, so it is reported after the state."""

    def _onMessageReceived(self, node: Any, message: Any) -> None:
        """Passes a message to the library, and notes a mistaken sender or a completely received snapshot."""
        sender = message.pop("sender", node.id) if isinstance(message, dict) else node.id
        if sender != node.id and message["type"] == "append_entries":
            if (node.id, message["term"]) not in self.mistaken:
                logging.error("the library takes %s for %s, whose address it had", sender, node.id)
            self.mistaken[node.id, message["term"]] = sender
        super()._onMessageReceived(node, message)
        chunk = message.get("serialized") if isinstance(message, dict) else None
        if chunk and chunk[2] and message["term"] == self._syncObj.getStatus()["raft_term"]:  # its leader's last one
            self.unreported.append("snapshot")

    def send(self, node: Any, message: Any) -> bool:
        """Sends a message with this server's ID added, and records any vote in it. Returns True if it was sent."""
        if isinstance(message, dict):
            message = {**message, "sender": self._selfNode.id}
        sent: bool = super().send(node, message)
        kind = message.get("type") if sent and isinstance(message, dict) else None
        if kind == "response_vote":
            VotingTransport.last = [message["term"], node.id]
            self.unreported.append("vote")
        elif kind == "request_vote":
            VotingTransport.last = [message["term"], self._selfNode.id]
        return sent


class Registers(SyncObj):  # type: ignore[misc]
    """The replicated set of values. An attribute that is set after `super().__init__` is part of the snapshots."""

    def __init__(self, name: str, peers: List[str], conf: Any) -> None:
        super().__init__(name, peers, conf, transportClass=VotingTransport)
        self.values = set()  # type: ignore[var-annotated]

    @replicated  # type: ignore[untyped-decorator]
    def put(self, value: int) -> None:
        """Adds a value to the set, on every server."""
        self.values.add(value)

    @replicated  # type: ignore[untyped-decorator]
    def catch_up(self) -> None:
        """Changes nothing.  A server that applied it has applied everything before it."""


class Events(logging.Handler):
    """Writes `events.jsonl`, the file that the harness follows. It is also the logging handler for errors."""

    def __init__(self) -> None:
        super().__init__(logging.ERROR)
        self.file = os.open("events.jsonl", os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
        self.state: Dict[str, Any] = {}

    def write(self, event: Dict[str, Any]) -> None:
        """Appends one event, with the current time."""
        line = json.dumps({"at": true_time_ns(), **event}) + "\n"
        os.write(self.file, line.encode())  # in one piece

    def emit(self, record: logging.LogRecord) -> None:
        """Writes a logged error as an event."""
        exception = record.exc_info[0] if record.exc_info else None
        self.write({"error": record.getMessage() + (f": {exception.__name__}" if exception else "")})

    def report_state(self, registers: Registers) -> None:
        """Writes the server's state if it has changed, and then any votes and snapshots since the last call."""
        status = registers.getStatus()
        leader, term = status["leader"], status["raft_term"]
        state = {
            "role": status["state"],
            "term": term,
            "leader": None if leader is None else VotingTransport.mistaken.get((leader.id, term), leader.id),
            "vote": VotingTransport.last,
        }
        if state != self.state:
            self.write(state)
            self.state = state
        while VotingTransport.unreported:
            self.write({"did": VotingTransport.unreported.pop(0)})


class RegisterSession(socketserver.StreamRequestHandler):
    """Handles the requests on one client connection."""

    registers: Registers
    is_leaving = threading.Event()
    """Set while this server is the leader and has been asked to remove itself, which requires a handover first."""

    def handle(self) -> None:
        """Answers requests until the client disconnects or sends an invalid one."""
        with contextlib.suppress(OSError):  # the client disconnected
            while self.handle_request():
                pass

    def handle_request(self) -> bool:
        """Reads and answers one request. Returns False if there was no complete, valid request."""
        line = self.rfile.readline(LINE_MAX)
        if not line.endswith(b"\n"):
            return False
        try:
            ((operation, value),) = json.loads(line).items()
            argument = str(value) if operation in ("add", "remove") else int(value)
        except (ValueError, AttributeError, TypeError):
            return False
        self.wfile.write(json.dumps(self.respond(operation, argument)).encode() + b"\n")
        return True

    def respond(self, operation: str, value: Any) -> Dict[str, Any]:
        """Performs one operation, and returns the response, whose key is `done`, `refused` or `unknown`."""
        if operation == "members":
            status = self.registers.getStatus()  # releases before 0.3.8 have no `otherNodes`
            partners = [key.partition("_server_")[2] for key in status if key.startswith("partner_node_status_")]
            return {"done": [status["self"].id, *partners]}
        if operation in ("add", "remove"):
            return self.change_members(operation, value)
        if operation == "read":
            return {"done": value in self.registers.values}
        if operation == "write":
            return self.replicate(self.registers.put, value)
        if operation != "read_all":
            return {"refused": "unknown request: " + operation}
        response = self.replicate(self.registers.catch_up)
        return {"done": list(self.registers.values)} if "done" in response else response

    def change_members(self, operation: str, name: str) -> Dict[str, Any]:
        """Adds or removes a member, and returns the response. A leader hands over instead of removing itself."""
        registers, leader = self.registers, self.registers._getLeader()
        if leader is None:  # the library would keep the request until there is one
            return {"refused": REFUSED[FAIL_REASON.MISSING_LEADER]}
        if operation == "remove" and name == leader.id == registers.selfNode.id:
            self.is_leaving.set()
            return {"refused": "the library does not remove its leader"}
        return self.replicate(
            registers.addNodeToCluster if operation == "add" else registers.removeNodeFromCluster, name
        )

    def replicate(self, command: Any, *arguments: Any) -> Dict[str, Any]:
        """Submits a command to the library, waits until this server has applied it, and returns the response."""
        finished, reasons = threading.Event(), []

        def callback(_: Any, reason: int) -> None:
            reasons.append(reason)
            finished.set()

        command(*arguments, callback=callback)
        if not finished.wait(RESPONSE_S):
            return {"unknown": "no answer from the library"}
        reason = reasons[0]
        if reason == FAIL_REASON.SUCCESS:
            return {"done": True}
        return {"refused": REFUSED[reason]} if reason in REFUSED else {"unknown": "reason %s" % reason}


class RegisterPort(socketserver.ThreadingTCPServer):
    """The TCP server for clients, with one thread per connection."""

    allow_reuse_address = True
    daemon_threads = True


def hand_over(registers: Registers) -> None:
    """Transfers leadership if this leader has been asked to remove itself.

    It is called after each step, because the library hands over only to a server that has the whole journal.
    """
    if not registers._isLeader():
        RegisterSession.is_leaving.clear()
    elif RegisterSession.is_leaving.is_set() and hasattr(registers, "transferLeadership"):  # since 0.3.16
        registers.transferLeadership(callback=lambda _, reason: None if reason else RegisterSession.is_leaving.clear())


def main() -> None:
    """Runs the server with the configuration file in its first argument, until it receives SIGTERM."""
    with open(sys.argv[1]) as file:
        config = json.load(file)
    events = Events()
    events.write({"started": os.getpid()})
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(name)s: %(message)s")
    logging.getLogger().addHandler(events)
    stop = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stop.set())  # an exception could interrupt a step half-way
    os.makedirs("data", exist_ok=True)
    conf = SyncObjConf(
        autoTick=False,
        bindAddress=config["listen"],  # it listens at every address if this is not given
        journalFile="data/journal",
        fullDumpFile="data/snapshot",
        **config["options"],
    )
    registers = RegisterSession.registers = Registers(config["name"], config["peers"], conf)
    port = RegisterPort(("127.0.0.1", config["client_port"]), RegisterSession)
    threading.Thread(target=port.serve_forever, daemon=True).start()
    while not stop.is_set():
        try:
            registers.doTick(min(STEP_S, conf.appendEntriesPeriod))
            hand_over(registers)
        except Exception:  # the library's own thread does the same
            logging.exception("a step failed")
            select.select([], [], [], STEP_S)  # a clock that is ahead would prolong `time.sleep`
        events.report_state(registers)
    registers.destroy()


if __name__ == "__main__":
    main()
