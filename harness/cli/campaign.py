"""`onethrone campaign`: start a campaign, resume one, or write a plan for one."""

from __future__ import annotations

import dataclasses
import json
import os
import random
import shlex
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, cast

import click
import msgspec

from onethrone import _old_files
from onethrone.checker.history import JSON_ERRORS
from onethrone.checker.plural import join_with_and
from onethrone.harness import HarnessError, UsageError
from onethrone.harness.campaign import journal
from onethrone.harness.campaign.analysis.totals import read_totals
from onethrone.harness.campaign.controller import Controller
from onethrone.harness.campaign.outputs import terminal
from onethrone.harness.campaign.outputs.webhook import url_of
from onethrone.harness.campaign.planning import fast_targets, forecast
from onethrone.harness.campaign.planning import plan as plans
from onethrone.harness.campaign.planning.plan import PLAN
from onethrone.harness.campaign.planning.plan_template import TEMPLATE, short_plan
from onethrone.harness.campaign.remote import mirror
from onethrone.harness.cli.headings import GroupedCommand
from onethrone.harness.cli.options import (
    JSON,
    QUIET,
    RESULTS,
    SAFETY,
    VERBOSE,
    Duration,
    WholeNumber,
    dask_workers,
    described_system,
    flag,
    flags,
    with_system,
)
from onethrone.harness.common import durations, exit_codes, provenance, toml
from onethrone.harness.common.progress import Progress, current
from onethrone.harness.common.toml import Document
from onethrone.harness.hosts.provision import registry as provisioners
from onethrone.harness.plan import candidate_options, system_option, trust
from onethrone.harness.plan.checks import MIN_PARTICIPANTS, MIN_REPLICATED
from onethrone.harness.plan.file import own_copy
from onethrone.harness.plan.options import HOSTS_HELP, OPTIONS, Options, TimePlan
from onethrone.harness.plan.schema import Plan, replica_sizes, usual_hosts
from onethrone.harness.plan.settings import with_settings
from onethrone.harness.results.best_effort import warn_on_error
from onethrone.harness.runs.options import limits_of
from onethrone.harness.systems import registry
from onethrone.nemesis import SEED_MAX
from onethrone.nemesis.generator import MIN_DURATION_S

DEFAULT = Path("campaign.toml")
_LIMIT_OPTIONS = ("max_lost_writes", "max_loss_window_s", "max_two_primaries_s")
_NAME_YOUR_SYSTEM = (
    "Name the system to test, as in `onethrone campaign --system etcd --for 8h`. Add --init to write a plan that you "
    "can edit.\n"
    "  `onethrone list systems` shows the built-in systems, and docs/writing-a-system.md explains how to add yours."
)


@dataclass(frozen=True)
class _Options:
    """The command's argument and options."""

    path: Path | None
    systems: tuple[str, ...]
    length_s: float | None
    hosts: tuple[str, ...]
    jobs: int | None
    scheduler: str | None
    of_run: Options
    dry_run: bool
    init: bool
    resume: bool
    results: Path
    as_json: bool
    quiet: bool

    @property
    def changes(self) -> list[str]:
        return list(self.of_run.get("settings", ()))

    @property
    def target_limits(self) -> Document:
        """The table `limits` of each target."""
        given: Document = dict(self.of_run)
        return {OPTIONS[name].flag.key.removeprefix("limits."): given[name] for name in _LIMIT_OPTIONS if name in given}

    @property
    def has_limits(self) -> bool:
        return "max_down" in self.of_run or "never" in self.of_run

    @property
    def own_hosts(self) -> bool:
        return "yes_i_own_these_hosts" in self.of_run

    def plan_keys(self) -> Document:
        """The keys of a plan that the options set, except for its targets."""
        hosts: Document = {"ensembles": list(self.hosts), "ssh_config": str(self.of_run.get("ssh_config", ""))}
        hosts |= {} if self.resume else {"jobs": self.jobs}
        time = {"limit_s": self.of_run.get("time_limit_s"), "speedup": self.of_run.get("speedup")}
        time["start_timeout_s"] = self.of_run.get("start_timeout_s")
        keys = {
            "seed": self.of_run.get("seed"),
            "length": self.length_s and durations.notation(self.length_s),
            "time": {key: value for key, value in time.items() if value} or None,
            "hosts": {key: value for key, value in hosts.items() if value} or None,
        }
        return {key: value for key, value in keys.items() if value is not None}


