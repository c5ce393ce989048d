"""The files, options and Python names of release 0.5 keep working (`onethrone._old_names`)."""

from __future__ import annotations

import dataclasses
import importlib
import importlib.metadata
import inspect
import json
import re
import runpy
import shutil
import subprocess
import sys
import tarfile
import types
import warnings
from collections.abc import Iterator
from pathlib import Path
from typing import Any, get_args, get_origin

import click
import msgspec
import pytest

import onethrone as api
from onethrone import _old_files, _old_names, errors, systems, testing
from onethrone.checker import catalog, history, verdict
from onethrone.checker.conclusions import scenario_evidence
from onethrone.checker.model import results
from onethrone.harness import UsageError
from onethrone.harness.campaign.planning import plan as campaign_plan
from onethrone.harness.cli import commands, old_options
from onethrone.harness.plan import custom, trust, written_schedule
from onethrone.harness.plan import file as plan_file
from onethrone.harness.plan.schema import Plan
from onethrone.harness.reproduce.pack.inputs import Inputs
from onethrone.harness.results import shrink_file, verdict_file
from onethrone.harness.runs.series import runner
from onethrone.harness.util.filesystem import provenance
from onethrone.harness.util.formats import toml
from onethrone.nemesis import faults, scenarios, targets
from onethrone.nemesis.schedule import Schedule
from onethrone.plugins.leases.systems import file as lease_file
from onethrone.plugins.system_files import schema as system_file
from onethrone.plugins.system_files.tables import SystemFile
from tests.journeys.command import onethrone

PUBLIC_MODULES = [importlib.import_module(f"onethrone.{name}") for name in ("api", "cluster", "hosts")]
PUBLIC_MODULES += [errors, systems, testing]


