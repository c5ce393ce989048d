"""NATS JetStream as the system under test: any release on PyPI, or Debian's 2.9.10.

JetStream elects leaders with Raft. The servers of a cluster form one group (`_meta_`), and each stream is another. An
election takes 4 to 9 s, and no setting changes that, so a run creates many streams in order to see many elections.

A follower notices a missing leader within 9 s. Two candidates may split the vote, which costs the same time again.
With many groups, this sometimes happens twice in a row. So the failover deadline allows for three elections, after the
servers' connections have recovered (`NatsSettings.reconnect_s`).

This behavior is expected, and must not be reported as a violation:

*   **An isolated leader keeps claiming to be leader for 12 to 17 s.** Every 10 s, it checks whether it has reached a
    quorum in the last 10 s, so the step-down deadline is twice that. Another server leads a later term in the meantime,
    so no term has two leaders.
*   **A server that returns from a partition deposes a healthy leader**, because its term is higher. This costs one
    more election.
*   **Up to 2.12.5, the old vote is briefly carried into the new term.** `plugins.nats.vote_files`
    distinguishes such a vote from a real one.

As a cross-check on the logs, a tap on each server records what leaders send (`plugins.nats.tap`). Anything
that only the tap saw is counted and shown, but cannot fail the run, because it has no timestamp.
"""

from __future__ import annotations

import inspect
import shlex
from collections.abc import Iterator, Mapping, Sequence
from functools import cache, partial
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING

from onethrone.checker.text.vocabulary import RAFT
from onethrone.errors import UsageError
from onethrone.extension import Lazy
from onethrone.harness.systems import extra_options, queries
from onethrone.harness.systems.interface import (
    UNCACHED,
    ClientSpec,
    Command,
    Ensemble,
    EventLines,
    Features,
    GuaranteeSpec,
    Inspection,
    Profile,
    ServerPort,
    ServerSpec,
    StateFiles,
    Timing,
    run_length_s,
)
from onethrone.plugins.nats import on_host, release, tap, vote_files
from onethrone.plugins.nats import session as nats_session
from onethrone.plugins.nats.client import NatsClients
from onethrone.plugins.nats.log import LOG, META, NatsLog, node_id
from onethrone.plugins.nats.log_format import NatsFormat
from onethrone.plugins.nats.session import SYSTEM_USER, USER, NatsSession
from onethrone.plugins.nats.settings import DATA, NatsSettings, nats_conf
from onethrone.plugins.nats.status import RunningSettings
from onethrone.plugins.pypi import pypi
from onethrone.systems import Connect, HostTime, OldestRelease, ReportedError, Role, StateReport

if TYPE_CHECKING:
    from onethrone.plugins.attach.system import ConfiguredServers, RunningServer

ELECTION_S = 9.0
"""The maximum time that a follower waits for its leader before it starts an election."""
ELECTION_MIN_S = 4.0
"""The minimum time that a follower waits for its leader."""
BOOT_DEADLINE_S = 120.0
"""A server only reports on its streams once it has reached the meta group's leader. That may take as long as the
longest generated fault, which is a minute, plus three elections.
"""
QUORUM_S = 10.0
"""Seconds between a leader's checks of its quorum, and also the silence after which a follower counts as lost."""

EVENT_LINES: dict[str, EventLines] = {
    "looking": (("Switching to candidate",),),
    "vote granted": (("Sending a voteResponse ", " granted:true"),),
    "elected": (("Switching to leader",),),
}

SECOND_LEADER = "second leader in a term on the wire"
"""The error signature of a term in which several servers sent messages as leaders."""
_START = '{tap} & exec "$@"'
"""Starts the server with the tap as its child: signals reach both, so neither is left behind."""