@click.command(
    cls=GroupedCommand, headings={"Campaign": ["--for", "--time-limit", "--seed", "--jobs", "--init", "--resume"]}
)
@click.argument("path", metavar="[PLAN.toml|FOLDER]", required=False, type=click.Path(path_type=Path))
@flag(
    "system",
    "systems",
    multiple=True,
    help="What to test, if you have no plan file: a built-in system as NAME or NAME@VERSION, a Compose file, a TOML "
    "system file, or a plug-in as MODULE:CLASS. Several systems take turns.",
)
@flags(
    *candidate_options.KEYWORDS,
    settings="Change a setting of every --system. To change only one system, write --system NAME/KEY=VALUE.",
)
@click.option(
    "--for",
    "length_s",
    metavar="8h",
    type=Duration(),
    help="The length of the whole campaign. Default: the plan's length, or 8h.",
)
@flag(
    "hosts",
    multiple=True,
    help=f"{HOSTS_HELP} Several sets of hosts run in parallel. Default: the plan's hosts, or labs with 3 and 5 servers "
    "(for a lock test, the lock service and three candidates).",
)
@click.option(
    "--jobs",
    type=WholeNumber(1, 1024),
    help="Run up to N local test clusters in parallel. Default: as many as this machine can handle.",
)
@click.option("--scheduler", metavar="tcp://HOST:PORT", help="Also run labs on the workers of this Dask cluster.")
@flags(
    "ssh_config",
    "start_timeout_s",
    *SAFETY,
    *_LIMIT_OPTIONS,
    time_limit_s="The length of each run. Default: 120 s, or longer for systems with slow failovers.",
    speedup="Spend 80% of the campaign with the system's timeouts divided by N, to test more elections. Use 1 to "
    "test only your normal timeouts. Default: the highest factor that the system allows.",
    seed="The first random seed. Default: the plan's seed, or a new one with --system.",
)
@click.option("--dry-run", is_flag=True, help="Only print what would be tested, and roughly how many runs would fit.")
@click.option(
    "--init",
    is_flag=True,
    help="Write a plan to PLAN.toml (default: campaign.toml) and exit. With --system, the plan is short and ready to "
    "run. Without it, the plan is a template that shows every key.",
)
@click.option("--resume", is_flag=True, help="Continue the campaign in FOLDER. Default: the latest one.")
@RESULTS
@JSON
@QUIET
@VERBOSE
def campaign(options: Options, systems: tuple[str, ...], **values: Any) -> int:
    """Test a system with many runs for hours, reduce each failure to a small case, and write one report.

    \b
    Examples:
      # Test etcd overnight
      onethrone campaign --system etcd --for 8h
      # Preview a campaign that tests two systems
      onethrone campaign --system etcd --system ./thing.toml --dry-run
      # Test your own program, which holds a lock in etcd
      onethrone campaign --store etcd --candidate ./my-operator --for 1h
      # Save the settings as a plan that you can edit, then run the plan
      onethrone campaign --init nightly.toml --system etcd
      onethrone campaign nightly.toml
      # Continue after Ctrl-C, a crash or a reboot
      onethrone campaign --resume
    """
    if not options.keys().isdisjoint(candidate_options.KEYWORDS):
        systems = (str(with_system(options | {"system": ",".join(systems)})["system"]),)
    given = _Options(systems=systems, of_run=options, **values)
    _check_options(given)
    _check_hosts(given)
    if given.init:
        return _init(given)
    return _resume(given) if given.resume else _start(given)


