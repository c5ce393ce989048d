"""Runs on a host: finds a server that runs there already.  Standard library only, Python 3.9.  It changes nothing.

    python3 - '{"unit": "zookeeper.service"}' < running_on_host.py

The request names one of `unit`, `container` and `pid_file`, and may have `start` (a command) and `log` (a file).  With
only `log`, it finds the server in a container that a run has started.  The answer is an object with what was found, or
`error`: one sentence.
"""

from __future__ import annotations

import contextlib
import json
import os
import shlex
import stat
import subprocess
import sys
import time
from typing import Any

DEADLINE_S = 10.0
STEADY_S = 1.0
"""Seconds in which a server may not be replaced by another process."""
PATH = os.environ.get("PATH", "") + ":/usr/local/bin:/usr/sbin:/sbin"
FOLLOW = """
import datetime, subprocess, sys, time
since, last = datetime.datetime.now(datetime.timezone.utc).isoformat(), b""
while True:
    known = last
    command = [*sys.argv[1:3], "--follow", "--timestamps", "--since=" + since, sys.argv[3]]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as logs:
        for line in logs.stdout:
            stamp, _, text = line.partition(b" ")
            if stamp[:1].isdigit() and stamp > known:  # many lines may have the same one
                last, since = stamp, stamp.decode()
                sys.stdout.buffer.write(text)
                sys.stdout.buffer.flush()
    time.sleep(0.2)
"""
"""Prints the log of a container from now on: `python3 -c FOLLOW ENGINE logs NAME`.  An engine follows a log only for as
long as the container runs, so after each end it is asked for what came after the last line."""


class NotFound(Exception):
    """The message is a sentence for people."""


def run(*command: str) -> str | None:
    """What a command prints; None where it fails."""
    try:
        done = subprocess.run(
            command, env={**os.environ, "PATH": PATH, "LC_ALL": "C"}, stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, timeout=DEADLINE_S, check=False,
        )  # fmt: skip
    except (OSError, subprocess.TimeoutExpired):
        return None
    return done.stdout.decode("utf-8", "replace").strip() if done.returncode == 0 else None


# ---- who runs it -----------------------------------------------------------------------------------------------------


def unit(name: str) -> dict[str, Any]:
    properties = (
        "LoadState,ActiveState,SubState,MainPID,NRestarts,CanStart,RefuseManualStart,RefuseManualStop,Transient"
    )
    output = run("systemctl", "show", name, "--property=" + properties)
    if output is None:
        raise NotFound(f"cannot find {name}, because systemd does not respond")
    facts = dict(line.split("=", 1) for line in output.splitlines() if "=" in line)
    if facts["LoadState"] != "loaded":
        raise NotFound("systemd has no unit {} ({})".format(name, facts["LoadState"]))
    if facts["ActiveState"] != "active" or facts["MainPID"] == "0":
        times = int(facts.get("NRestarts") or 0)
        again = f", and was restarted {times} {'time' if times == 1 else 'times'}" if times else ""
        raise NotFound(f"{name} is not running: it is {facts['ActiveState']} ({facts['SubState']}){again}")
    why = ""
    if facts.get("Transient") == "yes":
        why = f"{name} is a transient unit, which disappears when it stops"
    elif facts.get("CanStart") == "no" or "yes" in (facts.get("RefuseManualStart"), facts.get("RefuseManualStop")):
        why = f"{name} does not allow manual starts or stops"
    quoted = shlex.quote(name)
    return {
        "what": name,
        "pid": int(facts["MainPID"]),
        "find": ["systemctl", "show", name, "--property=MainPID", "--value"],
        # A unit that was killed often may not be started any more, until that is forgotten.
        "start": ["sh", "-c", f"systemctl reset-failed {quoted}; systemctl start {quoted}"],
        "hold": ["systemctl", "stop", name],
        "no_start": why,
        "log": ["journalctl", "--unit=" + name, "--lines=0", "--follow", "--output=cat"],
        "backlog": ["journalctl", "--unit=" + name, "--lines=5000", "--output=cat"],
    }


def container(name: str) -> dict[str, Any]:
    for engine in ("docker", "podman"):
        output = run(engine, "inspect", "--format", "{{.State.Pid}} {{.HostConfig.AutoRemove}}", name)
        if output and output.split()[0].isdigit():
            break
    else:
        raise NotFound(f"neither docker nor podman has a container named {name}")
    pid, removed = output.split()
    if pid == "0":
        raise NotFound(f"the container {name} is not running")
    return {
        "what": f"the container {name}",
        "pid": int(pid),
        "find": [engine, "inspect", "--format", "{{.State.Pid}}", name],
        "start": [engine, "start", name],
        "hold": [engine, "stop", name],
        "no_start": f"the container {name} is removed when it stops (--rm)" if removed == "true" else "",
        "log": ["python3", "-c", FOLLOW, engine, "logs", name],
        "backlog": [engine, "logs", "--tail=5000", name],
    }


