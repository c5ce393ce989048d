"""`onethrone hosts images`: the images behind `--hosts containers:5` and `--hosts vms:3`."""

from __future__ import annotations

import json

import click

from onethrone.harness import UsageError
from onethrone.harness.cli.options import JSON
from onethrone.harness.hosts.provision.images import Image, Recipe, built


@click.group(short_help="Build, list and remove images for containers and VMs.")
def images() -> None:
    """Build, list and remove the Debian images for containers and virtual machines.

    A run builds the image that it needs, if it is not there.

    \b
      onethrone hosts images build trixie
      onethrone hosts images build bookworm+zookeeper   with one more package
      onethrone hosts images build --vm                 for --hosts vms:3
      onethrone run --hosts containers:5@trixie
    """


@images.command()
@click.argument("recipe", default="", metavar="[RELEASE+PACKAGE]")
@click.option("--vm", "boots", is_flag=True, help="Build it for virtual machines. Default: for containers.")
@JSON
def build(recipe: str, boots: bool, as_json: bool) -> None:
    """Build an image now, before a run needs it.

    A release is bookworm (the default) or trixie. The release and the packages are optional.
    """
    _show([Image(Recipe.parse(recipe, boots=boots).folder())], as_json)


@images.command(name="list")
@JSON
def list_(as_json: bool) -> None:
    """List the images on this machine."""
    _show(built(), as_json)


@images.command()
@click.argument("name")
def remove(name: str) -> None:
    """Remove an image, by its name in `onethrone hosts images list`."""
    selected = [image for image in built() if image.path.name == name]
    if not selected:
        raise UsageError(f"there is no image {name!r}", remedy="`onethrone hosts images list` shows all.")
    for image in selected:
        image.remove()
        click.echo(f"{image.path.name} is gone")


def _show(selected: list[Image], as_json: bool) -> None:
    if as_json:
        facts = [{"name": image.path.name, "path": str(image.path), "bytes": image.size_bytes} for image in selected]
        click.echo(json.dumps({"images": facts}))
        return
    for image in selected:
        click.echo(f"{image.path.name}  {image.size_bytes / 1e6:.0f} MB")
    if not selected:
        click.echo("there are no images")
