"""`onethrone hosts images kubernetes`: builds the image for Onethrone's own pods."""

from __future__ import annotations

import shlex
from pathlib import Path

import click

from onethrone.harness.hosts.provision.images import Recipe


@click.command()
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
    # Not at the top, because every `onethrone hosts` command imports this module.
    from onethrone.plugins.kubernetes.cluster import agent_image
    from onethrone.plugins.kubernetes.plan.schema import DEFAULT_IMAGE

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
