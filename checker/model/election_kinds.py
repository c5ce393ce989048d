"""Describes how a run's leader is chosen: the wording for messages, and what the checker needs to know.

By default, the servers elect a leader among themselves. A plug-in can replace that (`RunPart.election_model`).

Every class that describes a run has its `ElectionKind` as the attribute `election`: `Profile`, `RunOp`, `Timeline` and
`Verdict`. Shared code takes its wording from there, instead of testing which kind it has:

>>> f"waiting for a first {AMONG_SERVERS.evidence}"
'waiting for a first leader'
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field


@dataclass(frozen=True, kw_only=True)
class ElectionKind:
    """A way of choosing a leader, with the words that messages use for it.

    Attributes:
        name: A short identifier, such as "servers".
        failover_guarantee: The guarantee that checks failovers. Its statistics have their number, as "failovers".
        host: The noun for any host of a run, which need not be a server.
        contender: The noun for a host that may become the leader.
        servers_noun: The noun for all servers together.
        server_title: What to call the leader of the servers. `{leader}` stands for the system's own word.
        evidence: The noun for what shows that there is a leader, as in "waiting for a first leader".
        changes: The plural noun for leader changes.
        usual_targets: The symbolic fault targets for the leader, and for a host that is not the leader.
        unsettled: A clause that says that the cluster has not recovered. It is followed by "after 5 s".
        phases: Maps the name of each phase of a run to a description of it.
        held: Maps the outcome of a wait to the text that follows "f1 pause is over", for a fault that stayed active
            until the end of that wait.
        leader_title: What to call the leader under test, in the same form as `server_title`.
        tests_servers: Whether the servers themselves are under test. If they only support the election, the rules
            about their number, their roles, their writes and their supporting services do not apply.
        mild_reasons: The codes of inconclusive verdicts that only say that the faults were too mild for a failover.
            A campaign counts such a run as passed, because another run may have had one. So do `shrink` and `bisect`,
            because they only ask whether that one schedule causes a violation.
        shrink_keeps_cause: If True, a shrunk case must show the same violation code, and faults are only removed, never
            changed. This is for elections in which different bugs violate the same guarantee.
    """

    name: str
    failover_guarantee: str
    host: str
    contender: str
    servers_noun: str
    server_title: str
    evidence: str
    changes: str
    usual_targets: tuple[str, str]
    unsettled: str
    phases: Mapping[str, str] = field(compare=False, repr=False)
    held: Mapping[str, str] = field(compare=False, repr=False)
    leader_title: str = "leader"
    tests_servers: bool = False
    mild_reasons: tuple[str, ...] = ()
    shrink_keeps_cause: bool = False


AMONG_SERVERS = ElectionKind(
    name="servers",
    failover_guarantee="convergence",
    host="server",
    contender="server",
    servers_noun="cluster",
    server_title="{leader}",
    evidence="leader",
    changes="elections",
    usual_targets=("leader", "follower"),
    unsettled="the servers still do not all follow one leader",
    phases={
        "calm": "warm-up: no faults yet",
        "storm": "fault phase: faults may overlap",
        "majority": "majority recovery: some servers stay faulty, and the rest must agree on a leader",
        "everyone": "full recovery: all faults are healed, and all servers must agree on a leader",
        "end": "the fault schedule has finished",
    },
    held={
        "converged": " (it stayed active until the cluster recovered)",
        "bound": " (it stayed active until the deadline passed)",
    },
    leader_title="{leader}",
    tests_servers=True,
)


@dataclass(frozen=True, kw_only=True)
class ElectionModel:
    """What the checker needs to know about one run's election. `RunOp.election_model` returns it.

    Attributes:
        kind: The kind of election, with its wording.
        contenders: The hosts that may become the leader at the start, in the order of their sids.
        outside_contenders: The contenders that are not servers, but clients of the voting servers. The plug-in that
            brings them works out what a fault on their links does.
        failover_deadline_ns: The deadline for a failover.
        has_deadline: False if that deadline is only a guess, so that no failover counts as checked.
        detection_ns: The shortest silence that can make a server or a contender give up on a peer.
        clock_readers: The hosts whose wall clocks can affect the election. Other hosts use only monotonic clocks.
        dns_backoff_ns: The longest that a contender may back off after DNS lookups have failed.
        needs_epochs: Whether `unique-leader` tells the servers' leaders apart by their epochs.
        members_fixed_by: What rules out membership changes, as it follows "a run with". None if nothing does.
    """

    kind: ElectionKind
    contenders: tuple[str, ...]
    outside_contenders: tuple[str, ...] = ()
    failover_deadline_ns: int
    has_deadline: bool = True
    detection_ns: int
    clock_readers: tuple[str, ...] = ()
    dns_backoff_ns: int = 0
    needs_epochs: bool = False
    members_fixed_by: str | None = None
