"""The system under test if all that we know is which pod has the leader's label, or holds a Lease.

It has no clients and parses no log. `plugins.kubernetes.runs.leader_watch` reports the members' states instead, and
`checker.facts.conditions.MarkedConditions` says when such a cluster has to fail over.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Annotated

import msgspec

from onethrone.checker import catalog
from onethrone.checker.model.election_kinds import AMONG_SERVERS
from onethrone.checker.model.replication import Replication
from onethrone.checker.text.vocabulary import Vocabulary
from onethrone.plugins.attach.system import LOG, ConfiguredServers, RunningServer
from onethrone.plugins.kubernetes.plan.schema import LABELED
from onethrone.systems import (
    Command,
    Ensemble,
    GuaranteeSpec,
    Profile,
    ServerReport,
    ServerSpec,
    SystemSettings,
    Timing,
)

DEFAULT_DETECT_S = 30.0
"""The default of Patroni's `ttl` and of Sentinel's `down-after-milliseconds`. Most other systems are faster."""
PROMOTION_S = 30.0
"""What the default failover deadline allows for promoting a member and moving the label, after two timeouts."""
BOOT_S = 120.0
SETTLE_MAX_S = 10.0


class LabeledSettings(SystemSettings, frozen=True):
    """The settings of a cluster whose leader is known by a label or a Lease."""

    detect_s: Annotated[float, msgspec.Meta(ge=0, le=3600)] = 0.0
    """How long the cluster takes to notice that its leader has failed. Default: the Lease's duration, or else half of
    the failover deadline that you set, or else 30 s."""


class CompletedSettings(LabeledSettings, frozen=True):
    """The user's settings, together with what the system needs to know from the rest of the plan."""

    label: str = ""
    lease: str = ""
    deadline_s: float = 0.0
    """The failover deadline that the user has set, or 0."""


class _UnknownLog:
    """The `LogParser` for a log that is only collected, because its format is unknown."""

    path = LOG

    def parse(self, line: str) -> Iterable[ServerReport]:
        """Ignores the line."""
        return ()


class Labeled:
    """Any cluster on Kubernetes that marks its leader with a pod label or a Lease."""

    Settings = LabeledSettings

    def __init__(self, settings: LabeledSettings, ensemble: Ensemble) -> None:
        self._settings = CompletedSettings(**msgspec.structs.asdict(settings))
        self._ensemble = ensemble

    def profile(self) -> Profile:
        """Describes a primary with replicas that only guarantees to fail over, and not to crash."""
        settings = self._settings
        detect_s = settings.detect_s or settings.deadline_s / 2 or DEFAULT_DETECT_S
        deadline_s = settings.deadline_s or 2 * detect_s + PROMOTION_S
        unenforced = [
            GuaranteeSpec(name, "reported", deadline_s, why="a label or a Lease does not show enough to check it")
            for name in catalog.cluster_guarantees_of(AMONG_SERVERS, plugins=())
            if catalog.declared_as(name) not in ("convergence", "no-crash", "stability")
        ]
        formula = f"a guess: twice the {detect_s:g} s to detect a failure, plus {PROMOTION_S:g} s"
        guess = f"a failover should take at most {deadline_s:g} s; to enforce a deadline, set --failover-deadline"
        return Profile(
            LABELED,
            [GuaranteeSpec("convergence", "within", deadline_s, formula), *unenforced],
            # The real failure detector may be much faster than `detect_s`, so even a brief fault explains a failover.
            Timing(detect_s=detect_s, detection_s=min(1.0, detect_s / 2), boot_deadline_s=BOOT_S),
            words=Vocabulary.of(),
            settings={"detect_s": detect_s},
            systems={host: host.rstrip("0123456789").rstrip("-") for host in self._ensemble.nodes},
            reports_from="`leader_label`" if settings.label else "`leader_lease`",
            assumptions=[] if settings.deadline_s else [guess],
            inferred={} if settings.deadline_s else {"deadline": "--failover-deadline"},
            replication=Replication(
                settle_s=min(detect_s, SETTLE_MAX_S),
                marker_type="label" if settings.label else "Lease",
                marker_name=settings.label or settings.lease,
            ),
        )

    def server(self, host: str) -> ServerSpec:
        """Returns a spec without a command, because the kubelet starts the server."""
        directory = self._ensemble.nodes[host].directory
        return ServerSpec(
            identity=host,
            command=Command(("true",), directory, f"{directory}/{LOG}"),
            parser=_UnknownLog,
            unsupported_faults={"isolate-clients": "Onethrone does not know which port the clients use"},
        )

    def read_configuration(self, servers: Mapping[str, RunningServer]) -> ConfiguredServers:
        """Numbers the servers. Nothing can be read from them. Implements `SupportsAttach`."""
        sids = {host: sid for sid, host in enumerate(servers, 1)}
        return ConfiguredServers(self._settings, sids, addresses={}, states=dict.fromkeys(servers, ()))
