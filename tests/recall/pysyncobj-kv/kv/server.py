"""A small replicated store on pysyncobj: `python3 -m server OPTIONS.json NAME OTHER...`.

Requests and answers are the lines of a driver (docs/system-files.md), and `members`, `add`, `remove` and `resign`.
Reads are local.  One thread runs the library, and logs its state between two steps.
"""

import json
import logging
import queue
import select
import socketserver
import sys
import threading

from client import ADDRESS
from pysyncobj import FAIL_REASON, SyncObj, SyncObjConf, replicated
from pysyncobj.transport import TCPTransport

STEP_S, ANSWER_S = 0.05, 30
ROLES = ("follower", "candidate", "leader")
REFUSED = (FAIL_REASON.QUEUE_FULL, FAIL_REASON.MISSING_LEADER, FAIL_REASON.NOT_LEADER, FAIL_REASON.REQUEST_DENIED)
resigning = threading.Event()


class LoggingTransport(TCPTransport):
    """The library logs neither its votes nor its snapshots."""

    def send(self, node, message):
        is_sent = super().send(node, message)
        if is_sent and message["type"] == "response_vote":
            logging.info("granted a vote for %s in term %d", node.id, message["term"])
        elif is_sent and message["type"] == "request_vote":
            logging.info("requested a vote for %s in term %d", self._selfNode.id, message["term"])
        return is_sent

    def _onMessageReceived(self, node, message):
        _, _, is_last_chunk = message.get("serialized") or (None, None, False)
        if is_last_chunk and message["term"] >= self._syncObj.raftCurrentTerm:
            logging.info("installing the leader's snapshot")
        super()._onMessageReceived(node, message)


class Store(SyncObj):
    def __init__(self, name, others, conf):
        super().__init__(name, others, conf, transportClass=LoggingTransport)
        self.values, self.lists = [], {}

    @replicated
    def write(self, value):
        self.values.append(value)

    @replicated
    def append(self, key, value):
        self.lists.setdefault(key, []).append(value)
        return list(self.lists[key])

    @replicated
    def read_all(self):
        return list(self.values)


def replicate(command, *arguments):
    """Hands a command to the library, and returns the words of the answer once this server has applied it."""
    outcomes = queue.SimpleQueue()
    command(*arguments, callback=lambda *outcome: outcomes.put(outcome))
    try:
        result, reason = outcomes.get(timeout=ANSWER_S)
    except queue.Empty:
        return ["info", "timeout"]
    if reason == FAIL_REASON.SUCCESS:
        return ["ok", *(result or [])]
    return ["fail" if reason in REFUSED else "info", f"reason {reason}"]


def answer(store, verb, *arguments):
    if verb == "read":
        return ["ok", *(value for value in arguments if value in store.values)]
    if verb == "append" and arguments[1] == "0":
        return ["ok", *store.lists.get(arguments[0], [])]
    if verb == "members":
        return ["ok", *(node.id for node in (store.selfNode, *store.otherNodes))]
    if verb == "resign":
        resigning.set()
        return ["ok"]
    if store._getLeader() is None:  # the library would keep the request until there is one
        return ["fail", "no leader"]
    changes = {"add": store.addNodeToCluster, "remove": store.removeNodeFromCluster}
    words = replicate(changes.get(verb) or getattr(store, verb), *arguments)
    return words[:1] if verb == "write" and words[0] == "ok" else words


class Session(socketserver.StreamRequestHandler):
    def handle(self):
        line = self.rfile.readline().decode()
        if line.endswith("\n"):
            self.wfile.write(" ".join(answer(self.server.store, *line.split())).encode() + b"\n")


class ClientPort(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    request_queue_size = 128


def step(store):
    try:
        store.doTick(min(STEP_S, store.conf.appendEntriesPeriod))
        if not store._isLeader():
            resigning.clear()
        elif resigning.is_set():  # it fails until a follower has the whole journal
            store.transferLeadership(callback=lambda _, reason: reason or resigning.clear())
    except Exception:  # the library's own thread goes on, too
        logging.exception("a step failed")
        select.select([], [], [], STEP_S)


def main(options_path, name, *others):
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s")
    with open(options_path) as file:
        conf = SyncObjConf(autoTick=False, **json.load(file))
    conf.appendEntriesPeriod = min(conf.appendEntriesPeriod, conf.raftMinTimeout / 4)
    port = ClientPort(ADDRESS, Session)
    store = port.store = Store(name, others, conf)
    threading.Thread(target=port.serve_forever, daemon=True).start()
    logged = None
    while True:
        status = store.getStatus()
        state = (ROLES[status["state"]], status["raft_term"], str(status["leader"]))
        if state != logged:
            logging.info("now %s in term %d, led by %s", *state)
            logged = state
        step(store)


if __name__ == "__main__":
    main(*sys.argv[1:])
