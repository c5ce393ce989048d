"""etcd 3.4 or later (Debian's package `etcd-server` has 3.4.23) as the system under test.

What it claims.  Raft grants a term to at most one leader, always.  Its elections are randomised: a server campaigns
after 1 to 2 election time-outs of silence, and two that campaign together may split the vote.  Four such rounds in a
row have a probability of less than one in a thousand, so the bound of `convergence` is the two time-outs in which a
leader is missed, and four rounds of two.  A leader without a quorum notices within two time-outs (etcd's CheckQuorum).

Without pre-vote, which is on by default only from 3.5, a server that was cut off comes back with a higher term and
deposes a healthy leader.  That is one more election, and breaks no promise.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping, Sequence
from typing import Annotated, Literal

import msgspec
from msgspec import Meta

from onethrone.harness.systems.etcd.log import LOG, EtcdLog
from onethrone.harness.systems.interface import (
    Command,
    Ensemble,
    EventLines,
    HostTime,
    Node,
    Port,
    Profile,
    PromiseClaim,
    ServerPort,
    StateReport,
)
from onethrone.harness.workloads.etcd import EtcdClients, EtcdRegisters
from onethrone.harness.workloads.interface import Connect

TOKEN = "onethrone"
"""The cluster token, from which etcd derives the ids of its members."""

BOOT_BOUND_S = 30.0
"""It reads its whole write-ahead log first, from a disk that a fault may have made slow."""

EVENT_LINES: dict[str, EventLines] = {
    "looking": ((" became candidate at term ",),),
    "vote granted": ((" cast MsgVote for ",),),
    "elected": ((" became leader at term ",),),
}

_TRANSFER = """\
import http.client, json, sys
server = http.client.HTTPConnection(sys.argv[1], timeout=30)
try:
    server.request("POST", "/v3/maintenance/transfer-leadership", json.dumps({"targetID": sys.argv[2]}))
    answer = server.getresponse()
    text = answer.read().decode()
except (OSError, http.client.HTTPException) as error:
    sys.exit("its client port does not answer: %s" % error)
if answer.status != 200 and "not leader" not in text:
    sys.exit("etcd refused to transfer the leadership: %s" % text)
print(text)
"""


class EtcdSettings(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The settings of every server, with etcd's meanings and defaults."""

    heartbeat_ms: Annotated[int, Meta(gt=0, le=10_000)] = 100
    election_ms: Annotated[int, Meta(gt=0, le=50_000)] = 1000
    pre_vote: bool | None = None
    """None: the default of the installed release, which is off in 3.4 and on from 3.5."""
    reads: Literal["linearizable", "serializable"] = "linearizable"
    """How clients read.  A serializable read may be stale, so it breaks `linearizable-reads`."""
    peer_port: Port = 2380
    client_port: Port = 2379

    def problems(self) -> Sequence[str]:
        """Implements `SupportsValidation`."""
        problems = []
        if self.election_ms < 5 * self.heartbeat_ms:
            problems.append("election_ms is less than 5 * heartbeat_ms, which etcd refuses")
        if self.peer_port == self.client_port:
            problems.append("client_port is the same as peer_port")
        return problems


