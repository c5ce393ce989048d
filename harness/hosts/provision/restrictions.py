"""Finds out what forbids namespaces on this machine, and how to fix it. Standard library only.

The kernel gives the same "Operation not permitted" for most of these, and "No space left on device" for a limit of 0.
So we ask the settings themselves, but only after an attempt has failed: an AppArmor profile may exempt this program,
and most seccomp filters allow namespaces.
"""

from __future__ import annotations

import contextlib
import os
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

from onethrone.harness import Message, Option, UsageError, joined
from onethrone.harness.hosts.provision.linux import PATH
from onethrone.harness.util.process.user_namespace import as_root, missing_ids_remedy

PROBE_DEADLINE_S = 30.0
_CAP_SYS_ADMIN = 21

_SYSCTLS = tuple((f"user.max_{kind}_namespaces", "0", "10000") for kind in ("net", "mnt", "pid", "uts", "ipc"))
_SYSCTLS_WITHOUT_ROOT = (
    ("kernel.apparmor_restrict_unprivileged_userns", "1", "0"),  # Ubuntu since 24.04
    ("kernel.unprivileged_userns_clone", "0", "1"),  # Debian up to 10, and hardened kernels
    ("user.max_user_namespaces", "0", "10000"),
)
"""Sysctls that restrict only other users than root: (name, forbidding value, allowing value)."""


def require_user_namespace() -> None:
    """Raise UsageError if this user needs a user namespace and gets none. Call it before `as_root` is used.

    Where the kernel refuses, `unshare --map-auto` (util-linux 2.38) leaves a child that holds its pipes open for ever.
    """
    if os.geteuid() != 0 and (failure := _failure_of(["unshare", "--user", "true"])):
        raise refusal(failure)


def are_in_force() -> bool:
    """Tries to create the namespaces that a host needs, and returns True if that fails."""
    return bool(_failure_of(as_root("unshare", "--net", "--mount", "--pid", "--uts", "--ipc", "--fork", "true")))


def _failure_of(command: list[str]) -> str | None:
    """Runs a command, and returns its error output if it fails, or None if it succeeds, times out or cannot start."""
    with contextlib.suppress(OSError, subprocess.TimeoutExpired):  # that proves no restriction
        result = subprocess.run(
            command, capture_output=True, text=True, timeout=PROBE_DEADLINE_S, check=False, env={"PATH": PATH}
        )
        if result.returncode != 0:
            return result.stderr.strip() or "unshare failed"
    return None


def refusal(failure: str) -> UsageError:
    """Returns the error to raise when creating namespaces failed with the message `failure`, with advice per cause."""
    is_root = os.geteuid() == 0
    problem = (
        "root is not allowed to create namespaces on this machine"
        if is_root
        else "cannot create hosts without root on this machine"
    )
    fallback = "If this is a container, start it with --privileged." + ("" if is_root else " Otherwise, run as root.")
    lines = list(_restrictions(is_root)) or [fallback]
    other_way = Message("Or use existing hosts: ", Option("hosts", "n1,n2,n3"), ".")
    return UsageError(joined("\n", [f"{problem} ({failure})", *lines, other_way]))


def _restrictions(is_root: bool) -> Iterator[str]:
    """Yields a sentence of advice for each setting on this machine that may be blocking namespaces."""
    sysctls = _SYSCTLS if is_root else (*_SYSCTLS_WITHOUT_ROOT, *_SYSCTLS)
    for name, forbidding, allowing in sysctls:
        if _read(f"/proc/sys/{name.replace('.', '/')}").strip() == forbidding:
            yield f"{name} is {forbidding}. To allow namespaces, run: sudo sysctl -w {name}={allowing}"
    status = dict(re.findall(r"^(\w+):\s*(\w+)$", _read("/proc/self/status"), re.MULTILINE))
    bounding_set = int(status.get("CapBnd", "-1"), 16)  # -1 has all bits set
    has_sys_admin = bounding_set & (1 << _CAP_SYS_ADMIN)
    has_seccomp_filter = status.get("Seccomp") == "2"
    if not has_sys_admin or has_seccomp_filter:
        yield "A seccomp filter or a missing CAP_SYS_ADMIN may be blocking namespaces. In Docker, use --privileged."
    if not is_root and status.get("NoNewPrivs") == "1":
        yield (
            "This process has no_new_privs set, so newuidmap cannot work. Start its container or service without "
            "that setting."
        )
    if remedy := missing_ids_remedy():
        yield remedy


def _read(file: str) -> str:
    """Returns the text of a file, or "" if it cannot be read."""
    try:
        return Path(file).read_text(errors="replace")
    except OSError:
        return ""
