"""The files of release 0.5 keep working (`onethrone._old_names`)."""

from __future__ import annotations

import json
import re
import runpy
import shutil
import tarfile
from pathlib import Path
from typing import Any, get_args, get_origin

import msgspec
import pytest

import onethrone as api
from onethrone import _old_files, _old_names, systems
from onethrone.checker import catalog, history, verdict
from onethrone.harness import UsageError
from onethrone.harness.campaign.planning import plan as campaign_plan
from onethrone.harness.plan import file as plan_file
from onethrone.harness.plan import trust, written_schedule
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
from tests.support.evidence import EVIDENCE_CHECKS
from tests.support.paths import PRODUCT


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
    source = "\n".join(file.read_text() for name in PRODUCT for file in (root / name).rglob("*.py"))
    keys = {path.rpartition(".")[2] for table in _old_names.RESULT_KEYS.values() for path in table.values()}
    assert [key for key in keys if key not in source] == []
    assert [code for code in _old_names.FINDING_CODES.values() if f'"{code}"' not in source] == []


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
    if name == "runs/sentinel":  # it had a primary when its history began, which 0.5 reported as a startup of 0 s
        removed -= {".results.convergence.stats.longest_boot_s"}
    # Warnings have replaced the first three. `proving` was a misleading count, and is now `windows` minus `short`.
    assert {path for path in removed if not re.search(r"\.(failover_cost|limits|violations|proving)\b", path)} == set()


def test_history_has_the_current_names(old: Path, tmp_path: Path) -> None:
    first, *_ = history.read(old / "runs/sentinel")
    assert {"coordinators-down", "long-partition"} <= first.value["scenarios"].keys()
    assert {sign for names in first.value["scenarios"].values() for sign in names} <= EVIDENCE_CHECKS.keys()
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


def test_case_in_a_generated_test_loads(old: Path) -> None:
    module = runpy.run_path(str(old / "shrunk/test_half_quorum.py"))
    assert "evidence" in module["CASE"].run(bug="half-quorum").violated


def test_schedule_in_a_generated_test_loads(old: Path) -> None:
    module = runpy.run_path(str(old / "campaign/failures/g1/small/test/test_usurper_unique_leader.py"))
    with pytest.deprecated_call(match=r"faults\.kind is deprecated; use faults\.type"):
        schedule = written_schedule.complete(module["SCHEDULE"], servers=3, seed=1)
    assert [fault.type for fault in schedule.faults] == ["kill"]
    assert "kind" in module["SCHEDULE"]["faults"][0]


def test_in_force_answer_may_have_a_space_before_the_colon() -> None:
    assert json.loads(_old_files.upgrade_saved(b'{ "deciders" : ["a"] }', "[in_force]")) == {"coordinators": ["a"]}


def test_old_options_and_keywords_are_refused() -> None:
    assert "--kinds" in onethrone("run", "--hosts", "lab:3", "--dry-run", "--kinds", "kill").expect(254).stderr
    with pytest.raises(UsageError, match="kinds"):
        untyped(api.run)(kinds=["kill"])
