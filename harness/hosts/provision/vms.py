"""Virtual machines of qemu on this machine, with a Debian and a kernel of their own: `vms:3`, `vms:3@trixie`.

They are hosts of a lab, as containers are, and can do what a kernel of their own can: delay packets, for example, where
this machine's kernel lacks the module.  Without KVM they are slow.
"""

from __future__ import annotations

from onethrone.harness.hosts.provision.containers import ContainersProvisioner
from onethrone.harness.hosts.provision.images import TOOL, Recipe
from onethrone.harness.hosts.provision.interface import MissingTool
from onethrone.harness.hosts.provision.lab import TOOLS


class VmsProvisioner(ContainersProvisioner):
    """See `interface.Provisioner`, and `interface.SupportsBuild`."""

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
        return Recipe.parse(text, boots=True)


PROVISIONER = VmsProvisioner()