class Etcd:
    """etcd 3.4 or later, as installed on the hosts (Debian: etcd-server).

    Implements `System` and `Lifecycle`.
    """

    Settings = EtcdSettings

    def __init__(self, settings: EtcdSettings, ensemble: Ensemble) -> None:
        self._settings = settings
        self._nodes = ensemble.nodes

    def profile(self) -> Profile:
        election_s = self._settings.election_ms / 1000
        not_logged = "etcd does not log the data that it needs"
        return Profile(
            "etcd",
            (
                PromiseClaim(
                    "convergence", "within", 10 * election_s + 1, "2 election time-outs, 4 rounds of 2 more, and 1 s"
                ),
                PromiseClaim("stepping-down", "within", 2 * election_s + 1, "2 election time-outs + 1 s"),
                PromiseClaim("linearizable-reads"),
                PromiseClaim("evidence", "reported", why=not_logged),
                PromiseClaim("leader-history", "reported", why=not_logged),
            ),
            detect_s=2 * election_s,
            epoch_word="term",
            read_mode=self._settings.reads,
            settings={"heartbeat_ms": self._settings.heartbeat_ms, "election_ms": self._settings.election_ms},
            ports=(ServerPort(self._settings.peer_port), ServerPort(self._settings.client_port, peers=False)),
            boot_bound_s=BOOT_BOUND_S,
            detection_s=election_s,
            reports_from="etcd's log, which has to be in JSON lines at level info",
        )

    def identity(self, host: str) -> str:
        """The member's id: a hash of its URL and the cluster's token, as etcd computes it for the initial members."""
        seed = f"{self._peer_url(self._nodes[host])}{TOKEN}".encode()
        return f"{int.from_bytes(hashlib.sha1(seed).digest()[:8]):x}"

    def log_parser(self, host: str) -> EtcdLog:
        return EtcdLog()

    def clients(self) -> EtcdClients:
        return EtcdClients(self._settings.client_port, serializable=self._settings.reads == "serializable")

    def status(self, host: str, connect: Connect, deadline_s: float) -> list[StateReport]:
        """Implements `SupportsStatus`.  The term is left out, because it may belong to another leader."""
        status = EtcdRegisters(connect(self._settings.client_port), deadline_s).status()
        own, leader = int(status["header"]["member_id"]), int(status.get("leader", 0))
        if not leader:
            return [StateReport(HostTime(), "LOOKING")]
        return [StateReport(HostTime(), "LEADING" if leader == own else "FOLLOWING", f"{leader:x}")]

    def unsupported_faults(self, host: str) -> Mapping[str, str]:
        return {"clock": "a Go program reads the clock without the C library, so it cannot be skewed for etcd alone"}

    def events(self) -> Mapping[str, EventLines]:
        """Implements `SupportsTriggers`."""
        return EVENT_LINES

    def lifecycle(self) -> Etcd:
        return self

    def logs(self, host: str) -> tuple[str, ...]:
        return (LOG,)

    def data_dir(self, host: str) -> str:
        return "data"

    def files(self, host: str) -> dict[str, bytes]:
        return {}

    def step_down(self, host: str) -> list[str]:
        """etcd needs a successor, so we name the next server.  A leader that cannot reach it keeps the lead."""
        hosts = list(self._nodes)
        successor = self.identity(hosts[(hosts.index(host) + 1) % len(hosts)])
        return ["python3", "-c", _TRANSFER, self._client_address(self._nodes[host]), str(int(successor, 16))]

    def command(self, host: str) -> Command:
        node, settings = self._nodes[host], self._settings
        client_url = f"http://{self._client_address(node)}"
        options = {
            "name": host,
            "data-dir": f"{node.directory}/data",
            "listen-peer-urls": self._peer_url(node),
            "initial-advertise-peer-urls": self._peer_url(node),
            "listen-client-urls": client_url,
            "advertise-client-urls": client_url,
            "initial-cluster": ",".join(f"{name}={self._peer_url(other)}" for name, other in self._nodes.items()),
            "initial-cluster-token": TOKEN,
            "heartbeat-interval": settings.heartbeat_ms,
            "election-timeout": settings.election_ms,
            **({} if settings.pre_vote is None else {"pre-vote": str(settings.pre_vote).lower()}),
            "logger": "zap",
            "log-outputs": "stderr",
        }
        argv = ("etcd", *(f"--{name}={value}" for name, value in options.items()))
        return Command(argv, node.directory, f"{node.directory}/{LOG}")

    def _client_address(self, node: Node) -> str:
        return f"{node.client_address}:{self._settings.client_port}"

    def _peer_url(self, node: Node) -> str:
        return f"http://{node.peer_address}:{self._settings.peer_port}"
