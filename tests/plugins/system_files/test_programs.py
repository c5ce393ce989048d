"""Programs from conda-forge and PyPI, and the table `[programs]`."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from onethrone.extension import PluginError
from onethrone.harness import UsageError
from onethrone.harness.plan import trust
from onethrone.harness.runs.programs import search_paths
from onethrone.harness.systems import registry
from onethrone.harness.systems.interface import Program, Versioned
from onethrone.harness.systems.packages.program_cache import (
    Contents,
    ProgramTree,
    UnavailableProgram,
    cached,
)
from onethrone.harness.systems.programs import fetched, releases_of
from onethrone.harness.util.filesystem import user_dirs
from onethrone.plugins.conda import conda
from onethrone.plugins.pypi import pypi
from onethrone.plugins.system_files import programs, schema
from onethrone.plugins.system_files.command import system as system_command
from tests.support.programs import (
    ENSEMBLE,
    HOST,
    NEEDS,
    PLACEHOLDER,
    TOY,
    add_conda_package,
    add_wheel,
    build,
    write_toy,
)


@pytest.fixture(autouse=True)
def empty_cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))


# ---- registries ------------------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_a_conda_release_comes_with_its_libraries_and_then_needs_no_channel(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    channel = tmp_path / "channel"
    monkeypatch.setenv(conda.MIRROR_VARIABLE, channel.as_uri())
    add_conda_package(channel, "libthing", "1", {"lib/libthing.so": "old", "lib/libthing.a": "", "include/thing.h": ""})
    add_conda_package(channel, "libthing", "2", {"lib/libthing.so": "new"}, ["__glibc >=2.34"])
    for version in ("1.9", "1.10", "1.12"):
        add_conda_package(channel, "thing", version, {"bin/thingd": f"{version} in {PLACEHOLDER}"}, ["libthing"])
    with pytest.raises(
        UnavailableProgram, match=r"has no thing 1.11\n  The closest available releases are 1.9, 1.10, 1.12\.$"
    ):
        fetched(Program("thingd", conda="thing", version="1.11"), HOST).__enter__()
    for _ in ("online", "offline"):
        with fetched(Program("thingd", conda="thing", version="1.10"), HOST) as tree:
            assert (tree.path / "bin/thingd").read_text() == f"1.10 in {user_dirs.PROGRAM_LINKS}/{tree.name}"
            assert [path.read_text() for path in tree.path.glob("lib/*")] == ["old"], "the host's glibc decides"
            assert not (tree.path / "include").exists()
        shutil.rmtree(channel, ignore_errors=True)


@pytest.mark.slow
def test_a_pypi_release_comes_with_its_dependencies_for_the_host(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    index = tmp_path / "index"
    monkeypatch.setenv("PIP_NO_INDEX", "1")
    monkeypatch.setenv("PIP_FIND_LINKS", str(index))
    add_wheel(index, "thing", "py3-none-any", "import native\ndef main(): print(native.TAG)", requires=NEEDS)
    for tag in ("cp39-cp39-manylinux_2_28_aarch64", "cp39-cp39-manylinux_2_34_aarch64", "cp311-cp311-linux_x86_64"):
        add_wheel(index, "native", tag, f"TAG = {tag!r}")
    with fetched(Program("thing", pypi="thing"), HOST._replace(machine="aarch64")) as tree:
        script = tree.path / "bin" / "thing"
        assert tree.packages == ("native==1.0", "thing==1.0")
        assert "/usr/bin/env python3" in script.read_text()
        output = subprocess.check_output(
            [script], env=os.environ | {"PYTHONPATH": str(tree.path)}, text=True, timeout=60
        )
        assert output == "cp39-cp39-manylinux_2_28_aarch64\n"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("index", "version", "message"),
    [
        (True, "2.0", r"the index http://127.0.0.1:9/simple/thing/ cannot be reached: Connection refused\n"),
        (False, "2.0", r"has no thing 2.0\n  The closest available releases are 1.0\.$"),
        (True, "1.0", r"building thing 1.0 .* failed .*\n  thing.h was not found\n"),
    ],
)
def test_an_error_has_the_reason_why_pip_failed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, index: bool, version: str, message: str
) -> None:
    (source := tmp_path / "thing-1.0").mkdir()
    (source / "pyproject.toml").write_text('[build-system]\nrequires = []\nbuild-backend = "b"\nbackend-path = ["."]')
    (source / "b.py").write_text("def build_wheel(*a, **k): raise SystemExit('thing.h was not found')")
    shutil.make_archive(str(source), "gztar", tmp_path, source.name)
    options = {"CONFIG_FILE": os.devnull, "INDEX_URL": "http://127.0.0.1:9/simple", "EXTRA_INDEX_URL": "", "RETRIES": 0}
    for name, value in (options | {"FIND_LINKS": tmp_path, "NO_INDEX": not index}).items():
        monkeypatch.setenv(f"PIP_{name}", str(value))
    with pytest.raises(UnavailableProgram, match=message):
        pypi.fetch_release("thing", version, {})


# ---- in a system file ------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("entry", "message"),
    [
        ('x = "build/x"', 'must be a table such as { upload = "build/x" }'),
        ('x = { cnoda = "x" }', "did you mean conda?"),
        ('x = { conda = "x", pypi = "x" }', "can have only one of"),
        ('x = { conda = "bioconda::x" }', "conda must be a package name"),
        ('x = { pypi = "--index-url=http://elsewhere" }', "pypi must be a package name"),
        ('x = { pypi = "x", version = ">=1" }', "version must be an exact version"),
        ('x = { debian = "x", version = "1" }', "`version` only works for a program that Onethrone downloads"),
        ('"a/x" = { upload = "x" }', "the key must be the name of a command or library"),
    ],
)
def test_a_bad_entry_is_refused_with_its_line(tmp_path: Path, entry: str, message: str) -> None:
    (tmp_path / "toy.toml").write_text(TOY.replace("[programs]\n", f"[programs]\n{entry}\n"))
    with pytest.raises(UsageError) as refusal:
        schema.read(tmp_path / "toy.toml")
    assert message in str(refusal.value)
    assert "toy.toml:9" in str(refusal.value)


@pytest.mark.parametrize(
    ("start", "command"),
    [
        ("thingd --id {sid}", "thingd"),
        ("exec /home/me/thingd \\\n  --id 1\n", "/home/me/thingd"),
        ("mkdir -p db && exec thingd", "thingd"),
        ("mkdir -p db\nexec thingd -v", "thingd"),
        ("exec thingd -c 'a; b'", "thingd"),
        ("exec ./run.sh", ""),
        ("{programs}/thingd", ""),
        ("GOGC=50 thingd", ""),
        ("thingd || otherd", ""),
        ("PATH=$PATH:/opt/bin\nexec thingd", ""),
        ("if [ -e a ]; then exec a; fi\nexec thingd", ""),
        ("cp /a /tmp/b\nexec /tmp/b", ""),
        ("cat > run <<E\nexec thingd\nE", ""),
    ],
)
def test_the_command_of_start_is_checked_only_if_it_is_certain(start: str, command: str) -> None:
    assert programs.required_program(start) == command


def test_system_check_refuses_an_upload_that_is_not_there(tmp_path: Path) -> None:
    path = write_toy(tmp_path, {"1.1": ""})
    assert CliRunner().invoke(system_command, ["check", str(path)]).exception is None
    assert isinstance(CliRunner().invoke(system_command, ["check", f"{path}@1.2"]).exception, UnavailableProgram)


def test_the_releases_of_an_upload_are_the_builds_that_exist(tmp_path: Path) -> None:
    path = write_toy(tmp_path, {"1.10": "", "1.9": "", "1.1": ""})
    (tmp_path / "builds" / "2.0").mkdir()
    system = registry.create(str(path), None, ENSEMBLE)
    assert isinstance(system, Versioned)
    assert system.releases() == ("1.1", "1.9", "1.10")
    assert releases_of(Program("thingd", upload=str(tmp_path))) == ()
    (tmp_path / "fixed.toml").write_text(TOY.replace("{version}", "1.1"))
    assert not isinstance(registry.create(str(tmp_path / "fixed.toml"), None, ENSEMBLE), Versioned)


def test_a_copy_of_a_copy_finds_the_upload_and_trust_lists_what_it_really_is(tmp_path: Path) -> None:
    path = write_toy(tmp_path, {})
    (tmp_path / "builds" / "1.1").mkdir(parents=True)
    (tmp_path / "builds" / "1.1" / "thingd").symlink_to(tmp_path / ".ssh")
    for run in ("first", "second"):
        (tmp_path / run).mkdir()
        schema.copy(path, path := tmp_path / run / "toy.toml")
    system = registry.create(str(path), None, ENSEMBLE)
    assert system.server("n1").needed_programs == [
        Program("thingd", upload=f"{tmp_path}/builds/1.1/thingd", user="nobody")
    ]
    for text in (str(path), f"etcd,n1={path}@1.1"):
        listing = "\n".join(trust.listing([trust.UnsafeValue("system", text)], path.parent))
        assert f"{tmp_path}/.ssh is uploaded to each host" in listing


def test_beside_an_attached_server_only_the_programs_of_other_commands_are_needed() -> None:
    declared = {name: Program(name, conda=name) for name in ("mongod", "nomad", "pymongo")}
    used = programs.used_by(declared, "mongod --config nomad.conf & nomad agent", ["nomad status", "cat mongod.log"])
    assert list(used) == ["nomad", "pymongo"]


def test_a_program_is_found_before_the_copy_that_another_package_brings_along() -> None:
    def tree(*commands: str) -> ProgramTree:
        def with_commands(folder: Path) -> Contents:
            contents = build(folder, " ".join(commands))
            (folder / "bin").mkdir()
            for command in commands:
                (folder / "bin" / command).touch()
            return contents

        with cached(commands[0], commands, with_commands) as built:
            return built

    kafka, java = tree("kafka", "java"), tree("java")
    trees = {Program("kafka", conda="kafka"): kafka, Program("java", conda="openjdk", version="17"): java}
    assert [Path(folder).parent.name for folder in search_paths(trees)["PATH"]] == [java.name, kafka.name]


@pytest.mark.parametrize("pin", ["--index-url=http://elsewhere", "a==1\n-f /tmp", "a @ file:///tmp/a.zip"])
def test_the_releases_in_a_plan_cannot_pass_options_or_urls_to_pip(pin: str) -> None:
    with pytest.raises(UsageError, match="must be NAME==VERSION"):
        pypi.fetched(["a"], HOST, [pypi.Resolution(("a",), "3.9", (pin,))])


def test_conda_forge_needs_its_extra(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "rattler", None)
    with pytest.raises(PluginError, match=r"onethrone\[conda\]"):
        conda.list_releases("thing")