def _check_options(options: _Options) -> None:
    """Raise UsageError for options that contradict each other."""
    shaping = options.plan_keys().keys() - {"length"}
    if options.init and (options.resume or options.dry_run):
        other = "--resume" if options.resume else "--dry-run"
        raise UsageError(f"--init only writes a plan, so it cannot be combined with {other}")
    if options.init and options.scheduler:
        raise UsageError(
            "--scheduler cannot be saved in a plan", remedy="Pass --scheduler when you start the campaign."
        )
    if options.init and options.has_limits:
        raise UsageError(
            "--init cannot be combined with --max-down or --never",
            remedy="Write the plan first, then set max_down and never under [hosts].",
        )
    if options.resume and (options.systems or options.changes or shaping):
        raise UsageError(
            "--resume cannot change a campaign's systems, hosts or seeds",
            remedy="Remove the options that change them, or start a new campaign.",
        )
    if not options.systems and (options.changes or options.target_limits or (options.init and options.plan_keys())):
        raise UsageError("these options need --system", remedy=_NAME_YOUR_SYSTEM)
    if options.systems and options.path and not options.init:
        raise UsageError(
            f"the plan {options.path} already names its systems", remedy="Pass either a plan or --system, not both."
        )


def _check_hosts(options: _Options) -> None:
    least = MIN_REPLICATED if options.systems or options.path else MIN_PARTICIPANTS  # the plan's check knows the system
    for hosts in options.hosts:
        if (count := len(provisioners.parse(hosts).names)) < least:
            raise UsageError(
                f"--hosts {hosts}: an election needs at least {MIN_PARTICIPANTS} hosts, not {count}",
                remedy="Use --hosts lab:3 for three local test hosts, or --hosts n1,n2,n3 for your own hosts.",
            )


def _start(options: _Options) -> int:
    plan = plans.with_limits(_new_plan(options), limits_of(options.of_run))
    plan, speeds = fast_targets.expanded(plan, _speedup(plan, options))
    expected = forecast.forecast(plan, plan.length_s)
    forecast.refuse_if_too_short(expected)
    if options.dry_run:
        return _print_forecast(expected, options.as_json, speeds)
    if options.own_hosts:
        plan = plans.with_consent(plan)
    url_of(plan)
    _check_cluster(plan, options)
    progress = Progress(quiet=options.quiet)
    progress.hold_clock()  # times count from the start of the campaign itself
    progress.announce(_opening(plan))
    for line in speeds:
        progress.log(line)
    for target in expected.targets:
        progress.log(forecast.summary(target))
    with progress.as_current():
        plan = _checked_on_hosts(plan, options.results, progress.log)
    folder, plan = _create_folder(plan, options.results)
    return _run_session(folder, plan, plan.length_s, False, options)


def _opening(plan: plans.CampaignPlan) -> str:
    """Such as "testing etcd for 8 h".  Only the user's own hosts are worth naming."""
    names = dict.fromkeys(plans.system_label(target.system_name) for target in plan.targets)
    own = [hosts for hosts in dict.fromkeys(plan.hosts.ensembles) if not provisioners.parse(hosts).provisioned]
    hosts = f" on {join_with_and(own)}" if own else ""
    return f"testing {join_with_and(list(names))}{hosts} for {durations.text(plan.length_s)}"


def _check_cluster(plan: plans.CampaignPlan, options: _Options) -> None:
    """Raise UsageError if the cluster of --scheduler is out of reach, or of no use to this plan."""
    if not options.scheduler:
        return
    if not mirror.lab_plan(plan).hosts.ensembles:
        raise UsageError(
            "--scheduler: Dask workers can only run labs, but this campaign uses only your own hosts",
            remedy="Remove --scheduler, or add --hosts lab:5.",
        )
    mirror.needed_files(plan)
    dask_workers(options.scheduler, options.quiet)


def _speedup(plan: plans.CampaignPlan, options: _Options) -> float | None:
    """The speedup that the options or the plan's file give, if any.  The plan of an earlier campaign is complete."""
    if options.systems or "speedup" in options.of_run:
        return options.of_run.get("speedup")
    path = options.path or DEFAULT
    if provenance.in_run(path) or "speedup" in toml.read(path, file_format="campaign plan").get("time", {}):
        return plan.time.speedup
    return None


