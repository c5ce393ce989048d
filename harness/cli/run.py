"""`onethrone run`: from the words on the command line to a plan, and from a plan to an exit code."""

from __future__ import annotations

import json
import random
from collections.abc import Iterable
from pathlib import Path

import click
import msgspec

from onethrone.checker.plural import plural
from onethrone.harness import UsageError
from onethrone.harness.cli import systems
from onethrone.harness.cli.durations import Duration
from onethrone.harness.cli.options import MAX_DOWN, NEVER, OWN_HOSTS, RESULTS, SSH, SSH_CONFIG, TRUST, RunPath
from onethrone.harness.common import exit_codes
from onethrone.harness.hosts.provision import registry as provisioners
from onethrone.harness.hosts.provision.base import HostSpec
from onethrone.harness.hosts.ssh import SshTransport
from onethrone.harness.plan import checks, document, trust
from onethrone.harness.plan import schema as plans
from onethrone.harness.plan.file import load, read
from onethrone.harness.plan.hosts import on_hosts
from onethrone.harness.plan.settings import with_settings
from onethrone.harness.results import folder as folders
from onethrone.harness.results import run_op
from onethrone.harness.runs import consent
from onethrone.nemesis.schedule import SEED_MAX


@click.command()
@click.option(
    "--plan",
    "plan_path",
    type=click.Path(path_type=Path),
    help="Carry out this plan. The options below override it; limits combine.",
)
@click.option("--hosts", metavar="lab:N|containers:N|A,B,C", help="Make N throw-away hosts, or use existing hosts.")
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
    help="Length of the schedule, such as 90s or 10m: at least 31 s with the default settings. Default: 60 s, or "
    "longer for a system with slow elections (NATS: 180 s).",
)
@click.option("--seed", type=click.IntRange(0, SEED_MAX), help="Draw the schedule from this seed. Default: a new one.")
@click.option(
    "--schedule",
    metavar="PATH",
    type=RunPath(),
    help="Repeat this schedule. Given a run's folder, reuse its plan too; --hosts overrides the hosts.",
)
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
    shell_complete=systems.complete,
)
@click.option(
    "--set",
    "changes",
    metavar="KEY=VALUE",
    multiple=True,
    help="Change a setting of the system, as in its table [system.NAME] of a plan. May be given several times.",
)
@click.option(
    "--bug",
    metavar="NAME|none",
    help="Plant this bug in every server, to test the harness itself. none: leave out the bug of the plan.",
)
@click.option(
    "--lease",
    metavar="30s",
    type=Duration(least_s=1),
    help="How long a host keeps its faults after it last heard from the controller. Default: 30 s.",
)
@click.option("--keep", is_flag=True, help="Leave the hosts up after the run, with the files of its servers on them.")
@click.option("--dry-run", is_flag=True, help="Print what would be done on each host, and when. Do nothing.")
@click.option("--json", "as_json", is_flag=True, help="Print the result as one JSON object on standard output.")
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
    """Run a cluster on hosts, inject faults, and judge what happened.

    \b
      onethrone run --hosts lab:5 --time-limit 60 --seed 7
      onethrone run -F ssh_config --hosts n1,n2,n3 --yes-i-own-these-hosts
      onethrone run --plan results/latest/plan.toml
      onethrone run --schedule results/latest
      onethrone run --schedule results/latest --hosts lab:5 --kinds kill,pause
    """
    from onethrone.harness.common.progress import Progress
    from onethrone.harness.runs.run import execute

    schedule = folders.resolve(schedule) if schedule is not None else None  # `latest` may move while we read
    stance = given_trust(trusted, hosts, ssh_config, system)
    foreign = _untrusted(plan_path, schedule, hosts, stance) if dry_run else None
    if foreign and any(item.reaches_plug_in for item in foreign.unsafe):
        return _dry_run_unloaded(foreign, schedule, as_json)
    plan, said = source_plan(plan_path, schedule, hosts, stance._replace(granted=trusted or dry_run))
    plan = _reached(plan, ssh_config, ssh)
    if allow_host_clock:
        plan = plan.replace(hosts=msgspec.structs.replace(plan.hosts, allow_host_clock=True))
    if time_limit is not None:
        plan = plan.replace(time=msgspec.structs.replace(plan.time, limit_s=time_limit))
    if seed is not None:
        plan = plan.replace(seed=seed)
    elif plan_path is None and schedule is None:
        plan = plan.replace(seed=random.SystemRandom().randint(0, SEED_MAX))
    nemesis = {
        "schedule": None if schedule is None else str(schedule_file(schedule).resolve()),
        "kinds": None if kinds is None else tuple(kind.strip() for kind in kinds.split(",")),
        "lease_s": lease,
    }
    given = {key: value for key, value in nemesis.items() if value is not None}
    plan = plan.replace(nemesis=msgspec.structs.replace(plan.nemesis, **given)).limited(max_down, never)
    if (
        kinds is None and plan.nemesis.schedule
    ):  # a plan's own kinds are for drawing: in 0.1, too, its schedule was whole
        plan = plan.replace(nemesis=msgspec.structs.replace(plan.nemesis, kinds=()))
    if bug is not None:
        plan = plan.replace(ensemble=msgspec.structs.replace(plan.ensemble, bug="" if bug == "none" else bug))
    plan = systems.given(plan, system) if system else plan
    plan = with_settings(plan, changes)
    plan = _checked(plan.replace(name=_name(name) or plan.name), plan_path or "")
    if dry_run:
        return _dry_run(plan, as_json, foreign is not None)
    plan = plan.replace(hosts=consent.with_consent(plan.hosts, own_hosts))

    if plan.ensemble.bug:
        where = "every server that can have it" if plan.hosts.systems else "every server"
        said.append(f"the bug {plan.ensemble.bug} is planted in {where}; --bug none leaves it out")
    progress = Progress(quiet=quiet)
    for line in said:
        progress.log(line)
    outcome = execute(plan, results, progress, keep=keep)
    click.echo(json.dumps(outcome.to_json()) if as_json else outcome.summary)
    if as_json and outcome.repair:
        click.echo(f"onethrone: {outcome.repair}", err=True)
    return outcome.exit_code


