"""What release 0.5 saved opens, and its names are unknown in the files that users write."""

from __future__ import annotations

import copy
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
from onethrone import systems
from onethrone._migrations import chain, old_names, renaming
from onethrone.checker import catalog, history, verdict
from onethrone.harness import UsageError
from onethrone.harness.campaign.planning import plan as campaign_plan
from onethrone.harness.plan import file as plan_file
from onethrone.harness.plan import trust, written_schedule
from onethrone.harness.plan.schema import Plan
from onethrone.harness.reproduce.pack.inputs import Inputs
from onethrone.harness.results import shrink_file, verdict_file
from onethrone.harness.runs.series import runner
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

    keys = old_names.KEYS[file_format]
    assert [new for new in keys.values() if not exists(new)] == []
    assert [old for old in keys if exists(old)] == []
    if file_format != "schedule":  # its places include the short forms, which no Struct has
        places = [place for place in old_names.PLACES[file_format] if "applications" not in place]  # a plug-in's key
        assert [place for place in places if not exists(place)] == []


@pytest.mark.parametrize(
    ("names", "known"),
    [
        (old_names.GUARANTEES, catalog.guarantees()),
        (old_names.FAULT_TYPES, faults.FAULT_TYPES),
        (old_names.SCENARIOS, scenarios.SCENARIOS),
        (old_names.TARGETS, targets.TARGETS),
    ],
)
def test_new_values_exist_and_old_values_do_not(names: dict[str, str], known: Any) -> None:
    assert set(names.values()) <= set(known)
    assert set(names).isdisjoint(known)


def test_new_codes_and_saved_keys_appear_in_the_source() -> None:
    root = Path(__file__).parents[2]
    source = "\n".join(file.read_text() for name in PRODUCT for file in (root / name).rglob("*.py"))
    keys = {path.rpartition(".")[2] for table in old_names.KEYS.values() for path in table.values()}
    assert [key for key in keys if key not in source] == []
    assert [code for code in old_names.FINDING_CODES.values() if f'"{code}"' not in source] == []


# ---- files that users write ------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("option", "name", "text", "old_name"),
    [
        ("--plan", "plan.toml", 'nemesis.kinds = ["kill"]', "kinds"),
        ("--plan", "plan.toml", 'nemesis.faults = ["cut-clients"]', "cut-clients"),
        ("--plan", "plan.toml", "time.start_s = 5", "start_s"),
        ("--plan", "plan.toml", 'fail_on = ["application-lost-write"]', "application-lost-write"),
        ("--schedule", "faults.toml", '[[fault]]\nkind = "kill"', "kind"),
        ("--schedule", "faults.json", '{"faults": [{"type": "cut-port"}]}', "cut-port"),
        ("--system", "toy.toml", 'start = "true"\nports = [1]\nclaims.unique-leader = "always"', "claims"),
    ],
)
def test_old_name_is_unknown_in_a_users_file(option: str, name: str, text: str, old_name: str, tmp_path: Path) -> None:
    result = onethrone("run", "--hosts", "lab:3", "--dry-run", option, write(tmp_path / name, text)).expect(254)
    assert any(old_name in line and "unknown" in line for line in result.stderr.splitlines())


def test_old_key_is_unknown_in_a_users_campaign_plan(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="promises: unknown key"):
        campaign_plan.read(write(tmp_path / "night.toml", "[[targets]]\npromises = []\n"))


def test_old_key_is_unknown_in_a_plan_of_the_current_version(tmp_path: Path) -> None:
    write(tmp_path / "history.jsonl", "")
    with pytest.raises(UsageError, match="promises: unknown key"):
        plan_file.read(write(tmp_path / "plan.toml", f"promises = []\n{Plan().to_toml()}"))


# ---- saved plans, and a run's copies of files ------------------------------------------------------------------------


@pytest.fixture
def copies(old: Path, tmp_path: Path) -> Path:
    """A run's folder with copies of the system files and lease files of release 0.5."""
    for name in ("catalog", "examples"):
        shutil.copytree(old / name, tmp_path / name)
    write(tmp_path / "history.jsonl", "")
    write(tmp_path / "plan.toml", "")
    return tmp_path


