"""Programs for tests: a conda channel and a package index on disk, and a toy system that is uploaded."""

from __future__ import annotations

import hashlib
import io
import json
import tarfile
import zipfile
from collections.abc import Mapping, Sequence
from pathlib import Path

from onethrone.harness.systems.interface import Ensemble, Node
from onethrone.harness.systems.packages.program_cache import Contents, HostPlatform

HOST = HostPlatform("x86_64", "3.9.2", "2.31")
NEEDS = """native; python_full_version == "3.9.2" and python_version == "3.9" and platform_machine == "aarch64"
Requires-Dist: missing; python_version >= '3.11'"""
ENSEMBLE = Ensemble({"n1": Node("n1", 1)})
PLACEHOLDER = "/opt/anaconda1anaconda2anaconda3"

TOY = r"""
detect_s = 0.5
start = "exec thingd {host}"

[settings]
version = "1.1"

[programs]
thingd = { upload = "builds/{version}/thingd" }

[patterns]
leads = 'leader is {id} in epoch (?P<epoch>\d+)'
follows = 'leader is (?P<leader>\w+) in epoch (?P<epoch>\d+)'

[guarantees]
unique-leader = "always"
convergence = "60s"
"""
CORRECT = '#!/bin/sh\nwhile true; do echo "leader is n1 in epoch 1"; sleep 0.2; done\n'
USURPER = CORRECT.replace("while", '[ ! -e begun ] || echo "leader is $1 in epoch 1"; touch begun\nwhile')
"""After a restart it takes epoch 1 for itself, for a moment."""


def write_toy(folder: Path, builds: Mapping[str, str | bytes]) -> Path:
    """The toy's file, with the content of its program by version."""
    for version, content in builds.items():
        (folder / "builds" / version).mkdir(parents=True, exist_ok=True)
        (folder / "builds" / version / "thingd").write_bytes(content.encode() if isinstance(content, str) else content)
    (folder / "toy.toml").write_text(TOY)
    return folder / "toy.toml"


def add_conda_package(
    channel: Path, name: str, version: str, files: Mapping[str, str], depends: Sequence[str] = ()
) -> None:
    index = {
        "name": name,
        "version": version,
        "build": "0",
        "build_number": 0,
        "depends": depends,
        "subdir": "linux-64",
    }
    relocated = {"file_mode": "text", "prefix_placeholder": PLACEHOLDER}
    paths = [{"_path": path, "path_type": "hardlink", **relocated} for path in files]
    info = {"info/index.json": json.dumps(index), "info/paths.json": json.dumps({"paths": paths, "paths_version": 1})}
    for subdir in ("linux-64", "noarch"):
        if not (channel / subdir).exists():
            (channel / subdir).mkdir(parents=True)
            (channel / subdir / "repodata.json").write_text(json.dumps({"info": {"subdir": subdir}, "packages": {}}))
    archive = channel / "linux-64" / f"{name}-{version}-0.tar.bz2"
    with tarfile.open(archive, "w:bz2") as tar:
        for path, text in {**info, **files}.items():
            member = tarfile.TarInfo(path)
            member.size, member.mode = len(text), 0o700
            tar.addfile(member, io.BytesIO(text.encode()))
    repodata = json.loads(archive.with_name("repodata.json").read_text())
    repodata["packages"][archive.name] = index | {"sha256": hashlib.sha256(archive.read_bytes()).hexdigest()}
    archive.with_name("repodata.json").write_text(json.dumps(repodata))


def add_wheel(index: Path, name: str, tag: str, source: str, requires: str = "", version: str = "1.0") -> None:
    """A release of a module, with a command of the same name that calls its `main`."""
    info = f"{name}-{version}.dist-info"
    index.mkdir(exist_ok=True)
    with zipfile.ZipFile(index / f"{name}-{version}-{tag}.whl", "w") as wheel:
        wheel.writestr(f"{name}.py", source)
        metadata = f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n"
        wheel.writestr(f"{info}/METADATA", metadata + (f"Requires-Dist: {requires}\n" if requires else ""))
        wheel.writestr(f"{info}/WHEEL", f"Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: {tag}\n")
        wheel.writestr(f"{info}/entry_points.txt", f"[console_scripts]\n{name} = {name}:main\n")
        wheel.writestr(f"{info}/RECORD", "")


def build(folder: Path, text: str = "1234") -> Contents:
    folder.mkdir()
    (folder / "file").write_text(text)
    return Contents("1", hashlib.sha256(text.encode()).hexdigest())
