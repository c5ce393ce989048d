"""Finds out which faults this host supports, by trying each capability.

A capability is tested, never inferred from a version. Each test cleans up after itself, and touches neither the host's
configuration nor the injector's: it uses its own nftables table, and its own network namespace for queues. In the JSON
result, a capability maps to the reason why it is missing, or to "" if the host has it.

The module imports only the standard library. The daemon imports it, and `onethrone hosts check` sends its source to a
host that has no injector yet, where it runs as a program and prints `facts` as JSON:

    ssh n1 sudo python3 - /var/lib/onethrone < capabilities.py

Each further argument, NAME=SCRIPT, is one more capability, which the host has if that shell script succeeds.
"""

from __future__ import annotations

import glob
import json
import os
import shutil
import socket
import subprocess
import sys
from collections.abc import Generator
from typing import Any

DISK_NEEDED_BYTES = 64 << 20
"""A disk with less free space counts as full: a run cannot start on it, and cannot pass if it gets that full.

Writes can fail before the last byte is used, because etcd, for example, allocates 64 MB at once. In a lab, the built-in
server writes 17 MB an hour at 10 requests a second.
"""
DEADLINE_S = 10.0
"""Maximum seconds that one command may take."""
TABLE = "onethrone_probe"
TOOLS = ("nft", "tc", "ip", "timeout", "sha256sum", "java")

FIRST_NAMESPACES = {"cgroup": 0xEFFFFFFB, "pid": 0xEFFFFFFC, "user": 0xEFFFFFFD, "uts": 0xEFFFFFFE, "ipc": 0xEFFFFFFF}
"""The fixed inode numbers of the kernel's initial namespaces (`linux/proc_ns.h`)."""
CAP_SYS_TIME = 25
NOBODY = 65534
TIME_SERVICES = ("chronyd", "ntpd", "openntpd", "systemd-timesyncd", "ptp4l", "phc2sys", "VBoxService")
"""Programs that set the clock."""

# What every network fault needs from nftables. 192.0.2.0/24 is reserved for documentation, so no packet ever
# comes from there.
RULES = """
add table inet {0}
add counter inet {0} dropped
add chain inet {0} input {{ type filter hook input priority -10; policy accept; }}
add rule inet {0} input ip saddr {{ 192.0.2.1, 192.0.2.2 }} counter name dropped drop
""".format(TABLE)

FEATURES = {
    "numgen": ("inet", "output", "numgen random mod 1000 < 500 drop"),
    "limit": ("inet", "output", "limit rate over 1000 bytes/second burst 1000 bytes drop"),
    "reject": ("inet", "output", "meta l4proto tcp reject with tcp reset"),
    "dup": ("ip", "output", "dup to 192.0.2.1"),
    "fwd": ("netdev", 'egress device "lo"', 'meta mark set 1 fwd to "lo"'),
}
"""The parts of nftables that a kernel can be built without: the family, the hook and a rule that uses each."""

FEATURE_RULES = """
add table {1} {0}
add chain {1} {0} trial {{ type filter hook {2} priority -10; policy accept; }}
add rule {1} {0} trial ip daddr 192.0.2.1 {3}
delete table {1} {0}
"""

DEVICE = "onethrone_probe"
ON_DEVICE = (
    "ip link add {0} type veth && trap 'ip link del {0}' EXIT"
    " && tc qdisc add dev {0} root {1} {2} && tc qdisc show dev {0}"
)

# A thread installs a filter that allows everything, with a listener. Since Linux 5.8 that hangs up as the thread ends.
SECCOMP = """
import ctypes, os, select, struct, sys, threading
number = {"x86_64": 317, "aarch64": 277}.get(os.uname().machine if sys.maxsize > 2**32 else "")
if not number:
    sys.exit("disk syncs can only be intercepted on x86-64 and arm64")
libc, code = ctypes.CDLL(None, use_errno=True), ctypes.create_string_buffer(struct.pack("HBBI", 6, 0, 0, 0x7FFF0000))
results = []
def install():
    libc.prctl(38, *map(ctypes.c_long, (1, 0, 0, 0)))
    results.append(libc.syscall(*map(ctypes.c_long, (number, 1, 8)), struct.pack("HP", 1, ctypes.addressof(code))))
    results.append(os.strerror(ctypes.get_errno()))
thread = threading.Thread(target=install)
thread.start()
thread.join()
if results[0] < 0:
    sys.exit("the kernel rejects a seccomp filter with a listener: " + results[1])
poll = select.poll()
poll.register(results[0])
sys.exit(0 if poll.poll(2000) else "intercepting disk syncs needs Linux 5.8 or later")
"""