@pytest.fixture(scope="module")
def old(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The unpacked files of release 0.5. No test changes them."""
    folder = tmp_path_factory.mktemp("v0_5")
    with tarfile.open(Path(__file__).with_name("v0_5") / "files.tar.xz") as archive:
        archive.extraction_filter = getattr(tarfile, "data_filter", None)  # Debian 12 has none
        archive.extractall(folder)
    return folder


@pytest.fixture(autouse=True)
def no_earlier_notices(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(toml, "_notices", set())


def write(path: Path, text: str) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    return path


def untyped(value: object) -> Any:
    """Hides an old name from mypy, which rightly does not know it."""
    return value


# ---- the table -------------------------------------------------------------------------------------------------------


def has_key(hint: Any, path: list[str]) -> bool:
    """Returns whether a TOML table of this type can have the key."""
    if not path or hint is Any:
        return True
    if isinstance(hint, type) and issubclass(hint, msgspec.Struct):
        return path[0] in toml.hints_of(hint) and has_key(toml.hints_of(hint)[path[0]], path[1:])
    if get_origin(hint) is dict:
        return has_key(get_args(hint)[1], path[1:])
    return any(has_key(part, path) for part in get_args(hint))


@pytest.mark.parametrize(
    ("file_format", "tables"),
    [
        ("plan", [Plan]),
        ("campaign plan", [campaign_plan.CampaignPlan]),
        ("schedule", [Schedule]),
        ("system file", [SystemFile, lease_file.LeaseFile]),
    ],
)
def test_new_keys_exist_and_old_keys_do_not(file_format: str, tables: list[type]) -> None:
    def exists(path: str) -> bool:
        return any(has_key(table, path.replace("fault.", "faults.").split(".")) for table in tables)

    keys = _old_files.USER_FILE_KEYS[file_format]
    assert [new for new in keys.values() if not exists(new)] == []
    assert [old for old in keys if exists(old)] == []
    if file_format != "schedule":  # its places include the short forms, which no Struct has
        assert [place for place in _old_names.PLACES[file_format] if not exists(place)] == []


@pytest.mark.parametrize(
    ("names", "known"),
    [
        (_old_names.GUARANTEES, catalog.guarantees()),
        (_old_names.FAULT_TYPES, faults.FAULT_TYPES),
        (_old_names.SCENARIOS, scenarios.SCENARIOS),
        (_old_names.TARGETS, targets.TARGETS),
    ],
)
def test_new_values_exist_and_old_values_do_not(names: dict[str, str], known: Any) -> None:
    assert set(names.values()) <= set(known)
    assert set(names).isdisjoint(known)


def test_new_codes_and_saved_keys_appear_in_the_source() -> None:
    root = Path(__file__).parents[2]
    source = "\n".join(file.read_text() for name in ("checker", "harness") for file in (root / name).rglob("*.py"))
    keys = {path.rpartition(".")[2] for table in _old_names.RESULT_KEYS.values() for path in table.values()}
    assert [key for key in keys if key not in source] == []
    assert [code for code in _old_names.FINDING_CODES.values() if f'"{code}"' not in source] == []


def all_commands(group: click.Group) -> Iterator[click.Command]:
    context = click.Context(group)
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        assert command is not None
        yield from all_commands(command) if isinstance(command, click.Group) else [command]


def test_new_options_exist_and_old_options_do_not(pytestconfig: pytest.Config) -> None:
    options = {name for command in all_commands(commands.onethrone) for param in command.params for name in param.opts}
    options |= {f"--{name.replace('_', '-')}" for name in vars(pytestconfig.option) if name.startswith("onethrone_")}
    assert {*_old_names.OPTIONS.values(), *_old_names.PLACES["options"]} <= options
    assert [name for name in _old_names.OPTIONS if name in options and not name.startswith("--onethrone-")] == []


@pytest.mark.parametrize("name", [*_old_names.PYTHON_NAMES.values(), *_old_names.PLACES["python"]])
def test_new_python_name_exists(name: str) -> None:
    public = {"Verdict": verdict.Verdict, "Result": results.Result}
    public |= {name: getattr(module, name) for module in PUBLIC_MODULES for name in module.__all__}
    path, _, keyword = name.removesuffix(")").partition("(")
    owner_name, _, attribute = path.partition(".")
    owner = results.ViolationRecord if name == "Violation.explained_by" else public[owner_name]
    if keyword:
        parameters = inspect.signature(getattr(owner, attribute) if attribute else owner).parameters
        assert keyword in parameters or ("options" in parameters and keyword in api.Options.__annotations__)
    elif attribute:
        assert hasattr(owner, attribute) or attribute in inspect.get_annotations(owner)


# ---- files that users write ------------------------------------------------------------------------------------------


def test_every_example_schedule_loads(old: Path) -> None:
    files = [*old.glob("examples/**/schedules/*.toml"), *old.glob("examples/*.json")]
    assert len(files) > 20
    fault_types = {fault.type for file in files for fault in written_schedule.load(file).faults}
    assert {"kill", "isolate-clients"} <= fault_types


def test_every_system_file_and_lease_file_loads(old: Path) -> None:
    # A file without `start` only completes a Compose file, and cannot be read by itself.
    files = [file for file in old.glob("catalog/*/system.toml") if "\nstart" in file.read_text()]
    guarantees = [system_file.read(file).guarantees for file in files]
    assert len(guarantees) > 5
    assert all(guarantees)
    leases = [lease_file.parse(system_file.read_document(file), file) for file in old.glob("examples/leases/*.toml")]
    assert {"lease-expiry": "always"} in [lease.guarantees for lease in leases]


def test_plan_loads_with_one_notice(old: Path, capsys: pytest.CaptureFixture[str]) -> None:
    plan_file.read(old / "plan.toml")
    plan = plan_file.read(old / "plan.toml")
    assert plan.guarantees == ("/home/me/checks.py:no_put_is_lost",)
    assert (plan.nemesis.faults, plan.nemesis.scenarios) == (("kill", "isolate-clients"), ("long-partition",))
    assert (plan.deadlines.convergence_s, plan.limits.lost_writes) == (9.0, 3)
    assert plan.known_limits == (systems.KnownLimit("loss"),)
    (notice,) = capsys.readouterr().err.splitlines()
    assert "nemesis.kinds is now nemesis.faults" in notice


def test_files_that_a_run_saved_get_no_notice(old: Path, capsys: pytest.CaptureFixture[str]) -> None:
    plan_file.read(old / "runs/sentinel/plan.toml")
    written_schedule.load(old / "runs/sentinel/schedule.json")
    campaign_plan.read(old / "campaign/campaign.toml")
    assert capsys.readouterr().err == ""


def test_error_has_the_line_and_the_key_of_the_old_plan(tmp_path: Path) -> None:
    plan = write(tmp_path / "plan.toml", '[nemesis]\nkinds = 3\n[bounds]\nconvergence_s = []\nlost_writes = "x"\n')
    with pytest.raises(UsageError) as error:
        plan_file.read(plan)
    places = [line.partition(": must be")[0] for line in str(error.value).splitlines()]
    assert places == [
        f"{plan}:2: [nemesis] kinds",
        f"{plan}:4: [bounds] convergence_s",
        f"{plan}:5: [bounds] lost_writes",
    ]


def test_error_has_the_key_that_each_fault_uses(tmp_path: Path) -> None:
    schedule = write(tmp_path / "faults.toml", '[[fault]]\ntype = "kil"\n[[fault]]\nfor = 1\nkind = "kil"\n')
    with pytest.raises(UsageError, match=r"(?s):2: \[fault 1\] type: .*:5: \[fault 2\] kind: "):
        written_schedule.load(schedule)


def test_both_names_of_a_key_are_an_error(tmp_path: Path) -> None:
    plan = write(tmp_path / "plan.toml", '[nemesis]\nfaults = ["kill"]\nkinds = ["pause"]\n')
    result = onethrone("run", "--plan", plan, "--dry-run").expect(254)
    assert f"{plan}:3: nemesis.kinds is the old name of nemesis.faults" in result.stderr


def test_conditional_tables_are_translated() -> None:
    document = {"claims": {"when": "fast", "then": {"takeover": "5s"}, "else": {"takeover": "9s"}}}
    _old_files.upgrade(document, "system file")
    assert document == {"guarantees": {"when": "fast", "then": {"failover": "5s"}, "else": {"failover": "9s"}}}


@pytest.mark.parametrize(
    ("file_format", "document"),
    [
        ("plan", {"name": "long-cut", "guarantees": ["a.py:takeover"], "system": {"x": {"kinds": 1, "bounds": 2}}}),
        ("plan", {"hosts": {"names": ["acting"], "addresses": {"bounds": "10.0.0.1"}}}),
        ("campaign plan", {"fault_sets": {"cut-clients": ["kill"]}, "targets": [{"fault_sets": ["cut-clients"]}]}),
        ("system file", {"settings": {"claims": "takeover"}, "env": {"deciders": "cut-clients"}}),
        ("schedule", {"faults": [{"id": "acting", "targets": "host:acting, @acting, acting-1"}]}),
    ],
)
def test_names_that_the_user_chose_are_kept(file_format: str, document: dict[str, Any]) -> None:
    assert _old_files.upgrade(document, file_format) == []


# ---- trust and packs -------------------------------------------------------------------------------------------------


@pytest.fixture
def saved_plan(old: Path, tmp_path: Path) -> Path:
    """A plan in a run's folder, without a seal. Its custom guarantee is code."""
    write(tmp_path / "run/history.jsonl", "")
    return Path(shutil.copy(old / "plan.toml", tmp_path / "run")).resolve()


def test_old_key_does_not_bypass_the_trust_check(saved_plan: Path) -> None:
    with pytest.raises(trust.Untrusted, match=r"guarantees = /home/me/checks\.py:no_put_is_lost"):
        plan_file.load(saved_plan)


def test_seal_of_0_5_is_valid_until_the_code_changes(saved_plan: Path) -> None:
    sealed = ["plan", str(saved_plan), [["promises", "/home/me/checks.py:no_put_is_lost"]], {}, []]
    seal = provenance.seal(json.dumps(sealed, sort_keys=True).encode()).hex()
    saved_plan.write_text(f"{saved_plan.read_text()}\n# Made here (SECURITY.md): {seal}\n")
    assert plan_file.load(saved_plan).guarantees
    saved_plan.write_text(saved_plan.read_text().replace("checks.py", "other.py"))
    with pytest.raises(trust.Untrusted):
        plan_file.load(saved_plan)


def test_packing_an_old_run_leaves_out_the_paths_of_custom_code(saved_plan: Path) -> None:
    test = write(saved_plan.with_name("test_a.py"), "    promises=['/home/me/checks.py:no_put_is_lost'],\n")
    inputs = Inputs({"plan.toml": saved_plan, "test/test_a.py": test}, [])
    inputs.mark_files()
    contents = dict(inputs.contents())
    assert len(contents) == 2
    for content in contents.values():
        assert b"<left-out file checks.py>:no_put_is_lost" in content
        assert b"/home/me" not in content


def test_pack_can_be_repeated(old: Path, tmp_path: Path) -> None:
    pack = shutil.copy(old / "pack.zip", tmp_path)
    assert {violation.guarantee for violation in api.load(pack).violations} == {"evidence"}
    assert api.simulate(schedule=pack, results=tmp_path / "results").valid is False


# ---- files that Onethrone saved --------------------------------------------------------------------------------------


def key_paths(value: Any, at: str = "") -> set[str]:
    if isinstance(value, dict):
        return {path for key, item in value.items() for path in {f"{at}.{key}", *key_paths(item, f"{at}.{key}")}}
    if isinstance(value, list):
        return {path for item in value for path in key_paths(item, at)}
    return set()


@pytest.mark.parametrize("name", ["runs/lease", "runs/primary", "runs/sentinel", "shrunk"])
def test_saved_verdict_has_the_names_of_a_new_one(old: Path, name: str) -> None:
    file = old / name / "results.json"
    saved, new = verdict_file.read(file), verdict.check(file.parent)
    assert saved is not None
    assert [(one.name, one.valid, one.checked) for one in saved.results] == [
        (one.name, one.valid, one.checked)
        for one in new.results
        if one.name not in ("settings", "stability", "service-recovery", "application-recovery")
    ]
    assert [one.code for one in saved.violations] == [one.code for one in new.violations]
    translated = json.loads(_old_files.upgrade_saved(file.read_bytes(), file.name))
    removed = key_paths(translated) - key_paths(json.loads(verdict_file.text(new)))
    if name == "runs/lease":  # 0.5 called `lease-expiry` untestable, although it measured it
        removed -= {".untestable.guarantees", ".untestable.guarantees.lease-expiry"}
    # Warnings have replaced the first three. `proving` was a misleading count, and is now `windows` minus `short`.
    assert {path for path in removed if not re.search(r"\.(failover_cost|limits|violations|proving)\b", path)} == set()


def test_history_has_the_current_names(old: Path, tmp_path: Path) -> None:
    first, *_ = history.read(old / "runs/sentinel")
    assert {"coordinators-down", "long-partition"} <= first.value["scenarios"].keys()
    assert {
        sign for names in first.value["scenarios"].values() for sign in names
    } <= scenario_evidence.EVIDENCE_CHECKS.keys()
    ops: list[dict[str, Any]] = [
        {"process": "controller", "f": "run", "value": {"unjudged": ["takeover"], "why": {"takeover": "slow"}}},
        {"process": "nemesis", "f": "cut-clients", "value": {"scenario": "long-cut.2"}},
        {"process": 0, "f": "cut-clients", "value": "takeover"},
    ]
    lines = [json.dumps({"index": index, "time": 0, "type": "info", **op}) + "\n" for index, op in enumerate(ops)]
    assert [(op.f, op.value) for op in history.read(write(tmp_path / "history.jsonl", "".join(lines)))] == [
        ("run", {"unjudged": ["failover"], "why": {"failover": "slow"}}),
        ("isolate-clients", {"scenario": "long-partition.2"}),
        ("cut-clients", "takeover"),
    ]


def test_campaign_is_refused_but_its_runs_and_shrinks_can_be_read(old: Path, tmp_path: Path) -> None:
    campaign = shutil.copytree(old / "campaign", tmp_path / "campaign", symlinks=True)
    for words in (("report",), ("check",), ("campaign", "--trust", "--resume")):
        assert "Its runs can still be checked" in onethrone(*words, campaign).expect(254).stderr
    onethrone("check", next(campaign.glob("runs/h00001/*/2*"))).expect(1)
    search = shrink_file.load(campaign / "failures/g1/small")
    assert search is not None
    assert (search.guarantee, search.fault_types) == ("unique-leader", ["kill"])


def test_search_recognizes_the_schedules_that_it_has_tried(old: Path) -> None:
    folder = old / "campaign/failures/g1/small"
    records = runner._read_records(folder / "tried.jsonl", "search")
    smallest = written_schedule.load(folder / "schedule.json").to_json()
    assert ("unique-leader",) in [record.violated for record in records if record.schedule == smallest]


def test_generated_test_still_finds_its_bug(old: Path) -> None:
    module = runpy.run_path(str(old / "shrunk/test_half_quorum.py"))
    with pytest.deprecated_call(match="broken"), pytest.raises(AssertionError):
        module["test_evidence_is_kept"]()


def test_schedule_in_a_generated_test_loads(old: Path) -> None:
    module = runpy.run_path(str(old / "campaign/failures/g1/small/test/test_usurper_unique_leader.py"))
    with pytest.deprecated_call(match=r"faults\.kind is deprecated; use faults\.type"):
        schedule = written_schedule.complete(module["SCHEDULE"], servers=3, seed=1)
    assert [fault.type for fault in schedule.faults] == ["kill"]
    assert "kind" in module["SCHEDULE"]["faults"][0]


# ---- options ---------------------------------------------------------------------------------------------------------


def test_old_option_and_value_work_with_a_notice() -> None:
    arguments = ("run", "--hosts", "lab:3", "--seed", 1, "--dry-run")
    result = onethrone(*arguments, "--kinds", "kill,cut-clients").expect(0)
    assert result.stdout == onethrone(*arguments, "--faults", "kill,isolate-clients").expect(0).stdout
    assert "onethrone: --kinds is deprecated; use --faults\n" in result.stderr
    assert "onethrone: cut-clients is deprecated; use isolate-clients\n" in result.stderr
    assert "--kinds" not in onethrone("run", "--help").stdout


def test_old_argument_of_list_works() -> None:
    result = onethrone("list", "promises").expect(0)
    assert result.stdout == onethrone("list", "guarantees").stdout
    assert "promises is deprecated; use guarantees" in result.stderr


def test_old_environment_variable_works(monkeypatch: pytest.MonkeyPatch) -> None:
    arguments = ("run", "--hosts", "lab:3", "--seed", 1, "--dry-run")
    expected = onethrone(*arguments, "--faults", "pause").expect(0).stdout
    monkeypatch.setenv("ONETHRONE_RUN_KINDS", "pause")
    result = onethrone(*arguments).expect(0)
    assert result.stdout == expected
    assert "ONETHRONE_RUN_KINDS is deprecated; use ONETHRONE_RUN_FAULTS" in result.stderr


def test_only_options_are_translated() -> None:
    run = next(command for command in all_commands(commands.onethrone) if command.name == "run")
    arguments = ["--candidate", "--kinds", "--name", "cut-clients", "--promise=a.py:takeover", "--", "--kinds"]
    expected = ["--candidate", "--kinds", "--name", "cut-clients", "--guarantee=a.py:takeover", "--", "--kinds"]
    assert old_options.upgrade(run, arguments, quiet=True) == expected


@pytest.mark.slow
@pytest.mark.parametrize("arguments", [["--onethrone-unknown=fail"], ["-o", "onethrone_unknown=fail"]])
def test_old_pytest_option_and_marker_keyword_work(tmp_path: Path, arguments: list[str]) -> None:
    test = """
import pytest

@pytest.mark.onethrone(kinds=["kill"])
def test_it(onethrone_options, pytestconfig):
    assert onethrone_options["faults"] == ["kill"]
    assert pytestconfig.getoption("onethrone_inconclusive") == "fail"
"""
    write(tmp_path / "test_it.py", test)
    command = [sys.executable, "-m", "pytest", "--strict-config", *arguments]
    result = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=120, check=False)
    assert result.returncode == 0, result.stdout + result.stderr
    assert "unknown is deprecated; use " in result.stderr
    assert "DeprecationWarning" in result.stdout


