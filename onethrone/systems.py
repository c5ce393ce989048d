"""Everything that you need to write a plug-in for the system that you want to test.

A plug-in is a class that implements `System`.  It describes how to start a server (`Lifecycle`), how to parse its log
(`LogParser`), what it promises (`Profile`) and, optionally, how clients write to it (`Clients`).  To add a capability,
implement one of the `Supports...` protocols.  docs/python-plug-ins.md is the guide.

Example:
    Save this as `thing.py`, and run `onethrone run --system thing:Thing --hosts lab:3`.

    ```python
    import re
    from collections.abc import Iterator

    import msgspec

    from onethrone import systems


    class ThingSettings(msgspec.Struct):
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

        def identity(self, host: str) -> str:
            return host

        def log_parser(self, host: str) -> systems.LogParser:
            return ThingLog(host)

        def clients(self) -> None:
            return None

        def unsupported_faults(self, host: str) -> dict[str, str]:
            return {}

        def lifecycle(self) -> systems.Lifecycle:
            return self

        def files(self, host: str) -> dict[str, bytes]:
            peers = [f"{node.host} {node.peer_address}:{self.port}" for node in self.nodes.values()]
            return {"peers.conf": "\\n".join(peers).encode()}

        def command(self, host: str) -> systems.Command:
            directory = self.nodes[host].directory
            return systems.Command(("thingd", host, "peers.conf"), directory, f"{directory}/server.log")

        def logs(self, host: str) -> tuple[str, ...]:
            return ("server.log",)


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
from onethrone.harness.systems.attached import ConfiguredServers, RunningServer, SupportsAttach, SupportsPolling
from onethrone.harness.systems.interface import (
    Command,
    Ensemble,
    EventLines,
    Features,
    Lifecycle,
    Node,
    Port,
    Profile,
    Program,
    PromiseClaim,
    ServerPort,
    SupportsDataDir,
    SupportsInit,
    SupportsInspection,
    SupportsLiveStoredState,
    SupportsPerHostTriggers,
    SupportsPrepare,
    SupportsPrograms,
    SupportsStatus,
    SupportsStepDown,
    SupportsStoredState,
    SupportsTriggers,
    SupportsValidation,
    System,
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
    SupportsPulses,
    SupportsUnwrap,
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
    "HostTime",
    "Lifecycle",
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
    "SocketLike",
    "StateReport",
    "StoredState",
    "SupportsAttach",
    "SupportsDataDir",
    "SupportsImport",
    "SupportsInit",
    "SupportsInspection",
    "SupportsLiveStoredState",
    "SupportsPerHostTriggers",
    "SupportsPolling",
    "SupportsPrepare",
    "SupportsPrograms",
    "SupportsPulses",
    "SupportsStatus",
    "SupportsStepDown",
    "SupportsStoredState",
    "SupportsTriggers",
    "SupportsUnwrap",
    "SupportsValidation",
    "Symptom",
    "System",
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