class Nats:
    """NATS JetStream, with a leader for each stream; nats@VERSION fetches a release from PyPI."""

    Settings = NatsSettings
    # Loaders, because these modules import plug-ins that are optional.
    CLIENT_SETUP = Lazy("onethrone.plugins.nats.client_setup:prepare")
    COMPOSE_KNOWLEDGE = Lazy("onethrone.plugins.nats.compose:KNOWLEDGE")
    OLDEST_RELEASES = (OldestRelease("NATS", "2.9", "Onethrone cannot parse the Raft log messages of older releases."),)

    def __init__(self, settings: NatsSettings, ensemble: Ensemble) -> None:
        self._settings = settings
        self._has_remote_clients = ensemble.has_remote_clients
        self._nodes = ensemble.nodes
        self._members = settings.members if isinstance(settings, RunningSettings) else {}
        if 0 < len(ensemble.nodes) < settings.replicas:
            raise UsageError(
                f"streams with {settings.replicas} replicas need at least {settings.replicas} hosts, but the run has "
                f"{len(ensemble.nodes)}"
            )
        self._sha256 = "" if self._members or not ensemble.nodes else release.sha256(settings.version)
        self._vote_files = {host: vote_files.VoteFiles(self._identity(host)) for host in ensemble.nodes}

    def read_configuration(self, servers: Mapping[str, RunningServer]) -> ConfiguredServers:
        """Reads the settings and groups of servers that are already running (`SupportsAttach`)."""
        from onethrone.plugins.nats import attach  # it needs the plug-in `attach`, which is optional

        return attach.read_cluster(servers)

    def profile(self) -> Profile:
        """Returns the guarantees, timing, clients and ports of NATS with these settings."""
        settings = self._settings
        guarantees = [
            GuaranteeSpec(
                "convergence",
                "within",
                3 * ELECTION_S + settings.reconnect_s,
                f"3 elections of 9 s each + {settings.reconnect_s:g} s for connections to recover after a partition",
            ),
            GuaranteeSpec("stepping-down", "within", 2 * QUORUM_S + 1, "2 * 10 s + 1 s"),
            GuaranteeSpec("linearizable"),
            GuaranteeSpec("leader-history", "reported", why="NATS does not log how up to date each voter is"),
        ]
        if not release.at_least(settings.version, "2.10"):
            guarantees.append(
                GuaranteeSpec("evidence", "reported", why="before NATS 2.10, a vote response carries the previous term")
            )
        # Servers that are attached, or come from a Compose file, do not have our user.
        has_our_user = self._has_remote_clients and not self._members
        return Profile(
            "nats",
            guarantees,
            Timing(
                detect_s=ELECTION_S,
                detection_s=ELECTION_MIN_S,
                boot_deadline_s=BOOT_DEADLINE_S + settings.reconnect_s,
                lookups=UNCACHED,
                run_s=run_length_s(guarantees, ELECTION_S),
            ),
            words=RAFT,
            features=Features(many_leaders=True, one_group={"streams": 1}, survives_power_cut=settings.syncs_always),
            clients=ClientSpec(
                NatsClients(settings.client_port, settings.streams),
                read_mode="leader",
                committed_reads=True,
            ),
            settings={
                "streams": settings.streams,
                "version": settings.version,
                **({"sha256": self._sha256} if self._sha256 else {}),
                **extra_options.recorded(settings),
            },
            ports=(ServerPort(settings.peer_port), ServerPort(settings.client_port, peers=False)),
            url=f"nats://{USER}:{USER}@{{server}}" if has_our_user else "",
            title=f"NATS {settings.version}",
            reports_from="the NATS debug log, whose messages may differ in this release",
        )

    def server(self, host: str) -> ServerSpec:
        """Returns how to install, start and observe the NATS server on this host, along with its tap."""
        settings, directory, votes = self._settings, self._nodes[host].directory, self._vote_files[host]
        argv = (f"{directory}/nats-server", "-D", "-c", f"{directory}/nats.conf", *shlex.split(settings.flags))
        with_tap = _START.format(tap=shlex.join([*self._module(host, tap), tap.FOLDER]))
        sids = {self._identity(name): node.sid for name, node in self._nodes.items()}
        return ServerSpec(
            identity=self._identity(host),
            command=Command(argv, directory, f"{directory}/{LOG}", {"TZ": "UTC"}),
            parser=partial(NatsLog, sids, self._members[host].states if host in self._members else None),
            files={
                "nats-server": partial(release.program, settings.version),
                "nats.conf": partial(nats_conf, settings, self._nodes, host, self._has_remote_clients),
                **host_modules(),
            },
            wrappers=[("sh", "-c", with_tap, "sh")],
            logs=("nats.conf", LOG),
            data_dir=DATA,
            hostname=self._nodes[host].name,
            events=EVENT_LINES,
            prepare=(*self._module(host, on_host), "streams", str(settings.streams), str(settings.replicas)),
            step_down=(*self._module(host, on_host), "step-down"),
            status=partial(self._status, host),
            state_files=StateFiles(
                [f"{DATA}/{vote_files.FOLDER}/*/{vote_files.NAME}"], votes.after_exit, votes.changed
            ),
            inspection=Inspection(tap.FOLDER, self._second_leaders),
        )

    @staticmethod
    def log_format() -> NatsFormat:
        """Returns the format for reading NATS logs from outside a run (`SupportsImport`)."""
        return NatsFormat()

    def releases(self) -> tuple[str, ...]:
        """Returns the versions that can be tested: Debian's, and those on PyPI (`Versioned`)."""
        return (release.DEBIAN_VERSION, *pypi.list_releases(release.PROJECT))

    def _identity(self, host: str) -> str:
        """Returns the Raft ID of the server on this host, which is a hash of the server's name."""
        if host in self._members:
            return self._members[host].identity
        return node_id(host)

    def _status(self, host: str, connect: Connect, deadline_s: float) -> Iterator[StateReport]:
        """Asks a server for its role in each group. Releases that do not name streams' groups only report on `META`."""
        if member := self._members.get(host):
            yield from member.status(lambda request: queries.request(connect(member.port), request, deadline_s))
            return
        session = NatsSession(connect(self._settings.client_port), SYSTEM_USER, deadline_s)
        status = on_host.jetstream_status(session, deadline_s)
        accounts = status.get("account_details", ())
        streams = [stream for account in accounts for stream in account.get("stream_detail", ())]
        clusters = {stream.get("stream_raft_group"): stream.get("cluster") for stream in streams}
        for group, cluster in (clusters | {META: status.get("meta_cluster")}).items():
            if group and cluster is not None:
                leader = cluster.get("leader")
                role: Role = "LOOKING"
                if leader:
                    role = "LEADING" if leader == host else "FOLLOWING"
                yield StateReport(HostTime(), role, self._identity(leader) if leader else None, group=group)

    def _second_leaders(self, folders: Mapping[str, Path]) -> Iterator[tuple[str, ReportedError]]:
        """Yields (host, error) for each term in which the taps saw several leaders. The host is the first of them.

        `folders` has each host's tap records.
        """
        host_of = {self._identity(host): host for host in self._nodes}
        for group, term, leaders in tap.second_leaders(folders.values()):
            names = [host_of.get(leader, leader) for leader in leaders]
            line = f"{' and '.join(names)} sent messages as leaders of {group} in term {term}"
            if names[0] in folders:
                yield names[0], ReportedError(None, SECOND_LEADER, line)

    def _module(self, host: str, module: ModuleType) -> Sequence[str]:
        """Returns the command that runs one of our modules on a host, given the address of the server there."""
        node = self._nodes[host]
        client = f"{node.client_address}:{self._settings.client_port}"
        return ("env", f"PYTHONPATH={node.directory}", "python3", "-B", "-m", module.__name__, client)


@cache
def host_modules() -> dict[str, bytes]:
    """Returns the source files, by path, that hosts need in order to run `on_host` and `tap`."""
    modules = (on_host, tap, nats_session)
    return {f"{module.__name__.replace('.', '/')}.py": inspect.getsource(module).encode() for module in modules}
