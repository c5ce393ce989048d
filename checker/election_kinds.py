"""The two kinds of election, and the words for each.

The model (docs/checking.md, "Leases").  Either the servers elect a leader among themselves, or candidates compete for a
lease.  With a lease, the servers that vote are only its store, and a candidate leads by acting.

The rules:

1.  A system's profile decides the kind, and the `run` op records it.  Whatever describes a run has it as `election`:
    `Profile`, `RunOp`, `Timeline` and `Verdict`.
2.  Code that both kinds share takes its words from here, and does not test which kind it has.
3.  Rules that differ stay apart.  `harness.runs.elections` has those for running a test, `checker.guarantees` and
    `checker.leases` those for judging it.

>>> [f"waiting for a first {kind.evidence}" for kind in (AMONG_SERVERS, THROUGH_LEASE)]
['waiting for a first leader', 'waiting for a first ACT line']
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field


@dataclass(frozen=True, kw_only=True)
class ElectionKind:
    """How a leader is chosen.

    Attributes:
        name: "servers" or "lease".
        host: What to call any host of a run: with a lease, not all are servers.
        contender: What to call a host that may lead.
        evidence: What shows that somebody leads, as in "waiting for a first leader".
        changes: What its changes of leader are called.
        usual_targets: The symbolic targets for the host that leads, and for one that does not.
        unsettled: The clause before "after 5 s", when the hosts have not come to rest.
        phases: By the name of each phase of a run, what it is for.
        held: By how a wait ended, what follows "f1 pause is over" for a fault that was held until then.
    """

    name: str
    host: str
    contender: str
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
