"""`onethrone hosts images`: the images behind `--hosts containers:5` and `--hosts vms:3`."""

from __future__ import annotations

import json

import click

from onethrone.harness import UsageError
from onethrone.harness.cli.extensible import add_plugin_commands
from onethrone.harness.cli.options import JSON
from onethrone.harness.hosts.provision.images import HostImage, Recipe, built_images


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


add_plugin_commands(images, "hosts images")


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
