"""Backends: the mechanisms with which a host causes a fault, such as nftables or seccomp.

Each fault type lists the backends that can implement it, best first (`FaultType.backends`). A backend is a *capability*
that a host may or may not have. Before a run, every host reports "" for each capability that it has, and a reason for
each that is missing. The rules:

1.  A host uses the first of a fault type's backends that it supports. With none, the fault is rejected before the run.
2.  A backend is tested on the host, by its `test` or else by `nemesis.injector.capabilities`. Backends that depend on
    the system or the plan are decided in `harness.runs`.
3.  A run prepares a backend only on the hosts that will use it.

A backend that only one fault type uses may be defined in that fault type's module.

Example: `Backend("renice", test="renice -n 0 -p $$", remedy="Install bsdutils on the host.")`.
"""

from __future__ import annotations

from typing import NamedTuple


class Backend(NamedTuple):
    """A mechanism with which a host can cause faults.

    Attributes:
        name: The name of the capability, as `onethrone hosts check` shows it.
        test: A shell script that succeeds, as root, on a host that has it.  It must leave nothing behind.
        remedy: How to give it to a host.
        privilege: The Linux capability that root needs for it, which a container may lack.
        builds_on: The name of a back end without which it does not work.
        common: Whether most hosts have it, so that a dry run assumes it.
        network: Whether it changes the host's firewall or queues.
        needs_data_dir: Whether the system has to say where its data is.
        at_start: Whether it is set up as the servers start.  A live cluster must then list its fault types first.
        prepare: The request (`do`) that sets it up on a host before the server starts.  It gets the `path` of the
            server's data, and an action answers it (`Action.other_requests`).
        off_platform: If only the hosts of a plug-in's platform have it, the reason why other hosts do not.
    """

    name: str
    test: str = ""
    remedy: str = ""
    privilege: str = ""
    builds_on: str = ""
    common: bool = False
    network: bool = False
    needs_data_dir: bool = False
    at_start: bool = False
    prepare: str = ""
    off_platform: str = ""

    @property
    def is_prepared(self) -> bool:
        """True if the backend must be set up before or while the servers start."""
        return self.at_start or bool(self.prepare)


def _network(name: str, remedy: str, *, builds_on: str = "nft", common: bool = True) -> Backend:
    """Returns a backend that changes the host's firewall or packet queues, and so needs NET_ADMIN."""
    return Backend(name, remedy=remedy, privilege="NET_ADMIN", builds_on=builds_on, common=common, network=True)


def _module(name: str, module: str, builds_on: str = "nft") -> Backend:
    """Returns a network backend that needs the given kernel module."""
    return _network(name, f"The host's kernel needs the module {module} (modprobe {module}).", builds_on=builds_on)


NFT = _network(
    "nft",
    "Install nftables on the host (Debian: apt-get install nftables), and make sure that root can use it.",
    builds_on="",
)
NUMGEN = _module("numgen", "nft_numgen")
LIMIT = _module("limit", "nft_limit")
REJECT = _module("reject", "nft_reject_inet")
DUP = _module("dup", "nft_dup_ipv4", builds_on="numgen")
TBF = _network("tbf", "The host's kernel needs the module sch_tbf (modprobe sch_tbf), and iproute2 must be installed.")
NETEM = _network(
    "netem",
    "The host's kernel needs the module sch_netem (Debian: linux-image-amd64; modprobe sch_netem).",
    common=False,
)
DELAY_LINE = _network(
    "delay-line",
    "The host needs Linux 5.16 with nft_fwd_netdev, and nftables 1.0.1 or later.",
)._replace(privilege="NET_RAW")
FRAMES = Backend("frames", privilege="NET_RAW", builds_on="tbf", common=True, network=True)

RESOLVER = Backend(
    "resolver",
    test="test -d /run/onethrone-dns && getent hosts n1.lab.internal || { echo 'not a lab host' >&2; exit 1; }",
    remedy="Use lab hosts (--hosts lab:5).",
)

VDSO = Backend("vdso", remedy="Use hosts with x86-64 and a vDSO.", privilege="SYS_PTRACE", common=True, at_start=True)
HOST_CLOCK = Backend("host-clock")

MOUNT = Backend(
    "mount",
    test="unshare --mount -- sh -c 'mount -t tmpfs -o size=1m onethrone /tmp && mount -o remount,size=64k /tmp'",
    privilege="SYS_ADMIN",
    needs_data_dir=True,
    prepare="mount",
)
SECCOMP = Backend(
    "seccomp",
    remedy="The host needs Linux 5.8 or later on x86-64 or arm64, outside any sandbox that intercepts system calls.",
    common=True,
    at_start=True,
)
SNAPSHOTS = Backend(
    "snapshots",
    remedy=NFT.remedy,
    builds_on="seccomp",
    common=True,
    network=True,
    needs_data_dir=True,
    at_start=True,
)
DATA_DIR = Backend("data-dir", needs_data_dir=True)
DATA_COPY = Backend("data-copy", needs_data_dir=True, at_start=True)

STEP_DOWN = Backend("step-down")
RELEASES = Backend("releases")
MEMBERS = Backend("members")
CLIENTS = Backend("clients")
FREEZE = Backend("freeze")
POWER = Backend("power")
