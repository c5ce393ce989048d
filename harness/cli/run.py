"""`onethrone run`: from the options to a plan, and from a plan to an exit code."""

from __future__ import annotations

import json
import random
from collections.abc import Iterable, Iterator
from pathlib import Path

import click
import msgspec

from onethrone.checker.plural import plural
from onethrone.harness import UsageError
from onethrone.harness.cli import lease_options, system_option
from onethrone.harness.cli.options import (
    JSON,
    MAX_DOWN,
    NEVER,
    OWN_HOSTS,
    REPEAT,
    RESULTS,
    SSH,
    SSH_CONFIG,
    TRUST,
    Duration,
    RunPath,
)
from onethrone.harness.common import exit_codes
from onethrone.harness.common.toml import Table
from onethrone.harness.hosts.provision import registry as provisioners
from onethrone.harness.hosts.provision.interface import HostSpec
from onethrone.harness.hosts.ssh import SshTransport
from onethrone.harness.plan import checks, toml_document, trust
from onethrone.harness.plan import schema as plans
from onethrone.harness.plan.file import load, read
from onethrone.harness.plan.hosts import on_hosts
from onethrone.harness.plan.settings import with_settings
from onethrone.harness.results import folder as folders
from onethrone.harness.results import run_op
from onethrone.harness.runs import consent
from onethrone.harness.systems.lease.file import default_hosts
from onethrone.nemesis.schedule import SEED_MAX