# ---- Python ----------------------------------------------------------------------------------------------------------


def test_old_name_of_a_class_warns_in_the_callers_file() -> None:
    with pytest.deprecated_call(match="PromiseViolated is deprecated; use GuaranteeViolated") as caught:
        assert untyped(errors).PromiseViolated is errors.GuaranteeViolated
    assert caught[0].filename == __file__
    assert not hasattr(errors, "PromiseClaim")


def test_plug_in_describes_the_same_system(old: Path) -> None:
    with pytest.deprecated_call():
        module = runpy.run_path(str(old / "examples/rabbitmq/onethrone_rabbitmq/system.py"))
    with pytest.deprecated_call(match="boot_bound_s"):
        profile = module["RabbitMQ"](module["RabbitSettings"](), systems.Ensemble({})).profile()
    assert (profile.timing.boot_deadline_s, profile.guarantees[0].deadline_s) == (150, 20)


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_old_keywords_and_values_of_classes_work() -> None:
    spec = untyped(systems.GuaranteeSpec)(promise="takeover", kind="within", bound_s=5)
    assert spec == systems.GuaranteeSpec("failover", "within", 5)
    assert dataclasses.replace(spec, bound_s=7).deadline_s == 7
    assert (spec.promise, spec.bound_s) == ("takeover", 5)
    assert untyped(systems.KnownLimit)(kind="loss") == systems.KnownLimit(type="loss")


