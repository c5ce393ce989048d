"""The rows of tests/findings/README.md, and how to recognize each symptom in a run.

A row NAME is a plan, NAME.toml, a schedule, NAME.json, a `Finding` here, and a line of the page.
A recognizer reads the verdict's fields, or the servers' own lines.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from onethrone.checker.verdict import Verdict
from onethrone.plugins.zookeeper.txn_log import OUT_OF_ORDER

HERE = Path(__file__).parent


@dataclass(frozen=True)
class Run:
    folder: Path
    verdict: Verdict

    def logged(self, pattern: str, host: str = "n*") -> int:
        """How often the servers' logs have this regular expression."""
        logs = self.folder.glob(f"{host}/*.log")
        return sum(len(re.findall(pattern, log.read_text(encoding="utf-8", errors="replace"))) for log in logs)

    @property
    def outage_s(self) -> float:
        """The longest time without a leader."""
        return self.verdict.longest.leaderless_s or 0


@dataclass(frozen=True)
class Finding:
    shows: Callable[[Run], bool]
    """Whether a run has the symptom."""
    without: str = ""
    """The fault type that the control leaves out; empty if there is no control.  `new-address` leaves its kill."""
    cure: str = ""
    """The options of `onethrone run` that cure it, such as `--set version=2.12.4`; empty if we cannot run a cure."""


def p4394(run: Run) -> bool:
    """Synchronization failed, and the log on some server's disk is out of order."""
    signatures = {error.signature for error in run.verdict.reported_errors}
    return {"NullPointerException in Learner.syncWithLeader", OUT_OF_ORDER} <= signatures


def backoff(run: Run) -> bool:
    """No leader came within the deadline, and connections were silent when the partition was over."""
    return "convergence" in run.verdict.violated and any("had backed off" in note for note in run.verdict.notes)


def unreachable_leader(run: Run) -> bool:
    """Servers elected a leader that they could not connect to, and nobody led for most of the partition."""
    return run.logged("Failed connect to") > 0 and run.outage_s > 25


def unsynced_epoch(run: Run) -> bool:
    """A server's disk lacked an epoch that it had accepted."""
    return "stored" in run.verdict.violated


def stale_zxid(run: Run) -> bool:
    """Acknowledged values were lost."""
    return "durability" in run.verdict.violated


def empty_log(run: Run) -> bool:
    """A server could not start, and one of its transaction logs is empty."""
    hosts = {log.parents[1].name for log in run.folder.glob("n*/data/log.*") if log.stat().st_size == 0}
    return any(run.logged(r"Unable to load database on disk\s+java.io.EOFException", host) for host in hosts)


def gap_after_full_disk(run: Run) -> bool:
    """A server could not start, because entries are missing from its database file."""
    return "no-crash" in run.verdict.violated and run.logged("skips past expected index|but last log index is") > 0


def log_gap(run: Run) -> bool:
    """n5 synchronized n1 from its transaction log, and acknowledged writes were missing."""
    line = "Use txnlog and committedLog for peer sid: 1"
    return "durability" in run.verdict.violated and run.logged(line, "n5") > 0


def reused_timeline(run: Run) -> bool:
    """Two servers created timeline 2. Then one replica asked for a missing WAL segment, and one could not start."""
    errors = ("has already been removed", "according to history file")
    return run.logged(r"selected new timeline ID: 2\b") > 1 and all(map(run.logged, errors))


def two_leaders(run: Run) -> bool:
    """One term had two leaders."""
    return "unique-leader" in run.verdict.violated


def nats_votes(run: Run) -> bool:
    """Some server's disk held a vote, and then none in the same term."""
    return "votes" in run.verdict.violated


def nats_two_leaders(run: Run) -> bool:
    """Some server died without the vote that it had given, and one term had two leaders."""
    return {"stored", "unique-leader"} <= set(run.verdict.violated)


def forgets_term(run: Run) -> bool:
    """A server went back to an old term after a restart, and acknowledged values were lost."""
    return {"epochs", "durability"} <= set(run.verdict.violated)


def counts_itself(run: Run) -> bool:
    """Two of three members were healthy, and elected no leader."""
    return "convergence" in run.verdict.violated


def two_removals(run: Run) -> bool:
    """Both sides of the partition acknowledged values, and those of one side were lost."""
    return "durability" in run.verdict.violated