@click.command()
@click.option(
    "--plan",
    "plan_path",
    type=click.Path(path_type=Path),
    help="Run this plan. The options below override it, but --max-down and --never can only tighten its limits.",
)
@click.option("--hosts", metavar="lab:N|containers:N|A,B,C", help="Create N throwaway hosts, or use existing hosts.")
@SSH_CONFIG
@SSH
@OWN_HOSTS
@TRUST
@click.option("--allow-host-clock", is_flag=True, help="Allow the fault host-clock, which sets the hosts' own clocks.")
@MAX_DOWN
@NEVER
@click.option(
    "--time-limit",
    metavar="60s",
    type=Duration(),
    help="How long to inject faults and recover, such as 90s or 10m: at least 20 s with the default settings. "
    "Default: 60 s, or longer for a system with slow elections (NATS: 300 s).",
)
@click.option("--seed", type=click.IntRange(0, SEED_MAX), help="Draw the schedule from this seed. Default: a new one.")
@click.option(
    "--schedule",
    metavar="PATH",
    type=RunPath(),
    help="Repeat this schedule. Given a run's folder, reuse its plan too; --hosts overrides the hosts.",
)
@REPEAT
@click.option(
    "--kinds",
    metavar="A,B",
    help="Inject only these kinds of fault; this also filters a --schedule. Default: the usual kinds that the hosts "
    "and the system support. Others, such as disk-full and freeze, must be named.",
)
@RESULTS
@click.option("--name", help="Name of the run's folder in the results. Default: the system's name.")
@click.option(
    "--system",
    metavar="SYSTEM",
    help="The system under test: NAME, NAME@VERSION, a file such as ./thing.toml, or a plug-in as MODULE:CLASS. To mix "
    "systems, add HOST=NAME: zookeeper,n3=onethrone. Default: the plan's, or onethrone.",
    shell_complete=system_option.complete,
)
@click.option(
    "--set",
    "changes",
    metavar="KEY=VALUE",
    multiple=True,
    help="Change a setting of the system, as in its table [system.NAME] of a plan. May be given several times.",
)
@lease_options.as_system()
@click.option(
    "--bug",
    metavar="NAME|none",
    help="Plant this bug in every server, to test the harness itself. none: leave out the bug of the plan.",
)
@click.option(
    "--lease",
    metavar="30s",
    type=Duration(least_s=1),
    help="How long a host keeps its faults after it loses contact with the controller. Default: 30 s.",
)
@click.option("--keep", is_flag=True, help="Leave the hosts up after the run, with the files of its servers on them.")
@click.option("--dry-run", is_flag=True, help="Print what would be done on each host, and when. Do nothing.")
@JSON
@click.option("--quiet", is_flag=True, help="Print nothing but the result.")
def run(
    plan_path: Path | None,
    hosts: str | None,
    ssh_config: Path | None,
    ssh: SshTransport | None,
    own_hosts: bool,
    trusted: bool,
    allow_host_clock: bool,
    max_down: int | None,
    never: tuple[str, ...],
    time_limit: float | None,
    seed: int | None,
    schedule: Path | None,
    repeat: str | None,
    kinds: str | None,
    results: Path,
    name: str | None,
    system: str | None,
    changes: tuple[str, ...],
    bug: str | None,
    lease: float | None,
    keep: bool,
    dry_run: bool,
    as_json: bool,
    quiet: bool,
) -> int:
    """Run a cluster on hosts, inject faults, and judge the result.

    \b
      onethrone run --hosts lab:5 --time-limit 60 --seed 7
      onethrone run -F ssh_config --hosts n1,n2,n3 --yes-i-own-these-hosts
      onethrone run --store kubernetes --candidate './my-operator'
      onethrone run --plan results/latest/plan.toml
      onethrone run --schedule results/latest
      onethrone run --schedule results/latest --repeat times
      onethrone run --schedule results/latest --hosts lab:5 --kinds kill,pause
    """
    from onethrone.harness.common.progress import Progress
    from onethrone.harness.report.next_steps import briefing
    from onethrone.harness.results.best_effort import warn_on_error
    from onethrone.harness.runs.run import execute

    schedule = folders.resolve(schedule) if schedule is not None else None  # `latest` may move while we read
    if not (hosts or plan_path or (schedule and (schedule_file(schedule).parent / "plan.toml").is_file())):
        hosts = default_hosts(system or "", changes)
    trust_options = trust_from_options(trusted, hosts, ssh_config, system)
    foreign = _untrusted(plan_path, schedule, hosts, trust_options) if dry_run else None
    if foreign and any(item.reaches_plug_in for item in foreign.unsafe):
        return _dry_run_unloaded(foreign, schedule, as_json)
    plan, notices = source_plan(plan_path, schedule, hosts, trust_options._replace(granted=trusted or dry_run))
    if seed is None and plan_path is None and schedule is None:
        seed = random.SystemRandom().randint(0, SEED_MAX)
    plan = _override(
        plan,
        name=_name(name),
        seed=seed,
        hosts=_override(
            plan.hosts, ssh_config=_ssh_config(ssh_config), ssh=ssh, allow_host_clock=allow_host_clock or None
        ),
        time=_override(plan.time, limit_s=time_limit),
        nemesis=_nemesis(plan.nemesis, schedule, repeat, kinds, lease),
        ensemble=_override(plan.ensemble, bug="" if bug == "none" else bug),
    ).limited(max_down, never)
    plan = system_option.apply(plan, system) if system else plan
    plan = _checked(with_settings(plan, changes), plan_path or "")
    if dry_run:
        return _dry_run(plan, as_json, foreign is not None)
    plan = plan.replace(hosts=consent.with_consent(plan.hosts, own_hosts))

    progress = Progress(quiet=quiet)
    for line in [*notices, *_notices(plan, time_limit)]:
        progress.log(line)
    outcome = execute(plan, results, progress, keep=keep)
    click.echo(json.dumps(outcome.to_json()) if as_json else outcome.summary)
    if outcome.valid is False and not (as_json or quiet or outcome.failure or outcome.repair):
        with warn_on_error(f"{outcome.folder.path}: the story cannot be told"):
            click.echo(f"\n{briefing(outcome.folder.path, outcome.verdict)}", err=True)
    if as_json and outcome.repair:
        click.echo(f"onethrone: {outcome.repair}", err=True)
    return outcome.exit_code


def _override(table: Table, **options: object) -> Table:
    """The table with the values of those options that were given."""
    return msgspec.structs.replace(table, **{key: value for key, value in options.items() if value is not None})


