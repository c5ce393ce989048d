"""`onethrone heal` undoes what runs left on a host, and what a live one does there only by --force."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from typing import Any

import pytest

from onethrone.harness import UsageError
from onethrone.harness.hosts.provision.lab import Lab
from onethrone.harness.hosts.ssh.remote import Remote
from onethrone.harness.plan.hosts import HostsPlan
from onethrone.harness.runs import consent
from onethrone.harness.util.formats import pyz
from onethrone.nemesis.injector import ARCHIVE
from tests.support.paths import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.slow]

RUNS = "/var/lib/onethrone"
LOST, OLD, YOUNG = (f"{name}-20261225T120000Z" for name in ("lost", "old", "young"))
NOTHING: dict[str, dict[str, str]] = {"gone": {}, "live": {}, "needed": {}, "stuck": {}}


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with Lab.up(1) as lab:
        yield lab


@pytest.fixture
def host(lab: Lab) -> Iterator[Remote]:
    with Remote("n1", lab.ssh_config) as remote:
        yield remote
        remote.run(f"rm -rf {RUNS}/*")


def cleaned(lab: Lab, *argv: str, code: int = 0) -> Any:
    command = ["heal", "-F", str(lab.ssh_config), "--json", *argv]
    done = subprocess.run(
        [sys.executable, "-c", "from onethrone.harness.cli import main; main()", *command],
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
        env=os.environ | {"PYTHONPATH": str(ROOT)},
    )
    assert done.returncode == code, done.stderr
    return json.loads(done.stdout)


def test_hosts_that_onethrone_made_need_no_consent(lab: Lab) -> None:
    consent.check(HostsPlan(names=("n1",), ssh_config=str(lab.ssh_config)))
    with pytest.raises(UsageError, match="inject faults on n2, which"):
        consent.check(HostsPlan(names=("n1", "n2"), allowed=("n1",), ssh_config=str(lab.ssh_config)))


def test_a_folder_whose_state_was_lost_with_the_power_can_be_removed(lab: Lab, host: Remote) -> None:
    host.run(f"mkdir -p {RUNS}/{LOST}/injector && touch {RUNS}/{LOST}/injector/state.json")
    assert cleaned(lab, "--force") == {"n1": NOTHING | {"gone": {LOST: ""}}}


def test_a_folder_goes_when_its_injector_and_watchdog_were_killed_and_not_before(lab: Lab, host: Remote) -> None:
    injector = f"{RUNS}/killed/injector"
    host.put(pyz.build("onethrone.nemesis.injector"), f"{injector}/{ARCHIVE}")
    host.run(f"python3 {injector}/{ARCHIVE} serve --dir {injector} --heal-after 600")
    live = cleaned(lab, code=254)["n1"]
    assert live == {**NOTHING, "live": {"killed": "its injector is running"}}
    host.run("nft add table inet onethrone")  # as a fault that is in force
    state = json.loads(host.run(f"cat {injector}/state.json").text)
    host.run(f"sed -i 's/^{{/{{\"table\": true, /' {injector}/state.json")
    host.run("kill -9 " + " ".join(str(pid) for pid, _ in state["injector"]))
    assert cleaned(lab)["n1"] == {**NOTHING, "gone": {"killed": ""}}
    assert host.run(f"ls {RUNS}; nft list tables").text == ""


def test_a_run_that_is_at_work_ends_by_force_and_its_faults_with_it(lab: Lab, host: Remote) -> None:
    injector = f"{RUNS}/alive/injector"
    host.put(pyz.build("onethrone.nemesis.injector"), f"{injector}/{ARCHIVE}")
    host.run(f"python3 {injector}/{ARCHIVE} serve --dir {injector} --heal-after 600")
    host.run("nft add table inet onethrone")  # which no state knows of
    assert cleaned(lab, "--force")["n1"] == {**NOTHING, "gone": {"alive": "", "table inet onethrone": ""}}
    assert host.run(f"ls {RUNS}; nft list tables; pgrep -f onethrone-injecto[r] || true").text == ""


def test_a_folder_without_an_injector_is_left_to_its_run_while_it_is_young(lab: Lab, host: Remote) -> None:
    host.run(f"mkdir -p {RUNS}/{YOUNG}/injector {RUNS}/{OLD}/injector {RUNS}/not-a-run")
    host.run(f"touch -d '1 hour ago' {RUNS}/{OLD}/injector")
    outcome = cleaned(lab)["n1"]
    assert outcome == {**NOTHING, "gone": {OLD: ""}, "needed": {YOUNG: "it is less than 15 minutes old"}}
    assert host.run(f"ls {RUNS}").text.split() == ["not-a-run", YOUNG]


HOLD = """
import socket, time
name = socket.socket(socket.AF_UNIX)
name.bind("\\0onethrone-injector")
print("held", flush=True)
time.sleep(2.5)
"""


def test_rules_go_though_the_injector_that_was_ended_takes_a_moment_to_be_gone(lab: Lab, host: Remote) -> None:
    host.run(f"mkdir -p {RUNS}/{OLD}/injector && touch -d '1 hour ago' {RUNS}/{OLD}/injector")
    host.run("nft add table inet onethrone")
    dying = host.spawn(["python3", "-c", HOLD])
    assert dying.read_line(30) == b"held"
    assert cleaned(lab)["n1"] == {**NOTHING, "gone": {OLD: "", "table inet onethrone": ""}}


def test_a_host_that_cannot_be_cleaned_is_named_and_the_exit_code_says_so(lab: Lab) -> None:
    outcome = cleaned(lab, "--directory", "/proc/no", code=255)
    assert "/proc/no" in json.dumps(outcome["n1"]["stuck"])
