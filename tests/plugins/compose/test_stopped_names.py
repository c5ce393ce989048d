"""What only a real lab shows: which names containers can look up, and that they start on overlayfs."""

from __future__ import annotations

import itertools
import subprocess
import sys
from pathlib import Path

import pytest

from tests.plugins.compose.runs import RESULTS, elsewhere, write  # noqa: F401 - a fixture
from tests.support import images
from tests.support.lab_runs import latest_run
from tests.support.sandbox import NEEDS_ROOT

pytestmark = [pytest.mark.lab, pytest.mark.compose, pytest.mark.timeout(600), NEEDS_ROOT]

WATCH = """
import socket, time
def resolves(name):
    try:
        return bool(socket.gethostbyname(name))
    except OSError:
        return False
while True:
    print(*(name for name in ("a", "b", "c") if resolves(name)), flush=True)
    time.sleep(0.1)
"""
SYSTEM = """compose = "compose.yaml"
members = ["a", "b", "c"]
patterns.leads = "I lead"
patterns.follows = "I follow (?P<leader>a)"
"""
FAULTS = [("pause", "b"), ("kill", "b"), ("stop", "c")]


def test_on_overlayfs_containers_start_and_lose_their_names_while_they_are_stopped() -> None:
    image = str(images.python().archive())
    lines = {"a": "I lead", "b": "I follow a", "c": "I follow a"}
    services = {
        name: {"image": image, "entrypoint": ["sh", "-c", f"trap exit TERM; echo {line}; sleep 999 & wait"]}
        for name, line in lines.items()
    }
    write(services | {"watch": {"image": image, "entrypoint": ["python3", "-c", WATCH]}})
    Path("names.toml").write_text(SYSTEM)
    faults = (f'[[fault]]\ntype = "{kind}"\ntargets = "{host}"\nfor = "3s"\n' for kind, host in FAULTS)
    Path("schedule.toml").write_text("".join(faults))
    script = 'mkdir l u w && mount -t overlay -o lowerdir=l,upperdir=u,workdir=w overlay /var/tmp && exec "$@"'
    run = [sys.executable, "-m", "onethrone", "run", "--system", "names.toml", "--schedule", "schedule.toml"]
    result = subprocess.run(
        ["unshare", "--mount", "sh", "-c", script, "sh", *run], capture_output=True, text=True, timeout=500, check=False
    )
    assert "is on overlayfs" in result.stderr, result.stderr
    seen = (latest_run(RESULTS) / "services/watch/service.log").read_text().splitlines()
    assert [line for line, _ in itertools.groupby(seen)][:5] == ["a b c", "a c", "a b c", "a b", "a b c"], result.stdout
