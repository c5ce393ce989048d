"""The provisioner for existing hosts, which Onethrone neither creates nor removes, and reaches by an OpenSSH config.

    parse("ssh:n1,n2,n3")   ->  HostSpec("ssh", ("n1", "n2", "n3"), provisioned=False)

The scheme may be left out ("n1,n2,n3"). Addresses, ports, keys and jump hosts belong in the OpenSSH config.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from onethrone.harness import UsageError
from onethrone.harness.hosts.provision.interface import Hosts, HostSpec, MissingTool, RunningHosts


class SshConfigProvisioner:
    """Implements `interface.Provisioner` for existing hosts. It creates and removes nothing."""

    scheme = "ssh"

    def parse(self, text: str) -> HostSpec:
        """Parses a string such as "ssh:n1,n2,n3". Raises UsageError for missing, invalid or duplicate names."""
        names = tuple(name.strip() for name in text.partition(":")[2].split(",") if name.strip())
        if not names:
            raise UsageError("no hosts were specified", remedy="Separate the host names with commas: n1,n2,n3.")
        for name in names:
            if ":" in name or name.startswith("-") or any(character.isspace() for character in name):
                remedy = "Use plain host names. Ports and addresses belong in the OpenSSH config (Port, HostName)."
                raise UsageError(f"{name!r} is not a valid host name", remedy=remedy)
        duplicates = [name for name in dict.fromkeys(names) if names.count(name) > 1]
        if duplicates:
            raise UsageError(f"duplicate host name: {', '.join(duplicates)}", remedy="List each host only once.")
        return HostSpec(self.scheme, names, provisioned=False)

    def missing_tools(self) -> Sequence[MissingTool]:
        """Returns no tools, because Onethrone has its own SSH client."""
        return ()

    def up(self, spec: HostSpec, directory: Path | None = None, *, persistent: bool = False) -> Hosts:
        """Returns the existing hosts. Raises UsageError for `directory` or `persistent`, which need new hosts."""
        if directory is not None or persistent:
            raise UsageError(f"{spec.text}: these hosts already exist, so there is nothing to create")
        return Hosts(spec.names, spec.ssh_config)

    def down(self, directory: Path) -> bool:
        """Returns False, because this provisioner has nothing to remove."""
        return False

    def list(self) -> Sequence[RunningHosts]:
        """Returns no hosts, because this provisioner creates none."""
        return ()


PROVISIONER = SshConfigProvisioner()
