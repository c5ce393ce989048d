"""Defines the two kinds of election, and the wording that messages use for each (docs/checking.md, "Leases").

Either the servers elect a leader among themselves, or candidates compete for a lease. With a lease, the voting servers
only provide the lock service, and a candidate shows that it is the leader by printing ACT lines.

1.  A system's profile determines the kind, and the `run` op records it. Every class that describes a run has it as the
    attribute `election`: `Profile`, `RunOp`, `Timeline` and `Verdict`.
2.  Code that is shared by both kinds takes its wording from here, instead of testing which kind it has.
3.  Logic that differs is kept separate: `harness.runs.elections` for running a test, and `checker.guarantees` and
    `plugins.leases.checker` for checking it.

>>> [f"waiting for a first {kind.evidence}" for kind in (AMONG_SERVERS, THROUGH_LEASE)]
['waiting for a first leader', 'waiting for a first ACT line']
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field


@dataclass(frozen=True, kw_only=True)
class ElectionKind:
    """A way of choosing a leader, with the words that messages use for it.

    Attributes:
        name: "servers" or "lease".
        host: The noun for any host of a run. With a lease, not all hosts are servers.
        contender: The noun for a host that may become the leader.
        server_title: What to call the leader of the servers. `{leader}` stands for the system's own word.
        evidence: The noun for what shows that there is a leader, as in "waiting for a first leader".
        changes: The plural noun for leader changes.
        usual_targets: The symbolic fault targets for the leader, and for a host that is not the leader.
        unsettled: A clause that says that the cluster has not recovered. It is followed by "after 5 s".
        phases: Maps the name of each phase of a run to a description of it.
        held: Maps the outcome of a wait to the text that follows "f1 pause is over", for a fault that stayed active
            until the end of that wait.
    """

    name: str
    host: str
    contender: str
    server_title: str
    evidence: str
    changes: str
    usual_targets: tuple[str, str]
    unsettled: str
    phases: Mapping[str, str] = field(compare=False, repr=False)
    held: Mapping[str, str] = field(compare=False, repr=False)


AMONG_SERVERS = ElectionKind(
    name="servers",
    host="server",
    contender="server",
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
)

THROUGH_LEASE = ElectionKind(
    name="lease",
    host="host",
    contender="candidate",
    server_title="lock service's {leader}",
    evidence="ACT line",
    changes="failovers",
    usual_targets=("working", "waiting"),
    unsettled="the lock service is still unavailable or no candidate is working as leader",
    phases={
        **AMONG_SERVERS.phases,
        "storm": "fault phase: faults hit the candidates and the lock service",
        "majority": "partial recovery: some hosts stay faulty, and one candidate must work as leader",
        "everyone": "full recovery: all faults are healed, and one candidate must work as leader",
    },
    held={"bound": " (it stayed active until the wait timed out)"},
)