def _reached(plan: plans.Plan, ssh_config: Path | None, ssh: SshTransport | None) -> plans.Plan:
    """The plan with another way to its hosts, if one is given."""
    if ssh_config:
        if not ssh_config.is_file():
            raise UsageError(f"--ssh-config {ssh_config}: there is no such file (or it is a folder)")
        plan = plan.replace(hosts=msgspec.structs.replace(plan.hosts, ssh_config=str(ssh_config.resolve())))
    return plan.replace(hosts=msgspec.structs.replace(plan.hosts, ssh=ssh)) if ssh else plan


def _dry_run(plan: plans.Plan, as_json: bool, foreign: bool) -> int:
    """Print what a run would do; as JSON the schedule, as --schedule takes it."""
    from onethrone.harness.runs import dry_run

    found = dry_run.dry_run(plan, foreign=foreign)
    click.echo(found.schedule.to_json() if as_json else found.text)
    return exit_codes.VALID


def _untrusted(
    plan_path: Path | None, schedule: Path | None, hosts: str | None, stance: trust.Trust
) -> trust.Untrusted | None:
    """Why a real run would be refused without --trust; None if it would not."""
    source = plan_path or (schedule and _plan_beside(schedule, needed=not hosts))
    try:
        if source:
            parsed = document.read(source, plans.Plan, saved=plan_path is None)
            trust.admit(source, parsed, stance._replace(granted=False), of_run=plan_path is None, quiet=True)
    except trust.Untrusted as untrusted:
        return untrusted
    return None


def _dry_run_unloaded(untrusted: trust.Untrusted, schedule: Path | None, as_json: bool) -> int:
    """The same for a foreign plan whose system cannot be made without running what the plan brings."""
    from onethrone.harness.runs import dry_run

    plan = read(untrusted.path)
    if schedule is not None:
        plan = plan.replace(nemesis=msgspec.structs.replace(plan.nemesis, schedule=str(schedule_file(schedule))))
    found, text = dry_run.without_system(plan, untrusted)
    if as_json and found is None:
        raise untrusted
    click.echo(found.to_json() if as_json and found else text)
    return exit_codes.VALID


def given_trust(trusted: bool, hosts: str | None, ssh_config: Path | None, system: str | None = None) -> trust.Trust:
    """What the options say about a foreign plan: whether it is trusted, and which of its keys they replace."""
    replaced = ["hosts.ssh_config"] if ssh_config or hosts else []
    if hosts:
        replaced += [
            "hosts.make",
            "hosts.names",
            *(["hosts.power_command"] if provisioners.parse(hosts).provisioned else []),
        ]
    if system and systems.ensembles(system)[0].default:
        replaced += ["system", "hosts.systems"]
    return trust.Trust(trusted, tuple(replaced))


