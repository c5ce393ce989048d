"""Programs on hosts: they are uploaded once, checked before the run, recorded, bisected, and removed by `heal`."""

from __future__ import annotations

import hashlib
import json
import os
import platform
from collections.abc import Iterator
from pathlib import Path

import pytest

from onethrone.checker.history import read
from onethrone.checker.verdict import check
from onethrone.harness.hosts import STATE_DIRECTORY, leftovers, program_store, programs_on_host
from onethrone.harness.hosts.provision.lab import Lab
from onethrone.harness.hosts.ssh.remote import Remote
from onethrone.harness.runs import programs
from onethrone.harness.systems import registry
from onethrone.harness.systems.interface import Ensemble, Node
from onethrone.harness.systems.packages.program_cache import UnavailableProgram
from onethrone.harness.util.terminal.progress import Progress
from tests.support.lab_runs import assert_passed_unless_starved, latest_run, on_host, onethrone, uncertain_reasons
from tests.support.programs import CORRECT, TOY, USURPER, write_toy

pytestmark = [pytest.mark.lab, pytest.mark.slow]

STORE = f"{STATE_DIRECTORY}/programs"
KILL_FOLLOWERS = """{"schema": 3, "seed": 1, "servers": 3, "duration_s": 0.5, "calm_s": 0.1, "majority_at_s": 0.3,
"everyone_at_s": 0.4, "until": "converged",
"faults": [{"id": "f1", "type": "kill", "at_s": 0.1, "for_s": 0.1, "targets": "followers"}]}"""
FOREIGN_ELF = b"\x7fELF\x02\x01".ljust(18, b"\0") + (b"\xb7\0" if platform.machine() == "x86_64" else b"\x3e\0")


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    """It does not see the cache, so it needs uploads like hosts elsewhere."""
    with Lab.up(2) as lab:
        yield lab


@pytest.fixture(autouse=True)
def empty_cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))


@pytest.fixture
def remotes(lab: Lab) -> Iterator[dict[str, Remote]]:
    with Remote("n1", lab.ssh_config) as n1, Remote("n2", lab.ssh_config) as n2:
        yield {"n1": n1, "n2": n2}


def install(path: Path, remotes: dict[str, Remote], *, alike: bool = False) -> dict[str, programs.HostPrograms]:
    system = registry.create(str(path), None, Ensemble({name: Node(name, 1) for name in remotes}))
    privilege = dict.fromkeys(remotes, "")
    with programs.installed(remotes, privilege, system, STATE_DIRECTORY, Progress(), alike=alike) as hosts:
        return hosts


