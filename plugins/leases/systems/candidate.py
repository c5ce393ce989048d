"""Describes how a lease candidate runs on one host: its files, its command, and the parser of its log.

`candidate_on_host` runs it there. docs/lease-files.md, "What your program prints", says what it has to print.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

from onethrone.nemesis.injector.deadlines import DEFAULT_STOP_S
from onethrone.plugins.images.containers import Container
from onethrone.plugins.leases.systems import candidate_on_host, work_reports, work_reports_on_host
from onethrone.plugins.system_files import commands_on_host, images
from onethrone.plugins.system_files.log import LOG
from onethrone.systems import Command, Heartbeat, Node, ServerSpec

CONFIGURATION = "commands.json"
_PROGRAMS = (candidate_on_host, work_reports_on_host, commands_on_host)
_NO_CLIENTS = "candidates have no clients; target store or store-leader instead, whose clients are the candidates"


@dataclass(frozen=True)
class CandidateSpec:
    """What to run as a candidate, with all placeholders filled in. Commands are for `sh`, and run in `data/`.

    Attributes:
        start: The command that runs the candidate in the foreground.
        user: The user that runs all commands, if Onethrone runs as root on the host.
        env: Variables for all commands.
        files: The files of the working directory, by path. They are executable.
        host_files: Files outside the working directory, by absolute path. Nothing removes them.
        patterns: The alternatives for `act`, `lead`, `want` and `error`; `work_reports.pattern_problems` checks one.
            Any of the first three keys that is missing matches its default marker, unless there is a probe.
        probe: A command that exits with 0 while this host works as leader. It replaces the `ACT` lines.
        probe_every_s: Seconds from the start of one probe to the start of the next.
        lease_s: The duration of the lease.
        log_files: Files that are read like the candidate's output.
        probe_deadline_s: Seconds after which a probe is killed. That probe counts as not working as leader.
        ready: A command that exits with 0 while the candidate leads or could take over.
        cleanup: A command that runs when the run ends, to remove what a killed candidate left, such as an address.
        restart_s: Seconds after which a candidate that has exited is started again.
        container: The container in which it runs, if it does. It gets `env` and the working directory.
    """

    start: str
    user: str = "nobody"
    env: Mapping[str, str] = field(default_factory=dict)
    files: Mapping[str, str] = field(default_factory=dict)
    host_files: Mapping[str, str] = field(default_factory=dict)
    patterns: Mapping[str, Sequence[str]] = field(default_factory=dict)
    probe: str = ""
    probe_every_s: float = 0.2
    lease_s: float = 10.0
    log_files: Sequence[str] = ()
    probe_deadline_s: float = commands_on_host.POLL_DEADLINE_S
    ready: str = ""
    cleanup: str = ""
    restart_s: float = 1.0
    container: Container | None = None


def server(spec: CandidateSpec, node: Node) -> ServerSpec:
    """Returns the `ServerSpec` that runs a candidate on the host `node`, through `candidate_on_host`."""
    directory = node.directory
    program = ("python3", "-B", "-S", f"{directory}/candidate_on_host.py", f"{directory}/{CONFIGURATION}")
    check_log = ("python3", "-B", f"{directory}/commands_on_host.py", program[-1], commands_on_host.CHECK_LOG)
    modules = [Path(str(module.__file__)) for module in _PROGRAMS]
    environment = {**candidate_on_host.ENVIRONMENT, **spec.env}
    return ServerSpec(
        sandbox=spec.container and images.with_folder(replace(spec.container, environment=environment), directory),
        identity=f"candidate {node.host}",
        command=Command(
            (*program, "run"),
            directory,
            f"{directory}/{LOG}",
            restart_s=spec.restart_s,
            reader=(*program, "read"),
            clock="wall",
            takes_wrappers=True,
        ),
        parser=partial(work_reports.CandidateLogParser, spec.patterns.get("error", ()), probed=bool(spec.probe)),
        files={**{path.name: path.read_bytes for path in modules}, CONFIGURATION: partial(_configuration, spec)},
        logs=(LOG,),
        check_log=check_log if spec.log_files else (),
        user="" if spec.container else spec.user,
        unsupported_faults={"isolate-clients": _NO_CLIENTS},
        unwrap=work_reports.unwrap,
        heartbeat=Heartbeat(candidate_on_host.HEARTBEATS, candidate_on_host.FLUSH),
    )


def _configuration(spec: CandidateSpec) -> bytes:
    """Returns the content of `commands.json`, which configures `candidate_on_host`."""
    configuration = {
        **{key: getattr(spec, key) for key in ("start", "user", "lease_s", "ready", "cleanup")},
        **{key: getattr(spec, key) for key in ("probe", "probe_every_s", "probe_deadline_s")},
        "container": spec.container is not None,
        "env": dict(spec.env),
        "files": dict(spec.files),
        "host_files": dict(spec.host_files),
        "log_files": list(spec.log_files),
        "patterns": _host_patterns(spec),
        "stop_s": DEFAULT_STOP_S,
    }
    return json.dumps(configuration).encode()


def _host_patterns(spec: CandidateSpec) -> dict[str, list[str]]:
    """Returns the patterns for `want`, `lead` and `act` lines, translated for Python's `re` on the host.

    A kind without its own patterns uses the default marker. With a probe, there are no defaults and no `act` patterns.
    """
    patterns = {} if spec.probe else dict(work_reports_on_host.WORDS)
    kinds = ("want", "lead") if spec.probe else work_reports_on_host.KINDS
    for kind in kinds:
        if spec.patterns.get(kind):
            patterns[kind] = [work_reports.for_host(pattern.strip("\n")) for pattern in spec.patterns[kind]]
    return patterns
