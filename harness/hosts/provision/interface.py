"""What a provisioner is: it turns a string such as "lab:5" into hosts that the harness reaches over SSH.

The model.  A *spec* says which hosts are wanted: their names, and the scheme of their provisioner.  `up` turns a spec
into *hosts*: names, an OpenSSH config that knows them, and the addresses by which they reach each other.  Nothing else
crosses the seam, so the rest of the harness cannot tell namespaces from machines in a rack.

    spec = registry.parse("lab:5")              # HostSpec("lab", ("n1", ..., "n5"))
    with registry.hosts_for(spec) as hosts:
        hosts.ssh_config                        # ssh -F <this> n1

The rules:

1.  A spec is checked when it is parsed, before anything is created; so are this machine's tools (`missing_tools`).
2.  Provisioned hosts end with the process that created them, even if it dies by SIGKILL.  Only `persistent` hosts stay.
3.  `down` may be called twice, and after everything that created the hosts was killed.  Then it removes what is left.

A new provisioner is one class.  A package declares an instance of it as an entry point of the group `onethrone.hosts`,
under the name of its scheme.  Plug-ins import these names from `onethrone.hosts` (`docs/plug-ins.md`).
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Protocol, runtime_checkable

from onethrone.harness import UsageError

HOSTS_MAX = 50
"""Maximum number of hosts that a provisioner makes for one cluster."""


@dataclass(frozen=True)
class HostSpec:
    """Which hosts are wanted.

    Attributes:
        scheme: The scheme of their provisioner, such as "lab".
        names: Their names, in the order of the servers' ids.
        provisioned: Whether the provisioner creates them.  Otherwise they exist already, and outlive every run.
        ssh_config: The OpenSSH config of hosts that exist already; None is the user's own.
        image: What the hosts are created from, in the provisioner's own syntax; empty for its default.
    """

    scheme: str
    names: tuple[str, ...]
    provisioned: bool = True
    ssh_config: Path | None = None
    image: str = ""

    @property
    def text(self) -> str:
        """The string that parses to this spec, apart from `ssh_config`."""
        if not self.provisioned:
            return ",".join(self.names)
        return f"{self.scheme}:{len(self.names)}{self.image and '@'}{self.image}"

    def first(self, count: int) -> HostSpec:
        """Reduce the spec to its first hosts.

        Args:
            count: How many hosts to keep.

        Returns:
            A copy with only those hosts.
        """
        return replace(self, names=self.names[:count])


@dataclass(frozen=True)
class PowerCommand:
    """The command that freezes whole hosts and cuts their power (`docs/faults.md`, "Faults of whole hosts").

    Attributes:
        command: Its argv.  A verb (freeze, thaw, power-off, power-on or status) and a host's name are appended.
        capabilities: What it supports: "freeze", "power" or both.
    """

    command: tuple[str, ...]
    capabilities: tuple[str, ...] = ("freeze", "power")


@dataclass(frozen=True)
class Hosts:
    """Hosts that are up.

    Attributes:
        names: Their names, in the order of the servers' ids.
        ssh_config: An OpenSSH config (ssh_config(5)) that knows every name; None is the user's own.
        addresses: By name, the IP address that the other hosts reach.  A host that is not in it is asked for its own.
        directory: Where the provisioner keeps its files, and what `down` takes; None if it created nothing.
        power_command: The command that freezes them and cuts their power, if there is one.
        alike: Whether they were just made from the same files, so that a check of one holds for all.
    """

    names: tuple[str, ...]
    ssh_config: Path | None
    addresses: Mapping[str, str] = field(default_factory=dict)
    directory: Path | None = None
    power_command: PowerCommand | None = None
    alike: bool = False


@dataclass(frozen=True)
class MissingTool:
    """A program that a provisioner needs and this machine lacks.

    Attributes:
        tool: The name of the program, such as "sshd".
        why: What it is needed for, such as "each host's login".
        package: The Debian package that has it.
    """

    tool: str
    why: str
    package: str


@dataclass(frozen=True)
class RunningHosts:
    """The hosts of one `up` that are still there, as `onethrone hosts list` shows them.

    Attributes:
        directory: What `down` takes to remove them.
        hosts: What `up` returned.
        owner_pid: The process that they end with; 0 if they are persistent.
        users: The live processes that need them, such as "process 4711 (onethrone run --hosts lab:5)".
    """

    directory: Path
    hosts: Hosts
    owner_pid: int = 0
    users: tuple[str, ...] = ()


class Provisioner(Protocol):
    """Creates hosts of one kind.  One instance serves all callers in a process."""

    scheme: str
    """The word before the colon of "lab:5"."""

    def parse(self, text: str) -> HostSpec:
        """Check a string that names hosts of this kind.  This creates nothing.

        Args:
            text: The whole string, with the scheme, such as "lab:5".

        Returns:
            The hosts that it asks for.

        Raises:
            UsageError: The string is invalid.
        """

    def missing_tools(self) -> Sequence[MissingTool]:
        """Check this machine, before `up` is called.

        Returns:
            The programs that it lacks to create hosts of this kind; empty if it has all.
        """

    def up(self, spec: HostSpec, directory: Path | None = None, *, persistent: bool = False) -> Hosts:
        """Create the hosts, and return when each accepts SSH logins.

        Args:
            spec: What `parse` returned, perhaps with fewer names.
            directory: Where to keep the hosts' files.  Default: a new directory.
            persistent: Whether the hosts stay until `down`.  Otherwise they also end with this process (rule 2).

        Returns:
            The hosts, with the `directory` that `down` takes.

        Raises:
            UsageError: The directory is taken, or this machine cannot create such hosts.
            HarnessError: It should have worked, and did not.
        """

    def down(self, directory: Path) -> bool:
        """Remove hosts and every trace of them.  It may be called twice, and from another process (rule 3).

        Args:
            directory: The `directory` of the hosts.  It may belong to another provisioner, or to none.

        Returns:
            Whether hosts of this kind were there.

        Raises:
            HarnessError: Something could not be removed.
        """

    def list(self) -> Sequence[RunningHosts]:
        """Find the hosts of this kind that are up on this machine.

        Returns:
            One entry for each `up`, as far as this user may see them.
        """


@runtime_checkable
class SupportsBuild(Protocol):
    """Optional for a provisioner: it may first have to build something, such as an image, which takes minutes."""

    def pending_build(self, spec: HostSpec) -> str:
        """Say what `up` will have to build, so that the user knows why it takes long.

        Args:
            spec: The hosts that `up` is about to create.

        Returns:
            A message for the user; empty if nothing has to be built.
        """


def parse_count(text: str) -> int:
    """Read the number of hosts from a string such as "lab:5".

    Args:
        text: A scheme, a colon and a number.

    Returns:
        The number, from 1 to `HOSTS_MAX`.

    Raises:
        UsageError: The number is missing or out of range.
    """
    scheme, _, digits = text.partition(":")
    # The length is checked first: int() of a million digits takes its time.
    if re.fullmatch(r"0*[0-9]{1,4}", digits, re.ASCII) and 1 <= int(digits) <= HOSTS_MAX:
        return int(digits)
    problem = f"{digits[:20]!r} is not one" if digits else "it is missing"
    raise UsageError(
        f"{text[:40]}: the number of hosts has to be from 1 to {HOSTS_MAX}; {problem}", remedy=f"Give {scheme}:5, say."
    )


def refuse_missing(scheme: str, missing: Sequence[MissingTool]) -> None:
    """Fail if this machine lacks programs.

    Args:
        scheme: The kind of hosts that need them.
        missing: What `Provisioner.missing_tools` returned.

    Raises:
        UsageError: `missing` is not empty.  The error names each program, and how to install it.
    """
    if missing:
        packages = " ".join(sorted({program.package for program in missing}))
        raise UsageError(
            f"this machine cannot make {scheme} hosts: "
            + "; ".join(f"no {program.tool} ({program.why})" for program in missing),
            remedy=f"Install what is missing, as root: apt-get install {packages}",
        )
