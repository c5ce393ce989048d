"""RabbitMQ's quorum queues as the system under test, written for RabbitMQ 3.10.8 from Debian 12.

Each quorum queue elects a leader with Raft. The servers find each other by IP address, so the hosts need no DNS names.
Once all servers are up, the plug-in creates the queues, each with a replica on every server.

RabbitMQ guarantees that each term has at most one leader, and that a server never takes back a vote. It detects a
killed leader immediately, and an isolated or paused leader after a few seconds.

This behavior is expected, and must not be reported as a violation:

*   **A leader without a majority keeps leading** until it sees a later term. RabbitMQ 3.10 does not step down sooner.
*   **A restarted server waits for its peers** if it was not the last to stop. Until they are back, it logs nothing
    about its queues, and takes no part in them.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Annotated

from msgspec import Meta

from onethrone.systems import (
    Command,
    Ensemble,
    EventLines,
    Features,
    GuaranteeSpec,
    Profile,
    ServerPort,
    ServerSpec,
    SystemSettings,
    Timing,
    Vocabulary,
)
from onethrone_rabbitmq.log import LOG, RabbitLog

PROGRAMS = "/usr/lib/rabbitmq/bin"
"""Debian's wrappers in /usr/sbin are no use here: they switch users, and run the server as a child process."""
CONFIG, DATA = "rabbitmq.conf", "data"
EPMD_PORT = 4369
PEER_PORT = 25672
CLIENT_PORT = 5672
BOOT_S = 25.0
"""The typical boot time in seconds. Half of it is CPU time, so servers that share a machine slow each other down."""

EVENT_LINES: dict[str, EventLines] = {
    "looking": ((": election called for in term ",),),
    "vote granted": ((": granting vote for ",),),
    "elected": ((" -> leader in term: ",),),
}

_START = """\
until epmd -names >/dev/null 2>&1; do
    (trap '' TERM; exec setpriv --pdeathsig KILL epmd) &
    sleep 0.1
done
exec "$0"
"""
"""The start script. Erlang would normally start epmd, its name server, as a daemon that outlives the server. Here epmd
is the server's child and exits with it. It must not exit earlier, or the server would start another epmd."""

_CREATE_QUEUES = """\
until grep -q 'Server startup complete' {log}; do sleep 0.2; done
exec {programs}/rabbitmqctl --longnames --node {node} --timeout 600 eval '
    Wait = fun Again() ->
        Booted = [Node || Node <- rabbit_nodes:all_running(), rabbit:is_booted(Node) =:= true],
        case length(Booted) of {servers} -> ok; _ -> timer:sleep(100), Again() end
    end,
    Wait(),
    Arguments = [{{<<"x-queue-type">>, longstr, <<"quorum">>}}, {{<<"x-quorum-initial-group-size">>, long, {servers}}}],
    [{{new, _}} = rabbit_amqqueue:declare(rabbit_misc:r(<<"/">>, queue, <<"q", (integer_to_binary(Number))/binary>>),
        true, false, Arguments, none, <<"onethrone">>) || Number <- lists:seq(1, {queues})],
    ok.'
"""
"""Creates the queues once all servers have booted. A queue could permanently omit a server that is still joining."""


class RabbitSettings(SystemSettings, frozen=True):
    """The settings of every server."""

    queues: Annotated[int, Meta(gt=0, le=500)] = 8
    net_ticktime_s: Annotated[int, Meta(gt=0, le=600)] = 5
    """Seconds after which a silent connection between servers counts as lost. RabbitMQ's default is 60."""


