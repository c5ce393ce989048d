"""Both transports do what OpenSSH does, with real sshds: connect or not, as whom, with which key, knowing which key.

Where paramiko's transport does less than OpenSSH, it refuses, says what it cannot do, and names `--ssh openssh`.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator

import pytest

from tests.harness.hosts.ssh.variants import SAME, VARIANTS, Variant
from tests.harness.hosts.ssh.world import World


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[World]:
    with contextlib.ExitStack() as stack:
        yield World(tmp_path_factory.mktemp("w"), stack)


def test_there_are_as_many_variants_as_were_guaranteed() -> None:
    assert len(VARIANTS) >= 60


@pytest.mark.slow
@pytest.mark.parametrize("title", VARIANTS)
def test_it_is_as_openssh_does(world: World, title: str, monkeypatch: pytest.MonkeyPatch) -> None:
    variant = VARIANTS[title]
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    for variable, value in variant.environment.items():
        monkeypatch.setenv(variable, world.fill(value))
    name, known, config = world.fill(variant.name), world.fill(variant.known), complete(world, variant)
    oracle = world.oracle(world.write(config, known), name, os.environ)
    assert oracle.connected == variant.connects, oracle.output
    assert not oracle.connected or oracle.trail
    openssh = world.ours(world.write(config, known), name, "openssh")
    assert openssh == oracle, openssh.output
    paramiko = world.ours(world.write(config, known), name, "paramiko")
    assert "\udcfc" not in openssh.output + paramiko.output  # which no terminal takes
    if variant.paramiko == SAME:
        assert paramiko == oracle, paramiko.output
    else:
        assert not paramiko.connected
        assert "--ssh openssh" in paramiko.output


def complete(world: World, variant: Variant) -> bytes:
    """The variant's config with the block for all hosts, whose values hold where the variant has none."""
    lines = [variant.config, "Host *", " Port {port}", " GlobalKnownHostsFile /dev/null", " IdentitiesOnly no"]
    lines += [" UserKnownHostsFile {dir}/known_hosts", " ConnectTimeout 20"]
    # The one that OpenSSH likes best takes ten times as long.
    lines += [] if "KexAlgorithms" in variant.config else [" KexAlgorithms curve25519-sha256"]
    lines += [] if "IdentityFile" in variant.config else [" IdentityFile {dir}/right"]
    return world.fill("\n".join(lines) + "\n").encode("latin-1")