def probe() -> Generator[float, None, dict[str, str]]:
    """Tests every capability, and returns for each the reason why it is missing, or "" if the host has it.

    Yields between two tests, so that the daemon can serve other requests meanwhile.
    """
    results: dict[str, str] = {}
    for capability, test in (
        ("nft", nft),
        ("numgen", lambda: results["nft"] or feature("numgen")),
        ("limit", lambda: results["nft"] or feature("limit")),
        ("reject", lambda: results["nft"] or feature("reject")),
        ("dup", lambda: results["numgen"] or feature("dup")),
        ("delay-line", lambda: results["nft"] or frames() or feature("fwd")),
        ("netem", lambda: results["nft"] or queueing("netem", "delay 1ms")),
        ("tbf", lambda: results["nft"] or queueing("tbf", "rate 1mbit burst 32kbit latency 400ms")),
        ("frames", lambda: results["tbf"] or frames()),
        ("vdso", vdso),
        ("seccomp", seccomp),
        ("snapshots", lambda: results["seccomp"] or results["nft"]),
    ):
        results[capability] = test() or ""
        yield 0.0
    return results


def probe_all() -> dict[str, str]:
    """Runs `probe` to its end without pausing, and returns its result."""
    steps = probe()
    while True:
        try:
            next(steps)
        except StopIteration as stop:
            results: dict[str, str] = stop.value
            return results


def nft() -> str | None:
    """Adds, lists and deletes a test table in nftables. Returns the reason if that fails, and None if it works."""
    try:
        result = _run(["nft", "-f", "-"], stdin=RULES)
        if result.returncode != 0:
            return _reason(result)
        # Not in the same script: nft 1.0.6 dies of SIGSEGV when it lists a set that the script itself has added.
        if "192.0.2.1" not in _run(["nft", "list", "table", "inet", TABLE]).stdout:
            return "nft accepted a test rule, but does not list it"
    finally:
        _run(["nft", "delete", "table", "inet", TABLE])
    if TABLE in _run(["nft", "list", "tables"]).stdout:
        return "nft could not delete the test table"
    return None


def feature(name: str) -> str | None:
    """Tests one of the nftables `FEATURES`. Returns the reason if it is missing, and None if it works.

    The test is one transaction, which leaves nothing behind.
    """
    result = _run(["nft", "-f", "-"], stdin=FEATURE_RULES.format(TABLE, *FEATURES[name]))
    if result.returncode != 0:
        return "nftables does not support %s: %s" % (name, _reason(result).split("Error: ")[-1])
    return None


def queueing(kind: str, parameters: str) -> str | None:
    """Tests the tc queueing discipline `kind`. Returns the reason if it is missing, and None if it works.

    The test uses the loopback device of a temporary network namespace. Root in a container may be allowed to create
    queues but not namespaces, and then a temporary device is used.
    """
    script = "ip link set lo up && tc qdisc add dev lo root %s %s && tc qdisc show dev lo" % (kind, parameters)
    result = _run(["unshare", "--net", "--", "sh", "-c", script])
    if "Operation not permitted" in result.stderr:
        result = _run(["sh", "-c", ON_DEVICE.format(DEVICE, kind, parameters)])
    if result.returncode != 0:
        return "tc rejected %s: %s" % (kind, _reason(result))
    return None if kind in result.stdout else "tc accepted %s, but does not list it" % kind


def frames() -> str | None:
    """Tries to open a raw packet socket, which some containers forbid. Returns the reason if that fails, or None."""
    try:
        socket.socket(socket.AF_PACKET, socket.SOCK_RAW).close()
    except OSError as error:
        return "cannot open a raw socket: %s" % error.strerror
    return None


def shell(script: str) -> str | None:
    """Runs a shell script. Returns None if it succeeds, and otherwise the first line of its error output."""
    result = _run(["sh", "-c", script])
    return None if result.returncode == 0 else _reason(result)


def seccomp() -> str | None:
    """Tests whether system calls can be trapped (`nemesis.injector.disk.seccomp`). Returns why not, or None."""
    result = _run([sys.executable, "-I", "-S", "-c", SECCOMP])
    return None if result.returncode == 0 else (result.stderr.strip() or _reason(result)).splitlines()[-1]