def _checked_on_hosts(plan: plans.CampaignPlan, results: Path, log: Callable[[str], None]) -> plans.CampaignPlan:
    """The plan without the kinds of fault that its hosts cannot do.  Raises UsageError if it cannot run there."""
    from onethrone.harness.campaign.planning import host_check

    if lacking := host_check.check(plan, log):
        first, *others = lacking.values()
        click.echo(f"onethrone: {first}; the campaign will skip {join_with_and(list(lacking))}", err=True)
        for why in others:
            log(why)
        plan = plans.with_hosts(plan, unsupported_faults=(*plan.hosts.unsupported_faults, *lacking))
    host_check.start_systems(plan, results, log)
    return plan


def _resume(options: _Options) -> int:
    folder = _folder(options.path, options.results)
    plan = _resumed_plan(folder, options)
    plan = plans.with_hosts(plan, jobs=options.jobs or plan.hosts.jobs)
    url_of(plan)
    active_s = read_totals(folder).active_s
    length_s = options.length_s or max(0.0, plan.length_s - active_s)
    if options.dry_run:
        return _print_forecast(forecast.forecast(plan, length_s), options.as_json)
    _check_cluster(plan, options)
    return _run_session(folder, plan, length_s, True, options)


def _print_forecast(expected: forecast.Forecast, as_json: bool, speeds: Sequence[str] = ()) -> int:
    lines = [*forecast.describe(expected, verbose=current().verbose), *speeds]
    click.echo(msgspec.json.encode(expected).decode() if as_json else "\n".join(lines))
    return exit_codes.PASSED


def _resumed_plan(folder: Path, options: _Options) -> plans.CampaignPlan:
    """The plan of a resumed campaign.  Its children only read it, so this is the one check of its origin."""
    from onethrone.harness.runs import consent

    path = folder / PLAN
    plan = plans.load(path, trust.Trust("trust" in options.of_run), resumed=folder)
    plan = plans.with_limits(plan, limits_of(options.of_run))
    if options.dry_run:
        return plan
    if options.own_hosts:
        plan = plans.with_consent(plan)
    elif plan.hosts.allowed != plans.read(path).hosts.allowed:  # it had consent, but not this user's
        consent.check_all(plans.hosts_of(plan, ensemble) for ensemble in plan.hosts.ensembles)
    if options.has_limits:  # they also hold when it is resumed again
        try:
            trust.write(path, plan.to_toml(), sealed="trust" not in options.of_run)
        except OSError as error:
            raise UsageError(f"cannot write the file: {error.strerror}", where=str(path)) from None
    return plan


def _new_plan(options: _Options) -> plans.CampaignPlan:
    """The plan of a new campaign."""
    if options.systems:
        systems = tuple(_described(options, system, TimePlan()) for system in options.systems)
        options = dataclasses.replace(options, systems=systems)
        return plans.from_document(_document(options), limit_is_option="time_limit_s" in options.of_run)
    if options.path is None and not DEFAULT.exists():
        raise UsageError(
            f"nothing to test: no --system was given, and there is no {DEFAULT} in this folder",
            remedy=_NAME_YOUR_SYSTEM,
        )
    trusted = trust.Trust("trust" in options.of_run)
    return plans.load(
        options.path or DEFAULT, trusted, changes=options.plan_keys(), describe=partial(_described, options)
    )


def _described(options: _Options, system: str, time: TimePlan) -> str:
    """The system, after its first boot if it is a Compose file.  `time` is that of the campaign's plan."""
    if options.length_s and options.length_s < MIN_DURATION_S and registry.is_compose(system):
        raise UsageError(f"--for {durations.text(options.length_s)} is too short for a single run", remedy="Try 10m.")
    from_plan = {"start_timeout_s": time.boot_limit_s, "time_limit_s": time.limit_s}
    of_run = {keyword: value for keyword, value in options.of_run.items() if keyword != "speedup"}  # only some runs
    return described_system(system, cast(Options, from_plan | of_run))