def _ssh_config(path: Path | None) -> str | None:
    if path and not path.is_file():
        raise UsageError(f"--ssh-config {path}: there is no such file (or it is a folder)")
    return str(path.resolve()) if path else None


def _nemesis(
    table: plans.NemesisPlan, schedule: Path | None, repeat: str | None, kinds: str | None, lease_s: float | None
) -> plans.NemesisPlan:
    table = _override(table, schedule=schedule and str(schedule_file(schedule).resolve()), lease_s=lease_s)
    if repeat is not None and not table.schedule:
        raise UsageError("there is no schedule to repeat", where="--repeat", remedy="Give a run with --schedule.")
    table = _override(table, repeat=repeat)
    if kinds is not None:
        return _override(table, kinds=tuple(kind.strip() for kind in kinds.split(",")))
    return _override(table, kinds=()) if table.schedule else table  # a plan's own kinds are only for drawing


def _notices(plan: plans.Plan, time_limit: float | None) -> Iterator[str]:
    """What the user may not expect of this run."""
    if plan.ensemble.bug:
        servers = "every server that can have it" if plan.hosts.systems else "every server"
        yield f"the bug {plan.ensemble.bug} is planted in {servers}; --bug none leaves it out"
    if plan.nemesis.schedule and time_limit is not None:
        yield "--time-limit has no effect: a schedule that is given has its own length"


def _dry_run(plan: plans.Plan, as_json: bool, foreign: bool) -> int:
    """Print what a run would do; as JSON the schedule, as --schedule takes it."""
    from onethrone.harness.runs import dry_run

    result = dry_run.dry_run(plan, foreign=foreign)
    click.echo(result.schedule.to_json() if as_json else result.text)
    return exit_codes.VALID


def _untrusted(
    plan_path: Path | None, schedule: Path | None, hosts: str | None, trust_options: trust.Trust
) -> trust.Untrusted | None:
    """Why a real run would be refused without --trust; None if it would not."""
    source = plan_path or (schedule and _saved_plan(schedule, needed=not hosts))
    try:
        if source:
            parsed = toml_document.read(source, plans.Plan, saved=plan_path is None)
            trust.admit(source, parsed, trust_options._replace(granted=False), of_run=plan_path is None, quiet=True)
    except trust.Untrusted as untrusted:
        return untrusted
    return None


def _dry_run_unloaded(untrusted: trust.Untrusted, schedule: Path | None, as_json: bool) -> int:
    """The same for a foreign plan whose system cannot be created without running the plan's code."""
    from onethrone.harness.runs import dry_run

    plan = read(untrusted.path)
    if schedule is not None:
        plan = plan.replace(nemesis=msgspec.structs.replace(plan.nemesis, schedule=str(schedule_file(schedule))))
    fixed_schedule, text = dry_run.without_system(plan, untrusted)
    if as_json and fixed_schedule is None:
        raise untrusted
    click.echo(fixed_schedule.to_json() if as_json and fixed_schedule else text)
    return exit_codes.VALID


def trust_from_options(
    trusted: bool, hosts: str | None, ssh_config: Path | None, system: str | None = None
) -> trust.Trust:
    """What the options say about a foreign plan: whether it is trusted, and which of its keys they replace."""
    replaced = ["hosts.ssh_config"] if ssh_config or hosts else []
    if hosts:
        replaced += [
            "hosts.make",
            "hosts.names",
            *(["hosts.power_command"] if provisioners.parse(hosts).provisioned else []),
        ]
    if system and system_option.ensembles(system)[0].default:
        replaced += ["system", "hosts.systems"]
    return trust.Trust(trusted, tuple(replaced))