def vdso() -> str | None:
    """Tests whether root can write to another process's vDSO, as clock skew needs. Returns why not, or None.

    The test process belongs to another user if possible, because servers often do.
    """
    if os.uname().machine != "x86_64":
        return "clocks can be skewed only on x86-64, not on %s" % os.uname().machine
    try:
        try:
            cat = subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0, user=NOBODY)
        except OSError:  # the host has only one user
            cat = subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        with cat:
            assert cat.stdin is not None
            assert cat.stdout is not None
            cat.stdin.write(b"?")
            cat.stdout.read(1)  # now its `exec` is complete
            with open("/proc/%d/maps" % cat.pid, "rb") as maps, open("/proc/%d/mem" % cat.pid, "r+b") as memory:
                for line in maps:
                    if line.endswith(b" [vdso]\n"):
                        os.pwrite(memory.fileno(), b"\x7fELF", int(line.split(b"-")[0], 16))
                        return None
    except OSError as error:
        return "writing to the vDSO of another process is not permitted (%s)" % error.strerror
    return "the kernel provides no vDSO"


def why_clock_is_shared() -> str | None:
    """Returns why we must not set this host's wall clock, or None if we may.

    A container shares its clock with the underlying machine, and a time service would correct the clock. Unlike the
    other tests, this one only inspects the host, because trying would change the clock.
    """
    for kind, first in FIRST_NAMESPACES.items():
        try:
            number = os.stat("/proc/self/ns/" + kind).st_ino
        except FileNotFoundError:
            continue
        if number != first:
            return (
                "the host is a container that shares its clock with the underlying machine (it has its own %s "
                "namespace)"
            ) % kind
    for path in glob.glob("/proc/[0-9]*/comm"):
        try:
            with open(path, encoding="utf-8", errors="replace") as comm:
                name = comm.read().strip()
        except OSError:
            continue
        for service in TIME_SERVICES:
            if name == service[:15]:  # the kernel truncates a process name to 15 characters
                return (
                    "%s would correct the clock; stop that service before the run, and start it again afterward"
                    % service
                )
    with open("/proc/self/status", encoding="ascii", errors="replace") as status:
        capabilities = next(int(line.split()[1], 16) for line in status if line.startswith("CapEff:"))
    if not capabilities >> CAP_SYS_TIME & 1:
        return "root cannot set the clock on this host (the SYS_TIME capability is missing)"
    return None


def boot_id() -> str:
    """Returns the kernel's random id of the current boot."""
    with open("/proc/sys/kernel/random/boot_id", encoding="ascii") as file:
        return file.read().strip()


def facts(folder: str, scripts: dict[str, str]) -> dict[str, Any]:
    """Returns the host's capabilities, along with its tools, versions, free disk space and boot id.

    `folder` is where runs will keep their files; it need not exist yet. `scripts` maps the names of further
    capabilities to the shell scripts that test them.
    """
    while not os.path.isdir(folder):
        folder = os.path.dirname(folder) or "/"
    disk = os.statvfs(folder)
    return {
        "root": os.geteuid() == 0,
        "python": ".".join(str(part) for part in sys.version_info[:3]),
        "kernel": os.uname().release,
        "tools": {tool: shutil.which(tool, path=_path()) or "" for tool in TOOLS},
        "disk_free_bytes": disk.f_bavail * disk.f_frsize,
        "disk_writable": os.access(folder, os.W_OK),
        "boot_id": boot_id(),
        "own_clock": why_clock_is_shared() or "",
        "capabilities": {**probe_all(), **{name: shell(script) or "" for name, script in scripts.items()}},
    }


def _path() -> str:
    """Returns $PATH, extended by the sbin folders."""
    return os.environ.get("PATH", "") + ":/usr/local/sbin:/usr/sbin:/sbin"


def _run(command: list[str], stdin: str = "") -> subprocess.CompletedProcess[str]:
    """Runs a command with a timeout. If it cannot start or times out, returns a failed result that says why."""
    try:
        return subprocess.run(
            command,
            input=stdin,
            env=dict(os.environ, PATH=_path(), LC_ALL="C"),
            capture_output=True,
            text=True,
            timeout=DEADLINE_S,
            check=False,
        )
    except FileNotFoundError:
        return subprocess.CompletedProcess(command, 127, "", "%s is not installed on the host" % command[0])
    except subprocess.TimeoutExpired:
        return subprocess.CompletedProcess(command, 124, "", "%s timed out after %d s" % (command[0], DEADLINE_S))
    except OSError as error:
        return subprocess.CompletedProcess(command, 126, "", "%s: %s" % (command[0], error))


def _reason(result: subprocess.CompletedProcess[str]) -> str:
    """Returns why a command failed: the first line of its output, or else its exit status."""
    lines = (result.stderr.strip() or result.stdout.strip() or "exit status %d" % result.returncode).splitlines()
    return lines[0].strip()


if __name__ == "__main__":
    DEADLINE_S *= float(os.environ.get("ONETHRONE_SLOWNESS", "1"))
    print(json.dumps(facts(sys.argv[1], dict(argument.split("=", 1) for argument in sys.argv[2:]))))
