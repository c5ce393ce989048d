"""Finds the servers that run already on hosts, as `[attach]` of a plan describes them.  It changes nothing."""

from __future__ import annotations

import json
import shlex
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import msgspec

from onethrone.harness import HostError, UnusableHosts
from onethrone.harness.common import signals
from onethrone.harness.hosts.ssh.remote import Remote
from onethrone.harness.plan.attach import AttachPlan
from onethrone.harness.runs import find_server_on_host
from onethrone.harness.systems.attached import RunningServer

DEADLINE_S = 60.0
FILE_MAX, BACKLOG_MAX = 1 << 20, 4 << 20
"""Maximum bytes that are read of a file, and of a log."""

_ASK = """
import socket, sys
for address in ("127.0.0.1", "::1", *sys.argv[3:]):
    try:
        with socket.create_connection((address, int(sys.argv[1])), 2) as sock:
            sock.sendall(sys.argv[2].encode())
            sock.settimeout(3)
            said = b""
            while len(said) < 65536 and (part := sock.recv(4096)):
                said += part
            print(said.decode("utf-8", "replace"))
            break
    except OSError:
        continue
"""


def find(remotes: Mapping[str, Remote], privilege: Mapping[str, str], attach: AttachPlan) -> dict[str, RunningServer]:
    """The server of each host.  Raises UsageError with everything that is wrong, one host a line, or HostError."""

    def look(host: str) -> RunningServer | str:
        return _find(remotes[host], privilege[host], attach)

    found = dict(zip(remotes, signals.thread_map(look, remotes), strict=True))
    if problems := [f"{host}: {why}" for host, why in found.items() if isinstance(why, str)]:
        raise UnusableHosts(problems, remedy="See [attach] in the plan.")
    return {host: server for host, server in found.items() if isinstance(server, RunningServer)}


def _find(remote: Remote, privilege: str, attach: AttachPlan) -> RunningServer | str:
    """The server, or why there is none."""
    wanted = {key: value.replace("{host}", remote.name) for key, value in msgspec.structs.asdict(attach).items()}
    finding = remote.limited(DEADLINE_S, "python3", "-", json.dumps(wanted))
    source = Path(find_server_on_host.__file__).read_bytes()
    done = remote.run(privilege + finding, input=source, deadline_s=DEADLINE_S + 3, idempotent=True)
    try:
        found: dict[str, Any] = json.loads(done.stdout)
    except ValueError:
        raise HostError(remote.name, "what it says of its server cannot be read", output=done.text[:500]) from None
    if "error" in found:
        return str(found["error"])
    pid = found["pid"]

    def output(command: list[str], most: int) -> bytes:
        """The last bytes of what a command prints, as root."""
        script = f"{remote.limited(20, *command)} 2>/dev/null | tail -c {most}"
        return remote.run(f"{privilege}sh -c {shlex.quote(script)}", deadline_s=DEADLINE_S, idempotent=True).stdout

    def read(path: str) -> bytes:
        place = f"/proc/{pid}/root{path}" if path.startswith("/") else f"/proc/{pid}/cwd/{path}"
        done = remote.run(
            privilege + remote.limited(10, "head", "-c", str(FILE_MAX), place), check=False, idempotent=True
        )
        if done.status:
            raise HostError(remote.name, f"{path}, which {found['what']} uses, cannot be read")
        return done.stdout

    def ask(port: int, text: str) -> str:
        own = remote.run("hostname -I", check=False, idempotent=True).text.split()
        words = ["python3", "-c", _ASK, str(port), text, *own]
        return remote.run(shlex.join(words), check=False, deadline_s=DEADLINE_S, idempotent=True).text

    return RunningServer(
        host=remote.name,
        label=found["what"],
        pid=pid,
        argv=tuple(found["argv"]) or (found["program"],),
        listens=frozenset(found["listens"]),
        read=read,
        query=ask,
        log=found["log"],
        backlog=lambda: output(found["backlog"], BACKLOG_MAX).decode("utf-8", "replace").splitlines(),
        attach={
            "what": found["what"],
            "find": found["find"],
            "program": found["program"],
            "start": None if found["no_start"] else found["start"],
            "hold": found["hold"],
        },
        irreversible={key: why for key in ("start", "network") if (why := found.get(f"no_{key}", ""))},
    )
