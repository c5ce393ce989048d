"""Provides hosts that are Debian containers on this machine: `containers:5`, `containers:3@trixie+zookeeper`.

They are lab hosts whose files come from an image (`images`), so `supervisor` cleans them up like any other lab. Unlike
plain lab hosts, they have their own files and packages, a root user with few capabilities, and a listening sshd.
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
    """Creates labs whose hosts are containers. Implements `interface.Provisioner` and `interface.SupportsBuild`."""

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
        """Returns the required programs that are not installed. Any one container engine is enough."""
        engine_tools = () if container_host.installed(PATH) else self.engine
        return [
            *super().missing_tools(),
            *(program for program in engine_tools if shutil.which(program.tool, path=PATH) is None),
        ]

    def parse(self, text: str) -> HostSpec:
        """Parses a string like "containers:5@trixie+zookeeper": five Debian 13 hosts with the package `zookeeper`."""
        count, _, recipe = text.partition("@")
        return replace(super().parse(count), image=self.recipe(recipe).text)

    def recipe(self, text: str) -> Recipe:
        """Parses the text after the @ into the recipe of the hosts' image. Raises UsageError."""
        return Recipe.parse(text)

    def pending_build(self, spec: HostSpec) -> str:
        """Returns a message for the user if the image must be built first, and otherwise ""."""
        recipe = self.recipe(spec.image)
        return (
            ""
            if recipe.is_built
            else f"building the image {recipe.name}; this takes a few minutes, and happens only once"
        )

    def image(self, spec: HostSpec) -> str:
        """Returns the folder of the hosts' image, after building the image if necessary."""
        return str(self.recipe(spec.image).folder())


PROVISIONER = ContainersProvisioner()