def test_an_upload_is_sent_once_and_stays_within_bounds_until_heal(
    lab: Lab, remotes: dict[str, Remote], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    remote, content = remotes["n1"], os.urandom(program_store.PART_BYTES + 1000)
    path = write_toy(tmp_path, {"1.1": content})
    for is_first in (True, False):
        host = install(path, {"n1": remote})["n1"]
        assert ("uploading 4 MB of programs to n1" in capsys.readouterr().err) == is_first
    output = on_host(lab, "n1", f'PATH={host.environment["PATH"]}; sha256sum "$(command -v thingd)"')
    assert output.split()[0] == hashlib.sha256(content).hexdigest()

    (used,) = (tree.name for tree in host.trees.values())
    host.link_into(f"{STATE_DIRECTORY}/a-run")
    old = [f"old-{number:016}" for number in range(programs_on_host.SPARE + 2)]
    on_host(lab, "n1", f"cd {STORE}; mkdir theirs {' '.join(old)}; touch -d yesterday {used} {old[0]} {old[1]}")
    write_toy(tmp_path, {"1.1": CORRECT})
    (new,) = (tree.name for tree in install(path, {"n1": remote})["n1"].trees.values())
    assert set(on_host(lab, "n1", f"ls {STORE}").split()) == {used, new, "theirs", *old[2:]}

    assert f"programs/{new}" in leftovers.clean(remote, STATE_DIRECTORY)["gone"]
    assert set(on_host(lab, "n1", f"ls {STORE}").split()) == {used, "theirs"}
    on_host(lab, "n1", f"rm -r {STATE_DIRECTORY}/a-run {STORE}/theirs")
    leftovers.clean(remote, STATE_DIRECTORY)
    assert on_host(lab, "n1", f"ls {STATE_DIRECTORY}; ls /run | grep onethrone-programs || true") == ""


def test_a_host_that_is_checked_through_its_twin_still_gets_its_programs(
    lab: Lab, remotes: dict[str, Remote], tmp_path: Path
) -> None:
    host = install(write_toy(tmp_path, {"1.1": CORRECT}), remotes, alike=True)["n2"]
    assert host.twin == "n1"
    host.link_into(f"{STATE_DIRECTORY}/a-run")
    assert on_host(lab, "n2", f"PATH={host.environment['PATH']}; command -v thingd").strip().endswith("/thingd")
    on_host(lab, "n2", f"rm -r {STATE_DIRECTORY}/a-run")
    for remote in remotes.values():
        leftovers.clean(remote, STATE_DIRECTORY)


def test_one_error_names_what_each_host_cannot_run(lab: Lab, remotes: dict[str, Remote], tmp_path: Path) -> None:
    path = write_toy(tmp_path, {"1.1": FOREIGN_ELF})
    entries = 'json = { debian = "python3" }\nnothingd = { debian = "nothing-server" }\n"/root/tool" = {}\n'
    path.write_text(TOY.replace("[programs]\n", f"[programs]\n{entries}").replace("exec thingd", "exec /tmp/thingd"))
    on_host(lab, "n1", "cp /bin/true /tmp/thingd; cp /bin/true /root/tool")
    with pytest.raises(UnavailableProgram) as refusal:
        install(path, remotes)
    first, second, third, fourth = refusal.value.message.splitlines()
    assert first == "n1, n2: nothingd is not installed"
    assert second == "n1, n2: the user nobody is not allowed to run /root/tool"
    assert third.startswith("n1, n2: thingd was built for ")
    assert fourth == "n2: /tmp/thingd is not installed"
    assert "apt-get install nothing-server" in refusal.value.remedy
    assert "lab hosts hide /tmp, /var/tmp, /home and /root" in refusal.value.remedy
    for remote in remotes.values():
        leftovers.clean(remote, STATE_DIRECTORY)


@pytest.mark.long_journey
def test_uploaded_releases_are_mixed_recorded_and_bisected(tmp_path: Path) -> None:
    path = write_toy(tmp_path, {"1.1": CORRECT, "1.2": USURPER, "1.3": FOREIGN_ELF})
    results = ("--results", tmp_path / "results")
    (tmp_path / "schedule.json").write_text(KILL_FOLLOWERS)
    mixed = ("--system", f"{path},n3={path}@1.2", "--hosts", "lab:3")
    result = onethrone("run", *mixed, "--schedule", tmp_path / "schedule.json", *results)
    assert result.returncode == 1, result.stdout + result.stderr
    assert "uploading" not in result.stderr, "a lab sees the cache"
    run = latest_run(tmp_path / "results")
    recorded = {program["sha256"]: program["hosts"] for program in next(iter(read(run))).value["programs"]}
    correct, usurper = (hashlib.sha256(text.encode()).hexdigest() for text in (CORRECT, USURPER))
    assert recorded == {correct: ["n1", "n2"], usurper: ["n3"]}
    assert 'n3 = "toy.toml@1.2"' in (run / "plan.toml").read_text()
    assert usurper[:16] in (run / "report.html").read_text()

    write_toy(tmp_path, {"1.2": CORRECT + "# fixed\n"})
    result = onethrone("run", "--schedule", run, *results)
    assert_passed_unless_starved(result, tmp_path / "results")
    assert result.stderr.count("thingd is a different build") == 1

    result = onethrone("bisect", run, "--system", path, "--versions", "1.1,1.3", "--runs", "1", "--json", *results)
    bisection = json.loads(result.stdout)
    (rerun,) = (tmp_path / "results").glob("bisect/2*/runs/1.1/2*/")
    verdict = check(rerun)
    assert not uncertain_reasons(verdict)
    assert [release["state"] for release in bisection["releases"]] == [
        "unknown" if verdict.inconclusive else "good",
        "unknown",
    ]
    assert "thingd was built for" in bisection["releases"][1]["skipped"]
