"""Containers on this machine, with a Debian of their own: `containers:5`, `containers:3@trixie+zookeeper`.

They are hosts of a lab whose files come from an image (`images`), so what `supervisor` promises holds for them.  Unlike
other hosts of a lab, they are like ordinary containers: they have their own files and packages, a root with few
capabilities, and an sshd that listens.
"""

from __future__ import annotations

import shutil
from collections.abc import Sequence
from dataclasses import replace

from onethrone.harness.hosts.provision import container_host
from onethrone.harness.hosts.provision.images import TOOL, Recipe
from onethrone.harness.hosts.provision.interface import HostSpec, MissingTool
from onethrone.harness.hosts.provision.lab import TOOLS, LabProvisioner
from onethrone.harness.hosts.provision.linux import PATH


class ContainersProvisioner(LabProvisioner):
    """See `interface.Provisioner`, and `interface.SupportsBuild`."""

    scheme = "containers"
    tools: tuple[MissingTool, ...] = (
        *TOOLS,
        TOOL,
        MissingTool("nc", "SSH connections to the containers", "netcat-openbsd"),
    )
    engine: tuple[MissingTool, ...] = tuple(
        MissingTool(tool, "running the containers", tool) for tool in ("podman", "crun")
    )
    """What to install on a machine that has no engine at all."""

    def missing_tools(self) -> Sequence[MissingTool]:
        """The programs that this machine lacks.  Any one engine will do."""
        engine_tools = () if container_host.installed(PATH) else self.engine
        return [
            *super().missing_tools(),
            *(program for program in engine_tools if shutil.which(program.tool, path=PATH) is None),
        ]

    def parse(self, text: str) -> HostSpec:
        """ "containers:5@trixie+zookeeper" is five hosts of Debian 13, which also have the package `zookeeper`."""
        count, _, recipe = text.partition("@")
        return replace(super().parse(count), image=self.recipe(recipe).text)

    def recipe(self, text: str) -> Recipe:
        """What the hosts are made of, from the text after the @.  Raises UsageError."""
        return Recipe.parse(text)

    def pending_build(self, spec: HostSpec) -> str:
        """See `interface.SupportsBuild`."""
        recipe = self.recipe(spec.image)
        return (
            ""
            if recipe.is_built
            else f"building the image {recipe.name}; this takes a few minutes, and happens only once"
        )

    def image(self, spec: HostSpec) -> str:
        """The folder of the image, which is built if it is not there."""
        return str(self.recipe(spec.image).folder())


PROVISIONER = ContainersProvisioner()