def test_every_system_file_and_lease_file_loads(copies: Path) -> None:
    # A file without `start` only completes a Compose file, and cannot be read by itself.
    files = [file for file in copies.glob("catalog/*/system.toml") if "\nstart" in file.read_text()]
    guarantees = [system_file.read(file).guarantees for file in files]
    assert len(guarantees) > 5
    assert all(guarantees)
    leases = [lease_file.parse(system_file.read_document(file), file) for file in copies.glob("examples/leases/*.toml")]
    assert {"lease-expiry": "always"} in [lease.guarantees for lease in leases]


def test_copy_of_an_old_copy_has_the_current_names(old: Path, tmp_path: Path) -> None:
    system_file.copy(old / "campaign/failures/g1/small/usurper.toml", tmp_path / "usurper.toml")
    assert system_file.read(tmp_path / "usurper.toml").guarantees == {"unique-leader": "always"}


def test_saved_plan_loads_outside_its_run(old: Path) -> None:
    plan = plan_file.read(old / "plan.toml")
    assert plan.guarantees == ("/home/me/checks.py:no_put_is_lost",)
    assert (plan.nemesis.faults, plan.nemesis.scenarios) == (("kill", "isolate-clients"), ("long-partition",))
    assert (plan.deadlines.convergence_s, plan.limits.lost_writes) == (9.0, 3)
    assert plan.known_limits == (systems.KnownLimit("loss"),)


@pytest.mark.parametrize(
    ("time", "timeout_s"),
    [({"start_s": 60.0}, None), ({"start_s": 240}, 240), ({"start_s": 9, "start_timeout_s": 60}, 60)],
)
def test_old_start_timeout_is_kept_unless_it_was_the_default(time: dict[str, float], timeout_s: float | None) -> None:
    plan = {"time": dict(time)}
    chain.migrate(plan, "plan")
    assert plan["time"] == ({"start_timeout_s": timeout_s} if timeout_s else {})


def test_old_codes_in_a_saved_policy_select_the_same_findings(tmp_path: Path) -> None:
    policy = {"fail_on": ["application-write-lost-by-cluster", "lost-append", "simultaneous-win"]}
    run = {
        "index": 0,
        "time": 0,
        "process": "controller",
        "type": "info",
        "f": "run",
        "value": {"warning_policy": policy},
    }
    (op,) = history.read(write(tmp_path / "history.jsonl", json.dumps(run) + "\n"))
    chain.migrate(policy, "plan")
    assert op.value["warning_policy"] == policy == {"fail_on": ["lost-write:cluster"]}


def test_conditional_tables_are_translated() -> None:
    document = {"claims": {"when": "fast", "then": {"takeover": "5s"}, "else": {"takeover": "9s"}}}
    chain.COPIED_FORMATS["system file"](document)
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
    renamed = copy.deepcopy(document)
    renaming.rename(renamed, old_names.KEYS[file_format], old_names.PLACES[file_format])
    assert renamed == document


# ---- trust and packs -------------------------------------------------------------------------------------------------


@pytest.fixture
def saved_plan(old: Path, tmp_path: Path) -> Path:
    """A plan in a run's folder, without a seal. Its custom guarantee is code."""
    write(tmp_path / "run/history.jsonl", "")
    return Path(shutil.copy(old / "plan.toml", tmp_path / "run")).resolve()


def test_old_key_does_not_bypass_the_trust_check(saved_plan: Path) -> None:
    with pytest.raises(trust.Untrusted, match=r"guarantees = /home/me/checks\.py:no_put_is_lost"):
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
    translated = json.loads(chain.migrate_json(file.read_bytes(), file.name))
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


def test_campaign_opens_with_its_runs_and_shrinks(old: Path, tmp_path: Path) -> None:
    campaign = shutil.copytree(old / "campaign", tmp_path / "campaign", symlinks=True)
    onethrone("check", campaign).expect(1)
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
    schedule = written_schedule.complete(module["SCHEDULE"], servers=3, seed=1)
    assert [fault.type for fault in schedule.faults] == ["kill"]
    assert "kind" in module["SCHEDULE"]["faults"][0]


def test_old_options_and_keywords_are_refused() -> None:
    assert "--kinds" in onethrone("run", "--hosts", "lab:3", "--dry-run", "--kinds", "kill").expect(254).stderr
    with pytest.raises(UsageError, match="kinds"):
        untyped(api.run)(kinds=["kill"])