def test_custom_checks_work(old: Path) -> None:
    with pytest.deprecated_call(match=r"check\(promises=\.\.\.\) is deprecated"):
        run = untyped(api.check)(
            old / "runs/lease", promises=[f"{old}/examples/custom-checks/checks.py:no_put_is_lost"]
        )
    assert "no-put-is-lost" in run.untested
    with pytest.deprecated_call(match=r"Run\.unknown"):
        assert run.unknown == run.inconclusive


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
@pytest.mark.parametrize("name", ["cut-port", "partition-port"])
def test_custom_guarantee_sees_a_fault_under_the_name_that_it_uses(tmp_path: Path, name: str) -> None:
    checks = write(tmp_path / "checks.py", f"def no_cut(ops):\n    assert all(op.f != {name!r} for op in ops)\n")
    schedule = [{"type": "partition-port", "port": 2888, "targets": "leader", "for_s": 1}]
    run = api.simulate(seed=1, servers=3, schedule=schedule, results=tmp_path / "results")
    checked = api.check(run.folder, guarantees=[f"{checks}:no_cut"])
    assert [violation.guarantee for violation in checked.violations] == ["no-cut"]


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_old_fault_types_of_a_plug_in_are_translated() -> None:
    limit = systems.KnownLimit("partition-port", "leader")
    assert untyped(systems.KnownLimit)(kind="cut-port", role="leader") == limit
    assert systems.KnownLimit("cut-port", "leader") == limit
    assert list(systems.DesignedExit(faults=untyped(frozenset({"cut-port"})), status=3).faults) == ["partition-port"]
    unsupported = types.MappingProxyType({"cut-port": "why"})
    server = untyped(systems.ServerSpec)(identity="a", command=None, parser=None, unsupported_faults=unsupported)
    assert server.unsupported_faults == {"partition-port": "why"}


