"""Runs probe/compose.yaml in Docker and in a lab, and compares what its containers see.

The lab takes its images from Docker's store.  docs/compose-files.md explains the KNOWN_DIFFERENCES that users notice.
"""

from __future__ import annotations

import shutil
import struct
from pathlib import Path

import pytest

from onethrone.plugins.images import tools
from tests.plugins.compose.runs import RESULTS, elsewhere, engine, run  # noqa: F401 - fixtures
from tests.support import images
from tests.support.docker_engine import Engine, unpacked_packages
from tests.support.lab_runs import assert_passed_unless_starved, latest_run
from tests.support.sandbox import NEEDS_ROOT

pytestmark = [pytest.mark.compose, NEEDS_ROOT]

PROBES = ("root", "user", "tuned")
KNOWN_DIFFERENCES = {
    "no MKNOD": "capPrm capEff capBnd",
    "no packet sockets": "packet_socket",
    "the default host name is the service's name": "hostname hostname_f etc_hostname reverse_own",
    "localhost is only IPv4": "etc_hosts",
    "no ndots:0, which matters only with search domains": "resolv_conf",
    "reverse lookups give the lab's names": "reverse_peer",
    "there is no gateway": "default_route",
    "loopback has ::1, as from Docker 26 on": "ipv6_addresses",
    "only network sysctls are set": "shmmni",
    "crun adds /dev/core, and remounts /proc/sys with fewer flags": "dev mount_/proc/sys",
    "a tmpfs has 1 GB by default": "size_/scratch",
    "there are no cgroups": "cgroups",
    "mounted files belong to the container's user": "owner_/probe/probe.sh owner_/run/secrets/token",
    "a lab lets every user ping, as Docker does unless it is rootless": "ping_group_range ping_iputils ping_setuid",
}


def probe_image() -> images.Image:
    """Python, the three ways in which distributions install `ping`, and folders for volumes to cover."""
    (ping,) = [path for path in unpacked_packages().rglob("bin/ping") if not path.is_symlink()]
    net_raw = {"SCHILY.xattr.security.capability": struct.pack("<5I", 0x02000001, 1 << 13, 0, 0, 0).decode()}
    contents = [
        images.member("opt/"),
        images.member("opt/ping", ping.read_bytes()),
        images.member("opt/ping-setuid", ping.read_bytes(), mode=0o4755),
        images.member("opt/ping-setcap", ping.read_bytes(), pax_headers=net_raw),
        images.member("shared/", mode=0o777),
        images.member("scratch/", mode=0o775),
    ]
    for folder in ("seeded", "uncopied", "image-volume"):
        contents.append(images.member(f"{folder}/", uid=1001, gid=1001, mode=0o775))
        contents.append(images.member(f"{folder}/file", "x", uid=1001, mode=0o640))
    base = images.Image("probe", [*images.python().layers, images.installed(ping)], images.python().config)
    return base.derive("probe", contents, Volumes={"/image-volume": {}})


def observations(output: str) -> dict[str, str]:
    seen = dict(line.partition("=")[::2] for line in output.splitlines())
    assert seen.get("done") == "yes", output
    return seen


@pytest.mark.lab
def test_containers_differ_from_docker_only_as_documented(engine: Engine) -> None:  # noqa: F811
    shutil.copytree(Path(__file__).with_name("probe"), ".", dirs_exist_ok=True)
    for image in (probe_image(), images.etcd()):
        engine.run("docker", "load", "--input", image.archive())
    engine.run(*tools.command("docker-compose"), "up", "--detach", *PROBES)
    engine.run("docker", "wait", *(f"probe-{name}-1" for name in PROBES))
    assert_passed_unless_starved(run('[[fault]]\ntype = "kill"\ntargets = "leader"\nuntil = "converged"\n'), RESULTS)

    differences: dict[str, list[str]] = {}
    for name in PROBES:
        in_docker = observations(engine.run("docker", "logs", f"probe-{name}-1"))
        in_lab = observations((latest_run(RESULTS) / "services" / name / "service.log").read_text())
        for key, value in in_docker.items():
            if in_lab.get(key) != value:
                differences.setdefault(key, []).append(f"{name}: {value!r} in Docker, {in_lab.get(key)!r} in a lab")
    known = set(" ".join(KNOWN_DIFFERENCES.values()).split())
    assert {key: texts for key, texts in differences.items() if key not in known} == {}
    assert known - differences.keys() <= {"ipv6_addresses"}, "these are no differences any more"