def source_plan(
    plan_path: Path | None, schedule: Path | None, hosts: str | None, trusted: trust.Trust = trust.NO_TRUST
) -> tuple[plans.Plan, list[str]]:
    """The plan that the options change: the one that is given, or that of the schedule's run; and what to say of it."""
    if not (plan_path or schedule or hosts):
        raise UsageError(
            "no hosts are given",
            remedy="Give --hosts lab:5 for five throw-away hosts, --hosts n1,n2,n3 for your own, or a --plan.",
        )
    beside = None if plan_path or schedule is None else _plan_beside(schedule, needed=not hosts)
    source = plan_path or beside
    plan = load(source, trusted, of_run=beside is not None) if source else plans.Plan()
    if not hosts:
        return plan, []
    said = []
    tested = run_op.system_under_test(schedule_file(schedule).parent) if schedule and not source else None
    if tested is not None and tested != (plan.system, ""):
        program = f"{tested.system} with the planted bug {tested.bug}" if tested.bug else tested.system
        said.append(f"{schedule} tested {program}, but has no plan.toml: only --system and --bug say what runs now")
    plan, left_out = _moved(plan, provisioners.parse(hosts))
    if beside is not None:
        if (beside.parent / "simulated.json").exists():
            plan = plan.replace(name="")  # of the folder of simulated runs
        said.append(f"the plan is {beside}, with the hosts {hosts}")
    if left_out:
        said.append(f"the plan's {left_out} left out: --hosts gives only {plural(len(plans.host_names(plan)), 'host')}")
    return plan, said


def _checked(plan: plans.Plan, where: Path | str) -> plans.Plan:
    """The plan with a name and a time limit.  Raises UsageError with everything that is wrong with it."""
    system = plans.system_of(checks.check(plan, where))
    time = msgspec.structs.replace(plan.time, limit_s=plans.time_limit_s(plan, system))
    return checks.check(plan.replace(name=plan.name or system.profile().name, time=time), where)


def _name(name: str | None) -> str | None:
    if name == "":  # an unset variable of a shell
        raise UsageError("it is empty", where="--name", remedy="Give a name, or leave --name out.")
    return name


def schedule_file(path: Path) -> Path:
    file = path / "schedule.json" if path.is_dir() else path
    if not file.is_file():
        raise UsageError(f"--schedule {path}: there is no schedule; give a schedule.json, or the folder of a run")
    return file


def _plan_beside(schedule: Path, needed: bool) -> Path | None:
    """The plan of the run whose schedule it is."""
    beside = schedule_file(schedule).parent / "plan.toml"
    if beside.is_file():
        return beside
    if needed:
        raise UsageError(f"--schedule {schedule}: there is no plan beside it that says on which hosts; give --hosts")
    return None


def _moved(plan: plans.Plan, spec: HostSpec) -> tuple[plans.Plan, str]:
    """The plan on other hosts: the first takes the place of the first, and so on; and who has no place among them."""
    try:
        places = dict(zip(plans.host_names(plan), spec.names, strict=False))
        without = [name for name in plans.host_names(plan) if name not in places]
    except UsageError:  # it names no hosts
        places, without = {}, []

    def moved(names: Iterable[str]) -> tuple[str, ...]:
        return tuple(places.get(name, name) for name in names if name not in without)

    who = plan.ensemble
    ensemble = msgspec.structs.replace(
        who,
        observers=moved(who.observers),
        groups=tuple(group for group in map(moved, who.groups) if group),
        weights={places.get(name, name): weight for name, weight in who.weights.items() if name not in without},
    )
    of_hosts = plan.hosts.systems
    named = [*who.observers, *(name for group in who.groups for name in group), *who.weights, *of_hosts]
    left_out = [name for name in without if name in named]
    words = f"{', '.join(left_out)} {'is' if len(left_out) == 1 else 'are'}" if left_out else ""
    of_hosts = {places.get(name, name): system for name, system in of_hosts.items() if name not in without}
    hosts = msgspec.structs.replace(on_hosts(plan.hosts, spec), systems=of_hosts)
    return plan.replace(hosts=hosts, ensemble=ensemble), words