def source_plan(
    plan_path: Path | None, schedule: Path | None, hosts: str | None, trusted: trust.Trust = trust.NO_TRUST
) -> tuple[plans.Plan, list[str]]:
    """The plan that the options change: the one that is given, or that of the schedule's run, and notices."""
    if not (plan_path or schedule or hosts):
        raise UsageError(
            "no hosts are given",
            remedy="Give --hosts lab:5 for five throwaway hosts, --hosts n1,n2,n3 for your own, or a --plan.",
        )
    saved_plan = None if plan_path or schedule is None else _saved_plan(schedule, needed=not hosts)
    source = plan_path or saved_plan
    plan = load(source, trusted, of_run=saved_plan is not None) if source else plans.Plan()
    if not hosts:
        return plan, []
    notices = []
    tested = run_op.system_under_test(schedule_file(schedule).parent) if schedule and not source else None
    if tested is not None and tested != (plan.system, ""):
        program = f"{tested.system} with the planted bug {tested.bug}" if tested.bug else tested.system
        notices.append(f"{schedule} tested {program}, but has no plan.toml: only --system and --bug say what runs now")
    plan, left_out = _on_other_hosts(plan, provisioners.parse(hosts))
    if saved_plan is not None:
        if (saved_plan.parent / "simulated.json").exists():
            plan = plan.replace(name="")  # of the folder of simulated runs
        notices.append(f"the plan is {saved_plan}, with the hosts {hosts}")
    if left_out:
        notices.append(
            f"the plan's {left_out} left out: --hosts gives only {plural(len(plans.host_names(plan)), 'host')}"
        )
    return plan, notices


def _checked(plan: plans.Plan, where: Path | str) -> plans.Plan:
    """The plan with a name and a time limit.  Raises UsageError with everything that is wrong with it."""
    system = plans.system_of(checks.check(plan, where))
    time = msgspec.structs.replace(plan.time, limit_s=plans.time_limit_s(plan, system))
    return checks.check(plan.replace(name=plan.name or system.profile().name, time=time), where)


def _name(name: str | None) -> str | None:
    if name == "":  # an unset variable of a shell
        raise UsageError("it is empty", where="--name", remedy="Give a name, or leave --name out.")
    if name is not None:
        folders.check_name(name)
    return name


def schedule_file(path: Path) -> Path:
    file = path / "schedule.json" if path.is_dir() else path
    if not file.is_file():
        missing = "schedule" if path.exists() else "such file or folder"
        raise UsageError(f"--schedule {path}: there is no {missing}; give a schedule.json, or the folder of a run")
    return file


def _saved_plan(schedule: Path, needed: bool) -> Path | None:
    """The plan of the run whose schedule it is."""
    saved_plan = schedule_file(schedule).parent / "plan.toml"
    if saved_plan.is_file():
        return saved_plan
    if needed:
        raise UsageError(f"--schedule {schedule}: there is no plan beside it that says on which hosts; give --hosts")
    return None


def _on_other_hosts(plan: plans.Plan, spec: HostSpec) -> tuple[plans.Plan, str]:
    """The plan on other hosts: the first takes the place of the first, and so on; and which hosts are left over."""
    try:
        new_names = dict(zip(plans.host_names(plan), spec.names, strict=False))
        dropped = [name for name in plans.host_names(plan) if name not in new_names]
    except UsageError:  # it names no hosts
        new_names, dropped = {}, []

    def renamed(names: Iterable[str]) -> tuple[str, ...]:
        return tuple(new_names.get(name, name) for name in names if name not in dropped)

    old = plan.ensemble
    ensemble = msgspec.structs.replace(
        old,
        observers=renamed(old.observers),
        groups=tuple(group for group in map(renamed, old.groups) if group),
        weights={new_names.get(name, name): weight for name, weight in old.weights.items() if name not in dropped},
    )
    of_hosts = plan.hosts.systems
    named = [*old.observers, *(name for group in old.groups for name in group), *old.weights, *of_hosts]
    left_out = [name for name in dropped if name in named]
    subject = f"{', '.join(left_out)} {'is' if len(left_out) == 1 else 'are'}" if left_out else ""
    of_hosts = {new_names.get(name, name): system for name, system in of_hosts.items() if name not in dropped}
    hosts = msgspec.structs.replace(on_hosts(plan.hosts, spec), systems=of_hosts)
    return plan.replace(hosts=hosts, ensemble=ensemble), subject
