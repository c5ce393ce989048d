"""What a new user tries that Onethrone cannot do gets an error that says where to go on."""

from __future__ import annotations

from pathlib import Path

import pytest

from onethrone.harness.hosts.provision import registry
from tests.support.outputs import command


@pytest.mark.parametrize("system", ["redis:7", "quay.io/coreos/etcd:v3.5"])
def test_an_image_is_named_and_leads_to_its_guide(system: str, capsys: pytest.CaptureFixture[str]) -> None:
    code, _, err = command(capsys, "run", "--system", system, "--hosts", "lab:3", "--dry-run")
    assert (code, repr(system) in err, "docs/compose.md" in err) == (254, True, True), err


def test_an_option_in_place_of_the_command_is_refused(capsys: pytest.CaptureFixture[str]) -> None:
    code, _, err = command(capsys, "--", "-1")
    assert (code, "No such option" in err) == (254, True), err


@pytest.mark.needs_plugins
def test_a_version_with_too_many_digits_for_an_integer_is_refused(capsys: pytest.CaptureFixture[str]) -> None:
    code, _, err = command(capsys, "failover", "--system", f"nats/version={'9' * 5000}")
    assert (code, "must be a version number" in err) == (254, True), err


@pytest.mark.slow
def test_a_mistyped_bug_is_refused_before_shrinking_begins(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    command(capsys, "simulate", "--seed", "1", "--bug", "half-quorum", "--results", tmp_path)
    code, _, err = command(capsys, "shrink", tmp_path / "latest", "--bug", "half-qorum")
    assert (code, err.splitlines()[0]) == (254, "onethrone: --bug half-qorum: unknown bug"), err


@pytest.mark.parametrize("fault_type", ["split-shard", "swipe"])
def test_a_fault_that_no_fault_type_does_gets_no_guess(
    fault_type: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "s.toml").write_text(f'[[fault]]\ntype = "{fault_type}"\n')
    for options in (("--schedule", tmp_path / "s.toml"), ("--faults", fault_type)):
        code, _, err = command(capsys, "run", *options, "--hosts", "lab:3", "--dry-run")
        assert (code, "did you mean" in err, "docs/limits.md" in err) == (254, False, True), err


@pytest.mark.parametrize(
    ("words", "hosts", "meant"),
    [
        ("run --system etcd --dry-run", "lab3", "lab:3"),
        ("run --system etcd --dry-run", "3", "lab:3"),
        pytest.param(
            "run --store etcd --candidate true --dry-run",
            "containers4",
            "containers:4",
            marks=pytest.mark.needs_plugins,
        ),
        ("campaign --system etcd --dry-run", "vms3", "vms:3"),
        pytest.param("failover --system etcd", "lab-5", "lab:5", marks=pytest.mark.needs_plugins),
        ("hosts check", "lab3", "lab:3"),
        ("hosts up --dir unused", "3", "lab:3"),
    ],
)
def test_a_lab_without_its_colon_is_not_taken_for_a_host(
    words: str, hosts: str, meant: str, capsys: pytest.CaptureFixture[str]
) -> None:
    code, _, err = command(capsys, *words.split(), "--hosts", hosts)
    assert (code, f"'{hosts}' was read as one host name" in err, f"Did you mean {meant}?" in err) == (254, True, True)


def test_a_real_host_may_have_a_name_like_a_lab() -> None:
    assert registry.parse("ssh:lab3").names == registry.parse("lab3", Path("ssh_config")).names == ("lab3",)
    assert registry.parse("lab1,lab2,lab3").names == ("lab1", "lab2", "lab3")


@pytest.mark.parametrize(
    ("words", "meant"),
    [
        ("rnu", "run"),
        ("help", "--help"),
        ("campain", "campaign"),
        pytest.param("system chekc", "check", marks=pytest.mark.needs_plugins),
        ("hosts dwon", "down"),
    ],
)
def test_a_mistyped_command_suggests_the_right_one(words: str, meant: str, capsys: pytest.CaptureFixture[str]) -> None:
    code, _, err = command(capsys, *words.split())
    assert (code, f"Did you mean '{meant}'?" in err) == (254, True), err


@pytest.mark.needs_plugins
def test_a_mistake_in_the_packages_of_a_plan_is_bad_input(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "plan.toml").write_text('hosts.make = "lab:3"\n[[packages]]\npython = 3\n')
    code, _, err = command(capsys, "run", "--plan", tmp_path / "plan.toml", "--dry-run")
    assert (code, "python" in err) == (254, True), err