def stuck_handover(run: Run) -> bool:
    """No write succeeded within the deadline, and a leader could not take office because of an earlier handover."""
    line = "failed to (wait for barrier|establish leadership).*leadership transfer in progress"
    return "availability" in run.verdict.violated and run.logged(line) > 0


def unknown_leader(run: Run) -> bool:
    """A follower served no read for long after all faults, and said that there was no leader."""
    (catch_up,) = (result for result in run.verdict.results if result.name == "catch-up")
    return catch_up.stats.get("longest_s", 0) > 10 and run.logged("No cluster leader", "n1") > 0


def forgotten_joiner(run: Run) -> bool:
    """An ovsdb leader told a server that it had joined, and then lost that uncommitted entry."""
    lines = r"(?s)adding (\w+) [^\n]* succeeded \(already in cluster\).*truncating[^\n]*\n[^\n]*server \1 removed"
    return run.verdict.valid is not True and run.logged(lines) > 0


def duplicate_routes(run: Run) -> bool:
    """No leader came within the deadline, while the servers kept closing each other's routes."""
    return "convergence" in run.verdict.violated and run.logged("closed: Duplicate Route") > 40


def overlap(run: Run) -> bool:
    """Two candidates worked as leader at once, for longer than any fault explains."""
    return "mutual-exclusion" in run.verdict.violated


def failover_timeout(run: Run) -> bool:
    """Nobody worked as leader in time, although a candidate could reach the lock service."""
    return "failover" in run.verdict.violated


def same_token(run: Run) -> bool:
    """Two tenures had the same fencing token."""
    return any(violation.code == "token-reused" for violation in run.verdict.violations)


def revoked_lease(run: Run) -> bool:
    """A candidate's lease expired earlier than the time that etcd had granted."""
    return any("my lease is gone" in error.signature for error in run.verdict.reported_errors)


def elected_without_key(run: Run) -> bool:
    """`Campaign` returned nil to a candidate whose key etcd had already deleted."""
    return run.logged("elected without a key") > 0


def late_heartbeats(run: Run) -> bool:
    """etcd's leader blamed its disk for late heartbeats, and another one was elected."""
    return bool(run.logged("leader is overloaded likely from slow disk")) and run.logged("became leader at term") > 1


def lone_voter(run: Run) -> bool:
    """The only etcd gave up its lead, and campaigned in vain."""
    return bool(run.logged("stepped down to follower since quorum is not active")) and run.outage_s > 5


def cannot_bind(run: Run) -> bool:
    """ZooKeeper's winner could not open its port, and nobody led although the names were back."""
    return bool(run.logged("Couldn't bind to .*<unresolved>")) and "convergence" in run.verdict.violated


def lease_lost(run: Run) -> bool:
    """A request for the Lease timed out, and client-go gave up the lead."""
    lines = (r"leaderelection\.go.*(Client.Timeout|deadline) exceeded", "(?i)leaderelection lost")
    return all(map(run.logged, lines))


def demoted(run: Run) -> bool:
    """Patroni's requests timed out, and it made its primary read-only."""
    return all(map(run.logged, ("ReadTimeoutError", "Demoting self")))


def stuck_primary(run: Run) -> bool:
    """No write succeeded for two election timeouts, and MongoDB kept its first primary."""
    return (run.verdict.longest.without_write_s or 0) > 20 and run.logged("Election succeeded") == 1


def leader_without_writes(run: Run) -> bool:
    """For 20 s no write was acknowledged, and nobody else was elected."""
    return (run.verdict.longest.without_write_s or 0) > 20 and run.logged("election won") == 1


def leaders_keep_falling(run: Run) -> bool:
    """Three times, a leader lost contact with its quorum."""
    return run.logged("failed to contact quorum of nodes, stepping down") >= 3


def votes_to_old_addresses(run: Run) -> bool:
    """No leader came within the deadline, and requests for votes went to addresses that nobody has."""
    return "convergence" in run.verdict.violated and run.logged("failed to make requestVote RPC.*no route to host") > 0


def never_objectively_down(run: Run) -> bool:
    """Both other Sentinels found the primary down, and still nobody was promoted for 20 s."""
    return all(run.logged(r"\+sdown master", host) for host in ("n2", "n3")) and run.outage_s > 20


def tilt(run: Run) -> bool:
    """Failed lookups put the Sentinels into TILT mode, and nobody was promoted for 30 s."""
    return run.logged("Failed to resolve hostname") > 0 and run.logged(r"\+tilt") > 0 and run.outage_s > 30


