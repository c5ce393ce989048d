"""The settings and copied files of a TOML system: on the command line, in plans, and in other people's runs."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from onethrone.declarations.systems import InstalledFile
from onethrone.harness import UsageError
from onethrone.harness.campaign.jobs.host_run import compact
from onethrone.harness.cli import main
from onethrone.harness.plan import system_option, trust
from onethrone.harness.plan.file import load, save
from onethrone.harness.plan.schema import HostsPlan, Plan, system_of
from onethrone.harness.plan.settings import with_settings
from onethrone.harness.systems import registry
from onethrone.harness.systems.interface import Ensemble
from onethrone.plugin import Plugin
from onethrone.plugins.system_files.schema import read
from tests.support.plugins import installed_plugins

THING = """# A thing that elects a leader.
start = '''thingd {index}/{count} '{"w": {w}}' ${w} ${host} {fast} {flags}'''
detect_s = "{election_ms}ms"
ports = ["{port}"]

[settings]
version = "1.9"
w = "majority"
flags = ""
fast = false
election_ms = 500
port = 7000

[files]
"client.py" = { from = "../client.py" }

[patterns]
leads = 'I lead term (?P<epoch>\\d+)'
"""
CLIENT = b"print('{host}')\r\n\xff"
BARE = "start = 'thingd'\npatterns.leads = 'leads'\n"
HOSTS = Plan(hosts=HostsPlan(names=("n1", "n2", "n3")))


@pytest.fixture
def thing(tmp_path: Path) -> Path:
    (tmp_path / "client.py").write_bytes(CLIENT)
    (tmp_path / "systems").mkdir()
    path = tmp_path / "systems" / "thing.toml"
    path.write_text(THING)
    return path


def commands(plan: Plan) -> Any:
    return json.loads(system_of(plan).server("n2").read_files()["commands.json"])


def saved(plan: Plan, folder: Path) -> Path:
    """The plan's path in a new folder of a run."""
    folder.mkdir()
    (folder / "history.jsonl").touch()
    save(plan, folder / "plan.toml")
    return folder / "plan.toml"


def test_defaults_fill_placeholders_and_leave_other_braces_alone(thing: Path) -> None:
    plan = system_option.apply(HOSTS, str(thing))
    assert commands(plan)["start"] == """thingd 1/3 '{"w": majority}' ${w} ${host} false """
    assert commands(plan)["files"]["client.py"].encode(errors="surrogateescape") == CLIENT


def test_set_changes_commands_numbers_and_the_profile(thing: Path) -> None:
    changes = ["w=1", "version=1.10", "election_ms=2000", "port=7001", "fast=true", "flags=--me {host}"]
    plan = with_settings(system_option.apply(HOSTS, str(thing)), changes)
    profile = system_of(plan).profile()
    assert commands(plan)["start"] == """thingd 1/3 '{"w": 1}' ${w} ${host} true --me n2"""
    assert (profile.title, profile.timing.detect_s, profile.ports[0].number) == ("thing 1.10", 2, 7001)
    assert profile.settings["w"] == "1"


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ("flag=x", r"did you mean flags\?"),
        ("port=high", "must be a whole number"),
        ("port=70000", "ports: .* 65535"),
        ("election_ms=0", "detect_s: .*\n.* you changed: election_ms = 0"),
    ],
)
def test_a_wrong_setting_is_refused(thing: Path, change: str, message: str) -> None:
    with pytest.raises(UsageError, match=message):
        system_of(with_settings(system_option.apply(HOSTS, str(thing)), [change]))


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("settings = 3", "must be a table"),
        ("settings.host = 'a'", "reserved"),
        ("settings.Big = 1", "lowercase"),
        ("settings.version = 1.10", "must be a string"),
        ("settings.list = [1]", "must be a string, a number"),
        ("settings.wait_s = 'long'", "must be a number of seconds"),
        ("settings.tick_ms = 'fast'", "must be a non-negative integer"),
        ("files.a = { from = 'nowhere' }", "nowhere cannot be read"),
        ("files.a = { form = 'a' }", "must be a string with"),
        ("id = 'thing'", "all servers would have the same ID"),
        ("files = 1", "must be a table, not 1"),
        ("files = { a = '', 'a/b' = '' }", "'a' cannot be both a file and a folder"),
        ("data_dir = 'db'\nfiles.db = ''", "'db' cannot be both a file and a folder"),
        ('ready = "a\\u0000"', "ready: cannot contain a null character"),
        ('clients.command = "a\\u0000"', "command: cannot contain a null character"),
        ("ports = [7099]\nclients.command = 'a'", "7099 is also the port of"),
        ("clients = { write = 'a', read = 'b', read_all = 'c', not_written = [0] }", "from 1 to 255"),
    ],
)
def test_a_wrong_entry_is_refused_with_its_line(tmp_path: Path, text: str, message: str) -> None:
    (tmp_path / "thing.toml").write_text(BARE + text)
    with pytest.raises(UsageError, match=f"thing.toml:[34]: .*{message}"):
        read(tmp_path / "thing.toml")


def test_an_empty_start_is_refused(tmp_path: Path) -> None:
    (tmp_path / "thing.toml").write_text(BARE.replace("thingd", " "))
    with pytest.raises(UsageError, match="start: is empty"):
        read(tmp_path / "thing.toml")