def _document(options: _Options) -> Document:
    """The plan that --system and the other options stand for, as if it were read from a file."""
    ensembles = [ensemble for text in options.systems for ensemble in system_option.ensembles(text)]
    runs = [with_settings(system_option.with_ensemble(Plan(), ensemble), options.changes) for ensemble in ensembles]
    specs = [provisioners.parse(hosts) for hosts in options.hosts]
    seed = random.SystemRandom().randrange(0, SEED_MAX // 2, 1000)  # each night tries other schedules
    keys = options.plan_keys()
    largest = max(max(_usual_sizes(run)) for run in runs)
    hosts = {"ensembles": [f"lab:{largest}"]} | keys.pop("hosts", {})
    if options.own_hosts and (allowed := [name for spec in specs if not spec.provisioned for name in spec.names]):
        hosts["allowed"] = allowed
    label = "-".join(dict.fromkeys(plans.system_label(run.system) for run in runs))
    name = f"{label}-campaign" if len(label) <= 30 else "campaign"
    targets = [_target_table(run, sorted({len(spec.names) for spec in specs})) for run in runs]
    targets = [target | {"limits": options.target_limits} if options.target_limits else target for target in targets]
    return {"name": name, "length": "8h", "seed": seed, **keys, "hosts": hosts, "targets": targets}


def _target_table(run: Plan, sizes: list[int]) -> Document:
    """The target of a run's system, with the settings that differ from its defaults."""
    defaults = registry.load(run.system).Settings()
    given, default = (msgspec.to_builtins(each) for each in (run.system_settings or defaults, defaults))
    settings = {key: value for key, value in given.items() if value != default.get(key)}
    table: Document = {"system": {run.system: settings} if settings else run.system}
    if run.hosts.systems:
        table["systems"] = run.hosts.systems
    return table | {"servers": sizes or _usual_sizes(run)}


def _usual_sizes(run: Plan) -> list[int]:
    if usual := usual_hosts(run.system, run.system_settings):
        return [usual]
    three_suffice = set(run.hosts.systems) <= set(provisioners.parse("lab:3").names)
    return list(replica_sizes(run.system, run.system_settings)) or ([3, 5] if three_suffice else [5])


def _create_folder(plan: plans.CampaignPlan, results: Path) -> tuple[Path, plans.CampaignPlan]:
    """Create the folder of a new campaign, with its complete plan.  That names its own copies of candidates."""
    from onethrone.harness.results import folder as folders

    run_folder = folders.create(results.resolve(), plan.name)
    try:
        (run_folder.path / "runs").mkdir()
        targets = tuple(_with_copy(target, run_folder.path / "systems" / target.name) for target in plan.targets)
        plan = msgspec.structs.replace(plan, targets=targets)
        trust.write(run_folder.path / PLAN, plan.to_toml())
        (run_folder.path / journal.FILE).touch()  # whoever follows a link to a campaign finds its journal
        run_folder.begin()
    except OSError as error:
        run_folder.discard()
        raise UsageError(f"{run_folder.path}: cannot write to this folder: {error.strerror}") from None
    return run_folder.path, plan


def _with_copy(target: plans.Target, folder: Path) -> plans.Target:
    """Raises OSError."""
    copy = own_copy(target.system, target.system_settings, folder)
    if copy == target.system:
        return target
    return msgspec.structs.replace(
        target, system=copy, system_settings=registry.convert_settings(target.system_settings, copy)
    )


def _run_session(folder: Path, plan: plans.CampaignPlan, length_s: float, resumed: bool, options: _Options) -> int:
    from onethrone.harness.results import folder as folders

    progress = Progress(quiet=options.quiet)
    log = progress.log
    run_folder = folders.reopen(folder)
    session = Controller(folder, plan, length_s, log, trust.Trust("trust" in options.of_run), options.scheduler or "")
    progress.announce(f"live report: {folders.resolve(folder) / 'report.html'}")
    if resumed and length_s:  # the session has the lock: no other controller uses these hosts
        _check_again(plan, log)
    with run_folder.in_progress(), progress.task(round(length_s) or None):
        session.run()
    return print_results(folder, options.as_json, _summary(folder))


def print_results(folder: Path, as_json: bool, summary: dict[str, Any] | None = None) -> int:
    """Print the verdict that a campaign's journal gives so far, and return its exit code.  Raises UsageError.

    Args:
        summary: More fields for `--json`.
    """
    from onethrone.harness.campaign.analysis.results import read  # only now: the controller stays small

    results, report = read(folder), str(folder / "report.html")
    text = results.verdict.sentence
    if as_json:
        paths = {"campaign": str(folder), "folder": str(folder), "report": report}
        click.echo(json.dumps((summary or {}) | {"valid": results.verdict.valid, "summary": text, **paths}))
    else:
        with warn_on_error(f"{folder}: cannot describe the failures"):
            text = terminal.result(results, verbose=current().verbose)
        click.echo(text)
    return results.verdict.exit_code


def _check_again(plan: plans.CampaignPlan, log: Callable[[str], None]) -> None:
    """Warn of unusable hosts, even with --quiet.  Refusing would leave aborted runs unjudged and workers idle."""
    from onethrone.harness.campaign.planning import host_check

    try:
        host_check.check(plan, log)
    except (UsageError, HarnessError, OSError) as error:
        click.echo(f"onethrone: {error}", err=True)
        click.echo(
            "onethrone: the campaign will keep retrying these hosts. If runs cannot finish, it will be inconclusive",
            err=True,
        )


def _summary(folder: Path) -> dict[str, Any]:
    """The content of summary.json.  Warns if the session could not write it at its end."""
    result: dict[str, Any] = {}
    try:
        result = json.loads(_old_files.upgrade_saved((folder / "summary.json").read_bytes(), "summary.json"))
        written = result["running"] is False
    except (OSError, *JSON_ERRORS, KeyError, TypeError):
        written = False
    if not written:  # what is there was written while the campaign ran
        print(f"onethrone: {folder}: could not write the report; see .report/log in that folder", file=sys.stderr)
    return result


def _init(options: _Options) -> int:
    path = options.path or DEFAULT
    text = TEMPLATE.format(path=path)
    if options.systems:
        if "candidate" in options.of_run:
            options = dataclasses.replace(options, systems=(_keep_beside(options.systems[0], path),))
        document = _document(options)
        plan = plans.from_document(document, limit_is_option="time_limit_s" in options.of_run)
        plan, _ = fast_targets.expanded(plan, _speedup(plan, options))
        forecast.refuse_if_too_short(forecast.forecast(plan, plan.length_s))
        text = short_plan(document, str(path))
    try:
        fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o644)
        with os.fdopen(fd, "w", encoding="utf-8") as file:
            file.write(text)
    except FileExistsError:
        raise UsageError(f"{path}: the file already exists", remedy="Choose another name for the plan.") from None
    except OSError as error:
        raise UsageError(f"{path}: cannot write the plan: {error.strerror}") from None
    lines = [f"Wrote {path}. Run it with: onethrone campaign {shlex.quote(str(path))}"]
    if not options.systems:
        lines.append("This plan tests Onethrone's built-in server. To write one for your system, add --system NAME.")
    click.echo(json.dumps({"plan": str(path)}) if options.as_json else "\n".join(lines))
    return 0


def _keep_beside(system: str, plan: Path) -> str:
    """Copy the temporary file of --candidate beside a new plan, and return the copy.  Raises UsageError."""
    copy = plan.parent / Path(system).name
    for path in (plan, copy):
        if os.path.lexists(path) or copy == plan:
            raise UsageError(f"{path}: the file already exists", remedy="Write the plan into another folder.")
    try:
        copy.write_bytes(Path(system).read_bytes())
    except OSError as error:
        raise UsageError(f"{copy}: cannot write the file: {error.strerror}") from None
    return str(copy)


def _folder(path: Path | None, results: Path) -> Path:
    """The folder of the campaign to resume: the named one, or the latest."""
    if path is not None:
        if not (path / journal.FILE).is_file():
            raise UsageError(f"{path}: not a campaign folder (it has no {journal.FILE})")
        return path.resolve()
    journals = sorted(results.glob(f"*/*/{journal.FILE}"), key=lambda file: file.parent.name)
    journals = [file for file in journals if not file.parent.is_symlink()]
    if not journals:
        raise UsageError(
            f"{results}: there is no campaign to resume",
            remedy="Pass the campaign's folder, or the --results folder that it used.",
        )
    return journals[-1].parent.resolve()
