"""Runs each way of `syncing_program` under the supervisor of syncs, and cuts its power.

As a program, it does so on ext4, and prints as JSON how each way's files differ from what a real power cut leaves: a
copy of the disk, made while it is mounted.  That needs root, and a mount namespace of its own:

    unshare --mount python -m tests.nemesis.injector.disk.power_cut_trial FOLDER
"""

from __future__ import annotations

import contextlib
import json
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from onethrone.nemesis.injector.server.processes import Operation, ServerProcess, check_definition
from tests.nemesis.injector.disk import syncing_program
from tests.nemesis.injector.disk.syncing_program import WAYS, Files, files_in
from tests.support.injectors import wait_for

TRIES = 5
"""Maximum number of times that a way is tried on ext4.  Anybody's `sync` makes the real disk keep more."""


def finish(operation: Operation) -> dict[str, Any]:
    while True:
        try:
            time.sleep(next(operation))
        except StopIteration as stop:
            return dict(stop.value)


class Trial:
    """A server whose data is in `folder`/data, and whose output is in `output`."""

    def __init__(self, folder: Path, output: Path) -> None:
        self.data, self.output = folder / "data", output
        self.data.mkdir(parents=True)
        definition = {
            "argv": ["true"],
            "cwd": str(self.data),
            "stdout": str(output),
            "stderr": str(output),
            "syncs": {"wrap_at": 0, "snapshots": True},
            "data": {"path": "data", "installed": ["data/server.log"]},
        }
        self.events: dict[str, dict[str, Any]] = {}
        """The latest of each name."""
        self.server = ServerProcess(str(folder / "injector"), check_definition(definition), self._on_event)

    def _on_event(self, name: str, **fields: Any) -> None:
        self.events[name] = fields

    def start(self, *argv: str) -> None:
        finish(self.server.kill("kill"))
        self.output.write_text("")
        self.server.definition["argv"] = list(argv)
        finish(self.server.start())

    def run(self, *arguments: str) -> None:
        """Start Python with these arguments, and wait until it prints "done"."""
        self.start(sys.executable, "-S", *arguments)
        assert wait_for(self.output.read_text, "it has written").startswith("done"), self.output.read_text()

    def ask(self, do: str, **fields: Any) -> dict[str, Any]:
        assert self.server.syncs is not None
        return finish(self.server.syncs.ask(do, **fields))

    def cut(self) -> dict[str, Any]:
        finish(self.server.kill("kill"))
        return self.ask("lose")

    def close(self) -> None:
        finish(self.server.end("kill"))


@contextlib.contextmanager
def mounted(image: Path, options: str = "loop") -> Iterator[Path]:
    folder = image.with_suffix(".mounted")
    folder.mkdir(exist_ok=True)
    subprocess.run(["mount", "-o", options, image, folder], check=True, timeout=60)
    try:
        yield folder
    finally:
        subprocess.run(["umount", "--lazy", folder], check=True, timeout=60)


def on_ext4(scratch: Path, disk: Path, way: str, name: str) -> tuple[Files, Files]:
    """What the model leaves, and what the disk has."""
    copy = scratch / f"{name}.img"
    with contextlib.closing(Trial(disk / name, scratch / "output")) as trial:
        subprocess.run(["sync", "--file-system", disk], check=True, timeout=60)
        trial.run(syncing_program.__file__, way)
        subprocess.run(["cp", "--sparse=always", scratch / "disk.img", copy], check=True, timeout=60)
        trial.cut()
    with mounted(copy) as crashed:
        files = files_in(trial.data), files_in(crashed / name / "data")
    copy.unlink()
    return files


def differences(scratch: Path) -> Iterator[tuple[str, list[str]]]:
    image = scratch / "disk.img"
    subprocess.run(["mkfs.ext4", "-q", "-b", "4096", image, "512M"], check=True, timeout=60, stdout=sys.stderr)
    with mounted(image, "loop,commit=600") as disk:
        for way in WAYS:
            for attempt in range(TRIES):
                model, real = on_ext4(scratch, disk, way, f"{way}-{attempt}")
                if model == real:
                    break
            yield way, [name for name in sorted({*model, *real}) if model.get(name) != real.get(name)]


if __name__ == "__main__":
    print(json.dumps(dict(differences(Path(sys.argv[1])))))
