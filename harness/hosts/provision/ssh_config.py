"""Hosts that exist: somebody else makes and ends them, and an OpenSSH config says how to reach them.

    parse("ssh:n1,n2,n3")   ->  HostSpec("ssh", ("n1", "n2", "n3"), provisioned=False)

The scheme may be left out ("n1,n2,n3").  Addresses, ports, keys and jump hosts belong in the OpenSSH config.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from onethrone.harness import UsageError
from onethrone.harness.hosts.provision.interface import Hosts, HostSpec, MissingTool, RunningHosts


class SshConfigProvisioner:
    """See `interface.Provisioner`.  It makes nothing, so there is nothing to end."""

    scheme = "ssh"

    def parse(self, text: str) -> HostSpec:
        """The names behind the scheme, with commas between them."""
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
        """Nothing: the harness speaks SSH itself."""
        return ()

    def up(self, spec: HostSpec, directory: Path | None = None, *, persistent: bool = False) -> Hosts:
        """The hosts as they are.  UsageError when something would have to be made."""
        if directory is not None or persistent:
            raise UsageError(f"{spec.text}: these hosts already exist, so there is nothing to create")
        return Hosts(spec.names, spec.ssh_config)

    def down(self, directory: Path) -> bool:
        """Nothing here was made."""
        return False

    def list(self) -> Sequence[RunningHosts]:
        """Nothing here was made."""
        return ()


PROVISIONER = SshConfigProvisioner()