class RabbitMQ:
    """RabbitMQ's quorum queues, as installed on the hosts (Debian: rabbitmq-server)."""

    Settings = RabbitSettings

    def __init__(self, settings: RabbitSettings, ensemble: Ensemble) -> None:
        self._settings = settings
        self._nodes = ensemble.nodes

    def profile(self) -> Profile:
        """Returns the guarantees, timing and ports of RabbitMQ with these settings."""
        tick_s = self._settings.net_ticktime_s
        return Profile(
            "rabbitmq-queues",
            (
                GuaranteeSpec("convergence", "within", 2 * tick_s + 10, "2 * net_ticktime + 10 s"),
                GuaranteeSpec(
                    "stepping-down", "reported", tick_s, why="a leader keeps leading until it sees a later term"
                ),
                GuaranteeSpec(
                    "evidence", "reported", why="a leader logs how many votes it got, but not from which servers"
                ),
                GuaranteeSpec("leader-history", "reported", why="the log does not show how up to date each voter is"),
            ),
            # A server logs nothing about its queues until it reaches a peer, and it only retries every 30 s.
            Timing(detect_s=tick_s, typical_boot_s=BOOT_S, boot_deadline_s=6 * BOOT_S),
            reports_from="RabbitMQ's debug log, whose wording may differ in this release",
            words=Vocabulary.of(epoch="term", group="queue"),
            features=Features(many_leaders=True, groups_prepared=True, one_group={"queues": 1}),
            settings={"queues": self._settings.queues, "net_ticktime_s": tick_s},
            ports=(ServerPort(EPMD_PORT), ServerPort(PEER_PORT), ServerPort(CLIENT_PORT, peers=False)),
            title="RabbitMQ",
        )

    def server(self, host: str) -> ServerSpec:
        """Returns how to configure, start and observe the server on this host."""
        return ServerSpec(
            identity=self._identity(host),
            command=self._command(host),
            parser=partial(RabbitLog, self._identity(host), [self._identity(name) for name in self._nodes]),
            files={CONFIG: self._config()},
            logs=(CONFIG, LOG),
            data_dir=DATA,
            events=EVENT_LINES,
            prepare=self._create_queues(host),
        )

    def _identity(self, host: str) -> str:
        """Returns the Erlang node name of the server on this host, as it appears in the logs."""
        return f"rabbit@{self._nodes[host].address}"

    def _config(self) -> bytes:
        """Returns the content of rabbitmq.conf, which is the same for all servers."""
        nodes = [
            f"cluster_formation.classic_config.nodes.{node.sid} = {self._identity(name)}\n"
            for name, node in self._nodes.items()
        ]
        conf = f"""\
listeners.tcp.local = 127.0.0.1:{CLIENT_PORT}
net_ticktime = {self._settings.net_ticktime_s}
log.console = true
log.console.level = debug
log.file = false
cluster_formation.peer_discovery_backend = classic_config
cluster_formation.discovery_retry_interval = 100
{"".join(nodes)}"""
        return conf.encode()

    def _command(self, host: str) -> Command:
        """Returns the command that starts the server on this host."""
        directory = self._nodes[host].directory
        argv = ("sh", "-c", _START, f"{PROGRAMS}/rabbitmq-server")
        unicode = "-eval io:setopts(user,[{encoding,unicode}])"  # the default is Latin-1, but Onethrone reads UTF-8
        return Command(argv, directory, f"{directory}/{LOG}", self._environment(host) | {"ERL_AFLAGS": unicode})

    def _create_queues(self, host: str) -> Sequence[str]:
        """Returns the command that waits for all servers to boot, and then creates the queues."""
        script = _CREATE_QUEUES.format(
            log=f"{self._nodes[host].directory}/{LOG}",
            programs=PROGRAMS,
            node=self._identity(host),
            servers=len(self._nodes),
            queues=self._settings.queues,
        )
        environment = (f"{name}={value}" for name, value in self._environment(host).items())
        return ("env", *environment, "timeout", "600", "sh", "-c", script)

    def _environment(self, host: str) -> dict[str, str]:
        """Returns the environment variables for the server, and for the commands that query it."""
        directory = self._nodes[host].directory
        return {
            "HOME": directory,
            "RABBITMQ_ERLANG_COOKIE": "onethrone",
            "RABBITMQ_NODENAME": self._identity(host),
            "RABBITMQ_USE_LONGNAME": "true",
            "RABBITMQ_CONF_ENV_FILE": f"{directory}/none",
            "RABBITMQ_CONFIG_FILE": f"{directory}/{CONFIG}",
            "RABBITMQ_ENABLED_PLUGINS_FILE": f"{directory}/none",
            "RABBITMQ_MNESIA_BASE": f"{directory}/{DATA}",
            "RABBITMQ_LOG_BASE": directory,
            "RABBITMQ_LOGS": "-",
            "RUNNING_UNDER_SYSTEMD": "true",  # otherwise the server would run as a shell's child
        }
