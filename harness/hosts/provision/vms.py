"""Provides hosts that are Debian virtual machines under qemu on this machine: `vms:3`, `vms:3@trixie`.

Like containers, they are lab hosts. Their own kernel allows more faults: for example, they can delay packets even if
this machine's kernel lacks the module. Without KVM they are slow.
"""

from __future__ import annotations

from onethrone.harness.hosts.provision.containers import ContainersProvisioner
from onethrone.harness.hosts.provision.images import TOOL, Recipe
from onethrone.harness.hosts.provision.interface import MissingTool
from onethrone.harness.hosts.provision.lab import TOOLS


class VmsProvisioner(ContainersProvisioner):
    """Creates labs of virtual machines. Implements `interface.Provisioner` and `interface.SupportsBuild`."""

    scheme = "vms"
    engine = ()
    tools = (
        *TOOLS,
        TOOL,
        MissingTool("qemu-system-x86_64", "running the virtual machines", "qemu-system-x86"),
        MissingTool("qemu-img", "the virtual disks", "qemu-utils"),
        MissingTool("nc", "SSH connections to the virtual machines", "netcat-openbsd"),
    )

    def recipe(self, text: str) -> Recipe:
        """Parses the text after the @ into the recipe of a bootable image. Raises UsageError."""
        return Recipe.parse(text, boots=True)


PROVISIONER = VmsProvisioner()