def no_good_replica(run: Run) -> bool:
    """Failovers found no replica, and no Sentinel ever switched to another primary."""
    return run.logged("-failover-abort-no-good-slave") > 1 and not run.logged(r"\+switch-master")


def no_replica_after_tilt(run: Run) -> bool:
    """The Sentinels left TILT mode, and then found no replica to promote until the deadline had passed."""
    return "convergence" in run.verdict.violated and run.logged(r"(?s)-tilt .*-no-good-slave", "services/*") > 0


def stalled_streams(run: Run) -> bool:
    """Streams reported that they have no quorum, and one had no leader for 10 s."""
    return run.logged("has NO quorum, stalled") > 0 and run.outage_s > 10


FINDINGS: dict[str, Finding] = {
    "p4394": Finding(p4394),
    "backoff": Finding(backoff),
    "zookeeper-single-link": Finding(unreachable_leader, without="partition"),
    "stale-zxid": Finding(stale_zxid),
    "unsynced-epoch": Finding(unsynced_epoch, without="power-cut"),
    "zookeeper-empty-log": Finding(empty_log, without="power-cut"),
    "zookeeper-log-gap": Finding(log_gap, without="partition", cure="--set flags=-Dzookeeper.snapshotSizeFactor=-1"),
    "patroni-reused-timeline": Finding(reused_timeline, cure="--set check_timeline=true"),
    "etcd-swapped-addresses": Finding(two_leaders, without="new-address"),
    "forgets-term": Finding(forgets_term),
    "stale-voter": Finding(forgets_term),
    "counts-itself": Finding(counts_itself, without="replace-member", cure="--set version=0.3.8"),
    "two-removals": Finding(two_removals, without="remove-member"),
    "nomad-handover": Finding(stuck_handover, without="step-down"),
    "nomad-unknown-leader": Finding(unknown_leader, without="kill"),
    "ovsdb-forgotten-joiner": Finding(forgotten_joiner, without="partition"),
    "sentinel-after-tilt": Finding(no_replica_after_tilt, without="pause", cure="--set down_after_ms=4000"),
    "ovsdb-full-disk": Finding(gap_after_full_disk, without="disk-full"),
    "nats-votes": Finding(nats_votes),
    "nats-two-leaders": Finding(nats_two_leaders),
    "nats-duplicate-routes": Finding(duplicate_routes, without="delay"),
    "kubernetes-partition": Finding(overlap),
    "kubernetes-refused": Finding(overlap),
    "kazoo-busy": Finding(overlap),
    "etcdctl-waiter": Finding(same_token),
    "kubernetes-asyncio": Finding(overlap),
    "tooz-expired": Finding(overlap),
    "etcd3-waiter": Finding(overlap),
    "semaphore-partition": Finding(overlap),
    "client-go-release": Finding(overlap),
    "client-go-late-reply": Finding(overlap, without="break-requests", cure="--set mode=corrected"),
    "client-go-pause": Finding(overlap),
    "etcd-campaign": Finding(elected_without_key),
    "aiozk-watch": Finding(failover_timeout),
    "etcd-hung-sync": Finding(revoked_lease, without="disk-slow"),
    "etcd-slow-disk": Finding(late_heartbeats, without="disk-slow", cure="--set election_ms=5000"),
    "etcd-lone-voter": Finding(lone_voter, without="add-member", cure="--schedule etcd-lone-learner.json"),
    "zookeeper-own-name": Finding(cannot_bind, without="dns", cure="--set config=quorumListenOnAllIPs=true"),
    "scheduler-slow-disk": Finding(lease_lost, without="disk-slow", cure="--set lease_s=60"),
    "patroni-hung-sync": Finding(demoted, without="disk-slow", cure="--set failsafe_mode=true"),
    "mongodb-slow-disk": Finding(stuck_primary, without="disk-slow", cure="--set version=8.0.23"),
    "consul-hung-disk": Finding(leader_without_writes, without="disk-slow"),
    "nomad-latency": Finding(leaders_keep_falling, without="delay", cure="--set raft_multiplier=5"),
    "nomad-new-addresses": Finding(votes_to_old_addresses, without="new-address"),
    "sentinel-no-name": Finding(never_objectively_down, without="dns", cure="--set version=7.0.4"),
    "sentinel-tilt": Finding(tilt, without="dns", cure="--set name={address}"),
    "sentinel-reset": Finding(no_good_replica, without="new-address", cure="--set at_restart=true"),
    "nats-slow-disk": Finding(stalled_streams, without="disk-slow"),
}