def pid_file(path: str, start: str) -> dict[str, Any]:
    try:
        with open(os.open(path, os.O_RDONLY | os.O_NONBLOCK), "rb") as file:
            if not stat.S_ISREG(os.fstat(file.fileno()).st_mode):
                raise NotFound(f"{path} is not a file")
            text = file.read(100).decode("utf-8", "replace").strip()
    except OSError as error:
        raise NotFound(f"cannot read {path}: {error.strerror}") from None
    if not text.isdigit() or int(text) < 2:
        raise NotFound(f"{path} contains {text[:20]!r}, which is not a valid process ID")
    if not os.path.isdir("/proc/" + text):
        raise NotFound(f"{path} refers to process {text}, which is not running")
    return {
        "what": f"the server of {path}",
        "pid": int(text),
        "find": ["head", "-c", "20", path],
        "start": ["sh", "-c", start],
        "hold": None,
        "no_start": ""
        if start
        else f"there is no command to restart the server of {path} (set `start` under [attach])",
        "log": None,
        "backlog": None,
    }


# ---- its process -----------------------------------------------------------------------------------------------------


def family(pid: int) -> list[int]:
    """The process and all that descend from it."""
    children: dict[int, list[int]] = {}
    for name in filter(str.isdigit, os.listdir("/proc")):
        try:
            with open(f"/proc/{name}/stat", encoding="utf-8", errors="replace") as file:
                children.setdefault(int(file.read().rpartition(")")[2].split()[1]), []).append(int(name))
        except OSError:
            continue
    facts = [pid]
    for parent in facts:
        facts += children.get(parent, [])
    return facts


def listens(pid: int, *, alone: bool = False) -> list[int]:
    """The TCP ports at which the process listens.  Unless it counts `alone`, also those of the processes below it."""
    sockets = set()
    for member in [pid] if alone else family(pid):
        try:
            for name in os.listdir(f"/proc/{member}/fd"):
                with contextlib.suppress(OSError):  # closed meanwhile; the others still count
                    sockets.add(os.readlink(f"/proc/{member}/fd/{name}"))
        except OSError:
            continue
    ports = set()
    for table in ("tcp", "tcp6"):
        try:
            with open(f"/proc/{pid}/net/{table}", encoding="ascii") as file:
                rows = [line.split() for line in file.readlines()[1:]]
        except OSError:
            continue
        ports |= {
            int(row[1].rpartition(":")[2], 16) for row in rows if row[3] == "0A" and f"socket:[{row[9]}]" in sockets
        }
    return sorted(ports)


def contained() -> dict[str, Any]:
    """The process that listens on the most ports, of those in our network that have another root than ours."""
    ports = {}
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        with contextlib.suppress(OSError):
            is_here = os.path.samefile(f"/proc/{pid}/ns/net", "/proc/self/ns/net")
            if is_here and not os.path.samefile(f"/proc/{pid}/root", "/"):
                ports[pid] = len(listens(pid, alone=True))
    if not any(ports.values()):
        raise NotFound("no process in the container listens on a TCP port")
    pid = max(ports, key=ports.__getitem__)
    return {"what": "its container", "pid": pid, "find": [], "start": [], "hold": None, "no_start": ""}


def find(request: dict[str, str]) -> dict[str, Any]:
    def probe() -> dict[str, Any]:
        if request.get("unit"):
            return unit(request["unit"])
        if request.get("container"):
            return container(request["container"])
        return pid_file(request["pid_file"], request.get("start", "")) if request.get("pid_file") else contained()

    facts = probe()
    time.sleep(STEADY_S)
    if probe()["pid"] != facts["pid"]:
        raise NotFound("{} is unstable: it has just restarted".format(facts["what"]))
    pid, log = facts["pid"], request.get("log")
    try:
        with open(f"/proc/{pid}/cmdline", "rb") as file:
            argv = file.read(1 << 20).decode("utf-8", "replace").split("\0")[:-1]
        facts["program"] = os.readlink(f"/proc/{pid}/exe")
        if os.readlink(f"/proc/{pid}/ns/net") != os.readlink("/proc/self/ns/net"):
            facts["no_network"] = f"{facts['what']} does not use the host's network namespace"
    except OSError:
        raise NotFound(
            f"{facts['what']} is process {pid}, which root is not allowed to inspect (it needs CAP_SYS_PTRACE)"
        ) from None
    if log:
        if not os.path.isfile(log):
            raise NotFound(f"the log file {log} does not exist")
        facts["log"], facts["backlog"] = ["tail", "-n", "0", "-F", log], ["tail", "-c", "1000000", log]
    if not facts["log"]:
        raise NotFound("the location of the server's log is unknown (set `log` under [attach])")
    return {**facts, "argv": argv, "listens": listens(pid)}


def main(request: str) -> None:
    try:
        answer = find(json.loads(request))
    except NotFound as error:
        answer = {"error": str(error)}
    print(json.dumps(answer))


if __name__ == "__main__":
    DEADLINE_S *= float(os.environ.get("ONETHRONE_SLOWNESS", "1"))
    main(sys.argv[1])
