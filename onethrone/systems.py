"""Everything that you need to write a plug-in for the system that you want to test.

A plug-in is a class with two methods (`System`).  `profile()` says what the system promises (`Profile`).
`server(host)` says how one server runs, and how to parse its log (`ServerSpec`).  docs/plug-ins.md is the guide.

Example:
    Save this as `thing.py`, and run `onethrone run --system thing:Thing --hosts lab:3`.

    ```python
    import re
    from collections.abc import Iterator

    from onethrone import systems


    class ThingSettings(systems.SystemSettings, frozen=True):
        port: systems.Port = 7000


    class Thing:
        Settings = ThingSettings

        def __init__(self, settings: ThingSettings, ensemble: systems.Ensemble) -> None:
            self.port, self.nodes = settings.port, ensemble.nodes

        def profile(self) -> systems.Profile:
            claims = [
                systems.PromiseClaim("convergence", "within", bound_s=10),
                systems.PromiseClaim("stepping-down", "within", bound_s=5),
                systems.PromiseClaim("evidence", "reported", why="a leader does not name its voters"),
                systems.PromiseClaim("epochs", "reported", why="a server does not report its disk"),
            ]
            return systems.Profile("thing", claims, systems.Timing(detect_s=2), ports=[systems.ServerPort(self.port)])

        def server(self, host: str) -> systems.ServerSpec:
            directory = self.nodes[host].directory
            peers = [f"{node.host} {node.peer_address}:{self.port}" for node in self.nodes.values()]
            return systems.ServerSpec(
                identity=host,
                command=systems.Command(("thingd", host, "peers.conf"), directory, f"{directory}/server.log"),
                parser=lambda: ThingLog(host),
                files={"peers.conf": "\\n".join(peers).encode()},
                logs=["server.log"],
            )


    class ThingLog:
        path = "server.log"

        def __init__(self, host: str) -> None:
            self.host = host

        def parse(self, line: str) -> Iterator[systems.ServerReport]:
            now = systems.HostTime()
            if "starting" in line:
                yield systems.ProcessStarted(now)
            elif "no leader" in line:
                yield systems.StateReport(now, "LOOKING")
            elif match := re.search("(n[0-9]+) leads term ([0-9]+)", line):
                leader, term = match[1], int(match[2])
                leads = leader == self.host
                yield systems.StateReport(now, "LEADING" if leads else "FOLLOWING", leader, term, established=leads)
    ```
"""

from onethrone.checker.vocabulary import RAFT, Vocabulary
from onethrone.harness.systems.attached import ConfiguredServers, RunningServer, SupportsAttach
from onethrone.harness.systems.interface import (
    ClientSpec,
    Command,
    Ensemble,
    EventLines,
    Features,
    Heartbeat,
    Inspection,
    Node,
    Port,
    Profile,
    Program,
    PromiseClaim,
    ServerPort,
    ServerSpec,
    StateFiles,
    System,
    SystemSettings,
    Timing,
    Versioned,
    run_length_s,
)
from onethrone.harness.systems.log_formats import (
    LogFormat,
    MessageReader,
    Record,
    ServerNames,
    SupportsImport,
    Symptom,
    Timestamp,
)
from onethrone.harness.systems.log_parsing import ErrorLimiter, unix_ns, without_numbers
from onethrone.harness.systems.programs import releases_of
from onethrone.harness.systems.pypi import PyPIArchive, fetch_release, list_releases
from onethrone.harness.systems.reports import (
    CandidateReport,
    GrantedEpoch,
    GroupCreated,
    HostTime,
    LogParser,
    ProcessStarted,
    ProcessStopped,
    ReportedError,
    Role,
    ServerReport,
    StateReport,
    StoredState,
    UnreadableLine,
)
from onethrone.harness.workloads.interface import (
    ClientError,
    ClientNotStarted,
    Clients,
    Connect,
    OperationFailed,
    OutcomeUnknown,
    RegisterClient,
    SocketLike,
)

__all__ = [
    "RAFT",
    "CandidateReport",
    "ClientError",
    "ClientNotStarted",
    "ClientSpec",
    "Clients",
    "Command",
    "ConfiguredServers",
    "Connect",
    "Ensemble",
    "ErrorLimiter",
    "EventLines",
    "Features",
    "GrantedEpoch",
    "GroupCreated",
    "Heartbeat",
    "HostTime",
    "Inspection",
    "LogFormat",
    "LogParser",
    "MessageReader",
    "Node",
    "OperationFailed",
    "OutcomeUnknown",
    "Port",
    "ProcessStarted",
    "ProcessStopped",
    "Profile",
    "Program",
    "PromiseClaim",
    "PyPIArchive",
    "Record",
    "RegisterClient",
    "ReportedError",
    "Role",
    "RunningServer",
    "ServerNames",
    "ServerPort",
    "ServerReport",
    "ServerSpec",
    "SocketLike",
    "StateFiles",
    "StateReport",
    "StoredState",
    "SupportsAttach",
    "SupportsImport",
    "Symptom",
    "System",
    "SystemSettings",
    "Timestamp",
    "Timing",
    "UnreadableLine",
    "Versioned",
    "Vocabulary",
    "fetch_release",
    "list_releases",
    "releases_of",
    "run_length_s",
    "unix_ns",
    "without_numbers",
]