def test_in_force_answer_may_have_a_space_before_the_colon() -> None:
    assert json.loads(_old_files.upgrade_saved(b'{ "deciders" : ["a"] }', "[in_force]")) == {"coordinators": ["a"]}


def test_old_keywords_of_a_cluster_work() -> None:
    with pytest.deprecated_call():
        cluster = untyped(api.Cluster)(kinds=["cut-clients"])
    assert cluster._options["faults"] == ["isolate-clients"]
    with pytest.deprecated_call(match="'acting' is deprecated; use 'working'"):
        assert cluster._names(["acting"]) == ["working"]
    with pytest.raises(TypeError, match="both faults and its old name kinds"):
        untyped(api.Cluster)(kinds=["kill"], faults=["pause"])


def test_old_entry_point_group_works(monkeypatch: pytest.MonkeyPatch) -> None:
    entry = importlib.metadata.EntryPoint("mine", "package:check", "onethrone.promises")
    monkeypatch.setattr(importlib.metadata, "entry_points", lambda group: [entry] if group == entry.group else [])
    with pytest.deprecated_call(match=r"use onethrone\.guarantees"):
        assert custom.installed("guarantee") == {"mine": "package:check"}


def test_new_names_do_not_warn(old: Path) -> None:
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        assert not testing.held(api.check(old / "shrunk", guarantees=[]), guarantee="evidence")
