"""`onethrone hosts images`: the images behind `--hosts containers:5`, `--hosts vms:3` and our Kubernetes pods."""

from __future__ import annotations

import json
import shlex
from pathlib import Path

import click

from onethrone.harness import UsageError
from onethrone.harness.cli.options import JSON
from onethrone.harness.hosts.provision.images import HostImage, Recipe, built_images
from onethrone.plugins.kubernetes.cluster import agent_image
from onethrone.plugins.kubernetes.plan.schema import DEFAULT_IMAGE


@click.group(short_help="Build, list and remove images for containers and VMs.")
def images() -> None:
    """Build, list and remove the Debian images for containers and virtual machines.

    \b
    Examples:
      # Build the container image for Debian trixie, and use it in a run
      onethrone hosts images build trixie
      onethrone run --hosts containers:5@trixie
      # Build an image with an extra Debian package
      onethrone hosts images build bookworm+zookeeper
      # Build the image for --hosts vms:3
      onethrone hosts images build --vm
      # Build the image for Onethrone's pods on Kubernetes
      onethrone hosts images kubernetes

    A run on containers or virtual machines builds its image automatically if it is missing.
    """


@images.command()
@click.argument("recipe", default="", metavar="[RELEASE+PACKAGE]")
@click.option("--vm", "boots", is_flag=True, help="Build an image for virtual machines instead of containers.")
@JSON
def build(recipe: str, boots: bool, as_json: bool) -> None:
    """Build an image ahead of time.

    \b
    Example:
      # Build Debian trixie with the zookeeper package
      onethrone hosts images build trixie+zookeeper

    RELEASE is bookworm (the default) or trixie. Both the release and the packages are optional.
    """
    _show([HostImage(Recipe.parse(recipe, boots=boots).folder())], as_json)


@images.command()
@click.argument("recipe", default="", metavar="[RELEASE+PACKAGE]")
@click.option(
    "--out",
    "output",
    type=click.Path(dir_okay=False, path_type=Path),
    default="onethrone-agent.tar",
    show_default=True,
    help="The image archive to write.",
)
@click.option("--containerfile", is_flag=True, help="Only print a Containerfile, to build the image with Docker.")
def kubernetes(recipe: str, output: Path, containerfile: bool) -> None:
    """Build the image for Onethrone's pods on Kubernetes.

    \b
    Example:
      # Build the image, and print how to load it into your cluster
      onethrone hosts images kubernetes

    Add Debian packages, as in +python3-psycopg2, if a command in your plan needs them.
    """
    if containerfile:
        click.echo(agent_image.containerfile(Recipe.parse(recipe)))
        return
    agent_image.write_archive(output, Recipe.parse(recipe))
    archive = shlex.quote(str(output))
    click.echo(f"Wrote {DEFAULT_IMAGE} to {output} ({output.stat().st_size / 1e6:.0f} MB). Load it into your cluster:")
    click.echo(f"  kind load image-archive {archive} --name CLUSTER")
    click.echo(f"  k3d image import {archive} --cluster CLUSTER")
    click.echo(f"  minikube image load {archive}")
    click.echo("For any other cluster, push it to your registry and set `image` in the plan's [kubernetes] table:")
    click.echo(f"  skopeo copy docker-archive:{archive} docker://REGISTRY/onethrone-agent:1")


@images.command(name="list")
@JSON
def list_(as_json: bool) -> None:
    """List the images on this machine."""
    _show(built_images(), as_json)


@images.command()
@click.argument("name")
def remove(name: str) -> None:
    """Remove an image.

    NAME is the name that `onethrone hosts images list` shows.
    """
    selected = [image for image in built_images() if image.path.name == name]
    if not selected:
        raise UsageError(f"there is no image {name!r}", remedy="Run `onethrone hosts images list` to see all images.")
    for image in selected:
        image.remove()
        click.echo(f"removed {image.path.name}")


def _show(selected: list[HostImage], as_json: bool) -> None:
    """Prints the name and size of each image, as text or as JSON."""
    if as_json:
        facts = [{"name": image.path.name, "path": str(image.path), "bytes": image.size_bytes} for image in selected]
        click.echo(json.dumps({"images": facts}))
        return
    for image in selected:
        click.echo(f"{image.path.name}  {image.size_bytes / 1e6:.0f} MB")
    if not selected:
        click.echo("there are no images")
