"""The interface of a provisioner, which turns a string such as "lab:5" into hosts that the harness reaches over SSH.

A *spec* says which hosts are wanted: their names, and the scheme of their provisioner. `up` turns a spec
into *hosts*: names, an OpenSSH config that knows them, and the addresses by which they reach each other. Nothing else
is exposed, so the rest of the harness cannot tell namespaces from machines in a rack.

    spec = registry.parse("lab:5")              # HostSpec("lab", ("n1", ..., "n5"))
    with registry.hosts_for(spec) as hosts:
        hosts.ssh_config                        # ssh -F <this> n1

The rules:

1.  A spec is checked when it is parsed, before anything is created; so are this machine's tools (`missing_tools`).
2.  Provisioned hosts end with the process that created them, even if it dies by SIGKILL. Only `persistent` hosts stay.
3.  `down` may be called twice, and after everything that created the hosts was killed. Then it removes what is left.

A new provisioner is one class. A plug-in declares an instance of it at the extension point `hosts`,
under the name of its scheme. Plug-ins import these names from `onethrone.hosts` (`docs/system-plug-ins.md`).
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
    """Describes which hosts are wanted.

    Attributes:
        scheme: The scheme of their provisioner, such as "lab".
        names: The host names, in the order of the server IDs.
        provisioned: Whether the provisioner creates the hosts. If False, they already exist and outlive every run.
        ssh_config: The OpenSSH config for existing hosts. None means the user's own config.
        image: The image to create the hosts from, in the provisioner's own syntax. Empty means its default.
    """

    scheme: str
    names: tuple[str, ...]
    provisioned: bool = True
    ssh_config: Path | None = None
    image: str = ""

    @property
    def text(self) -> str:
        """The string that parses to this spec. It does not include `ssh_config`."""
        if not self.provisioned:
            return ",".join(self.names)
        suffix = f"@{self.image}" if self.image else ""
        return f"{self.scheme}:{len(self.names)}{suffix}"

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
    """A command that freezes whole hosts and cuts their power (see `docs/faults.md`).

    Attributes:
        command: The command's argv. Onethrone appends a verb (freeze, thaw, power-off, power-on or status) and a host
            name.
        capabilities: What the command supports: "freeze", "power" or both.
    """

    command: tuple[str, ...]
    capabilities: tuple[str, ...] = ("freeze", "power")


@dataclass(frozen=True)
class Hosts:
    """A set of running hosts.

    Attributes:
        names: The host names, in the order of the server IDs.
        ssh_config: An OpenSSH config (ssh_config(5)) that defines every host. None means the user's own config.
        addresses: Maps each host name to the IP address at which the other hosts reach it. Onethrone discovers the
            address of any host that is not listed.
        directory: Where the provisioner keeps its files. Pass it to `down`. None if the provisioner created nothing.
        power_command: The command that freezes the hosts and cuts their power, if there is one.
        alike: Whether the hosts were just created from the same files, so that checking one of them is enough.
    """

    names: tuple[str, ...]
    ssh_config: Path | None
    addresses: Mapping[str, str] = field(default_factory=dict)
    directory: Path | None = None
    power_command: PowerCommand | None = None
    alike: bool = False


@dataclass(frozen=True)
class MissingTool:
    """A program that a provisioner needs, but that is not installed on this machine.

    Attributes:
        tool: The name of the program, such as "sshd".
        why: What it is needed for, as a noun phrase such as "SSH logins to the hosts".
        package: The Debian package that provides it.
    """

    tool: str
    why: str
    package: str


@dataclass(frozen=True)
class RunningHosts:
    """The hosts from one call to `up` that are still running, as `onethrone hosts list` shows them.

    Attributes:
        directory: The directory to pass to `down` to remove the hosts.
        hosts: The value that `up` returned.
        owner_pid: The process whose exit removes the hosts, or 0 if they are persistent.
        users: The running processes that use the hosts, such as "process 4711 (onethrone run --hosts lab:5)".
    """

    directory: Path
    hosts: Hosts
    owner_pid: int = 0
    users: tuple[str, ...] = ()


class Provisioner(Protocol):
    """Creates one type of hosts. A single instance serves all callers in a process."""

    scheme: str
    """The host type: the word before the colon in "lab:5"."""

    def parse(self, text: str) -> HostSpec:
        """Parse and validate a string that asks for hosts of this type. This creates nothing.

        Args:
            text: The whole string, with the scheme, such as "lab:5".

        Returns:
            The hosts that it asks for.

        Raises:
            UsageError: The string is invalid.
        """

    def missing_tools(self) -> Sequence[MissingTool]:
        """Check that this machine has the required programs. This is called before `up`.

        Returns:
            The programs that are missing, if any.
        """

    def up(self, spec: HostSpec, directory: Path | None = None, *, persistent: bool = False) -> Hosts:
        """Create the hosts, and return once all of them accept SSH logins.

        Args:
            spec: The result of `parse`, possibly with fewer names.
            directory: Where to keep the hosts' files. Default: a new directory.
            persistent: Whether the hosts keep running until `down` is called. Otherwise they must also be removed when
                this process exits, even if it is killed.

        Returns:
            The hosts, including the `directory` to pass to `down`.

        Raises:
            UsageError: The directory is in use, or this machine cannot create such hosts.
            HarnessError: Creating the hosts failed unexpectedly.
        """

    def down(self, directory: Path) -> bool:
        """Remove the hosts and all their files.

        This must be safe to call twice, and from another process after the one that created the hosts was killed.

        Args:
            directory: The `directory` of the hosts. It may belong to another provisioner, or to none.

        Returns:
            Whether the directory contained hosts of this type.

        Raises:
            HarnessError: Something could not be removed.
        """

    def list(self) -> Sequence[RunningHosts]:
        """Find the hosts of this type that are running on this machine.

        Returns:
            One entry for each call to `up` whose hosts are visible to this user.
        """


@runtime_checkable
class SupportsBuild(Protocol):
    """An optional interface for provisioners that may first need a slow build, such as of an image."""

    def pending_build(self, spec: HostSpec) -> str:
        """Describe what `up` has to build, so that the user knows why it is slow.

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
    problem = f"not {digits[:20]!r}" if digits else "but it is missing"
    raise UsageError(
        f"{text[:40]}: the number of hosts must be from 1 to {HOSTS_MAX}, {problem}",
        remedy=f"For example, use {scheme}:5.",
    )


def refuse_missing(scheme: str, missing: Sequence[MissingTool]) -> None:
    """Raise an error if required programs are missing on this machine.

    Args:
        scheme: The host type that needs the programs.
        missing: The result of `Provisioner.missing_tools`.

    Raises:
        UsageError: `missing` is not empty. The error names each program, and says how to install it.
    """
    if missing:
        packages = " ".join(sorted({program.package for program in missing}))
        raise UsageError(
            f"cannot create {scheme} hosts on this machine: "
            + "; ".join(f"{program.tool} is missing (needed for {program.why})" for program in missing),
            remedy=f"Install the missing packages as root: apt-get install {packages}",
        )