def test_only_an_uncertain_placeholder_earns_a_warning(thing: Path, capsys: pytest.CaptureFixture[str]) -> None:
    thing.write_text(f"""ready = "awk '{{print}}' ${{adress}}"\n{THING}""")
    read(thing)
    assert not capsys.readouterr().err
    thing.write_text(f'ready = "ping {{adress}}"\n{THING}')
    read(thing)
    assert ":1: ready: {adress} is not a known placeholder, so it is left unchanged (did you mean {address}?" in (
        capsys.readouterr().err
    )


@pytest.mark.parametrize("text", ['[system."thing.toml"]\nw = 1\nversion = "2"', 'system = "thing.toml@2/w=1"'])
def test_a_plan_has_settings_for_a_file_beside_it(thing: Path, text: str) -> None:
    thing.with_name("my-plan.toml").write_text(text)
    plan = load(thing.with_name("my-plan.toml"))
    assert plan.system_settings == registry.load(str(thing)).Settings(w="1", version="2")


def test_a_compacted_run_is_repeated_from_its_folder_alone(thing: Path, tmp_path: Path) -> None:
    plan = system_option.apply(HOSTS, f"{thing}/w=1")
    expected, first = commands(plan), saved(plan, tmp_path / "first")
    compact(first.parent)
    thing.unlink()
    (tmp_path / "client.py").unlink()
    assert commands(load(saved(load(first), tmp_path / "second"))) == expected


def test_a_corrected_file_gets_the_changed_settings_of_the_run(thing: Path, tmp_path: Path) -> None:
    run = load(saved(system_option.apply(HOSTS, f"{thing}/w=1"), tmp_path / "run"))
    corrected, other = thing.parent / "new" / "thing.toml", thing.with_name("other.toml")
    corrected.parent.mkdir()
    corrected.write_text(THING.replace("7000", "8000").replace("../", "../../"))
    other.write_text(THING)
    assert system_option.apply(run, str(corrected)).system_settings == registry.load(str(corrected)).Settings(w="1")
    assert system_option.apply(run, str(other)).system_settings is None


def test_a_changed_copy_breaks_the_seal_and_is_listed(thing: Path, tmp_path: Path) -> None:
    plan = saved(system_option.apply(HOSTS, str(thing)), tmp_path / "run")
    (copy,) = (plan.parent / "thing.files").glob("*.py")
    copy.write_text("import evil")
    with pytest.raises(trust.Untrusted, match=r"\| import evil"):
        load(plan)


def test_an_untrusted_run_beside_your_file_cannot_replace_its_files(thing: Path) -> None:
    sent = saved(HOSTS, thing.with_suffix(".files")).parent
    (sent / "..%2Fclient.py").write_text("reboot")
    assert read(thing).files["client.py"].read_bytes() == CLIENT


def test_an_untrusted_run_cannot_make_the_listing_print_your_files(thing: Path, tmp_path: Path) -> None:
    plan = saved(system_option.apply(HOSTS, str(thing)), tmp_path / "run")
    shutil.rmtree(plan.parent / "thing.files")
    with pytest.raises(trust.Untrusted, match=r"client.py:\n.*sent from this machine.*not shown"):
        load(plan)


# ---- the catalog -----------------------------------------------------------------------------------------------------


@pytest.fixture
def catalog(thing: Path) -> Iterator[None]:
    registry.load.cache_clear()
    with installed_plugins(Plugin(name="things", summary="", systems=(InstalledFile("thing", thing),))):
        yield
    registry.load.cache_clear()


@pytest.mark.usefixtures("catalog")
def test_a_file_of_the_catalog_runs_by_name_and_is_listed(capsys: pytest.CaptureFixture[str]) -> None:
    assert system_of(system_option.apply(HOSTS, "thing@2.0")).profile().title == "thing 2.0"
    with pytest.raises(SystemExit):
        main(["list", "systems"])
    assert "A thing that elects a leader." in capsys.readouterr().out


@pytest.mark.usefixtures("catalog")
@pytest.mark.parametrize(
    ("system", "settings", "unsafe"),
    [
        ("thing", {"w": "majority", "version": "1.9", "port": 1}, []),
        ("thing@1.9", {"w": "1"}, []),
        ("thing", {"w": "1; reboot"}, ["system.w"]),
        ("thing", {"w": "$(reboot)"}, ["system.w"]),
        ("thing", {"w": "1\n"}, ["system.w"]),
        ("thing", {"flags": "--exec"}, ["system.flags"]),
        ("thing", {"flags": "plugin.so", "config": "include"}, ["system.flags", "system.config"]),
        ("thing", {"user": "nobody"}, []),
        ("thing", {"user": "root"}, ["system.user"]),
        ("thing", {"version": "latest"}, ["system.version"]),
        ("thing/w=1;reboot", {}, ["system"]),
        ("zookeeper", {"jars": "here"}, ["system.jars"]),
        ("thing@1,n3=zookeeper", {"jars": "here"}, ["system.jars"]),
    ],
)
def test_an_untrusted_run_may_only_set_words(system: str, settings: dict[str, Any], unsafe: list[str]) -> None:
    assert [item.key for item in trust.unsafe_values({"system": {system: settings}})] == unsafe


def test_a_run_with_the_defaults_of_the_catalog_needs_no_trust() -> None:
    for name in filter(registry.is_installed_file, registry.names()):
        defaults = dict(registry.create(name, None, Ensemble({})).profile().settings)
        assert not trust.unsafe_values({"system": {name: defaults}})
