"""`onethrone run`: from the options to a plan, and from a plan to an exit code."""

from __future__ import annotations

import json
import sys
from contextlib import ExitStack, nullcontext, redirect_stdout
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

import click
import msgspec

from onethrone.harness.cli import ci_options, lease_options
from onethrone.harness.cli.options import (
    JSON,
    MAX_DOWN,
    NEVER,
    OWN_HOSTS,
    PROMISE,
    REPEAT,
    RESULTS,
    SSH,
    SSH_CONFIG,
    TRUST,
    Duration,
    RunPath,
    complete_system,
)
from onethrone.harness.common import exit_codes
from onethrone.harness.plan import schema as plans
from onethrone.harness.plan import trust
from onethrone.harness.plan.file import read
from onethrone.harness.results import folder as folders
from onethrone.harness.runs.options import Options, plan_of, schedule_file, untrusted
from onethrone.nemesis.schedule import SEED_MAX

if TYPE_CHECKING:
    from onethrone.harness.report.ci_files import CiFiles
    from onethrone.harness.runs.run import RunOutcome

_KEYWORDS = {
    "plan_path": "plan",
    "own_hosts": "yes_i_own_these_hosts",
    "trusted": "trust",
    "time_limit": "time_limit_s",
    "changes": "settings",
    "heal_after": "heal_after_s",
}
"""The keys of `Options`, where click's names differ.  Those are also the names of environment variables."""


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
    help="Run this schedule, in TOML or JSON. Given a run's folder, reuse its plan too; --hosts overrides the hosts.",
)
@REPEAT
@click.option(
    "--kinds",
    metavar="A,B",
    help="Inject only these kinds of fault; this also filters a --schedule. Default: the usual kinds that the hosts "
    "and the system support. Others, such as disk-full and freeze, must be named.",
)
@PROMISE
@click.option(
    "--workload",
    metavar="FILE.py:CLASS",
    help="Run this client class of your own in place of the system's usual clients: FILE.py:CLASS, MODULE:CLASS, or an "
    "installed one. none: no clients. default: the usual ones, whatever the plan says.",
)
@RESULTS
@click.option("--name", help="Name of the run's folder in the results. Default: the system's name.")
@click.option(
    "--system",
    metavar="SYSTEM",
    help="The system under test: NAME, NAME@VERSION, a file such as ./thing.toml, or a plug-in as MODULE:CLASS. To mix "
    "systems, add HOST=NAME: zookeeper,n3=onethrone. Default: the plan's, or onethrone.",
    shell_complete=complete_system,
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
    "--heal-after",
    metavar="30s",
    type=Duration(least_s=1),
    help="How long a host keeps its faults after it loses contact with the controller. Default: 30 s.",
)
@click.option("--keep", is_flag=True, help="Leave the hosts up after the run, with the files of its servers on them.")
@click.option("--dry-run", is_flag=True, help="Print what would be done on each host, and when. Do nothing.")
@ci_options.given
@JSON
@click.option("--quiet", is_flag=True, help="Print nothing but the result.")
def run(dry_run: bool, ci: CiFiles | None, as_json: bool, quiet: bool, **values: Any) -> int:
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

    if values["schedule"]:
        values["schedule"] = folders.resolve(values["schedule"])  # `latest` may move while we read
    values["promises"] = values["promises"] or None
    options = cast(Options, {_KEYWORDS.get(name, name): value for name, value in values.items() if value is not None})
    foreign = untrusted(options) if dry_run else None
    if foreign and any(item.reaches_plug_in for item in foreign.unsafe):
        return _dry_run_unloaded(foreign, values["schedule"], as_json)
    resources = click.get_current_context().with_resource(ExitStack())
    plan, notices = plan_of(options, resources, dry_run=dry_run, default_lab=False)
    if dry_run:
        return _dry_run(plan, as_json, foreign is not None)

    progress = Progress(quiet=quiet)
    for line in notices:
        progress.log(line)
    with redirect_stdout(sys.stderr) if as_json else nullcontext():  # the user's promises and clients may print
        outcome = execute(plan, values["results"], progress, keep=values["keep"])
    _print_outcome(outcome, as_json)
    if outcome.valid is False and not (as_json or quiet or outcome.failure or outcome.repair):
        with warn_on_error(f"{outcome.folder.path}: the story cannot be told"):
            click.echo(f"\n{briefing(outcome.folder.path, outcome.verdict)}", err=True)
    if as_json and outcome.repair:
        click.echo(f"onethrone: {outcome.repair}", err=True)
    if ci:
        ci.write_run(outcome.folder.path, outcome.verdict, "\n".join(filter(None, [outcome.failure, outcome.repair])))
    return outcome.exit_code


def _print_outcome(outcome: RunOutcome, as_json: bool) -> None:
    """The verdict, and for a run that repeats an incident both sequences of leaders."""
    from onethrone.harness.report.comparison import of_run
    from onethrone.harness.results.best_effort import warn_on_error

    comparison = None
    with warn_on_error(f"{outcome.folder.path}: the run cannot be compared with its incident"):
        comparison = None if outcome.failure else of_run(outcome.folder.path, outcome.verdict.words)
    if as_json:
        click.echo(json.dumps(outcome.to_json() | ({"comparison": comparison.to_dict()} if comparison else {})))
    else:
        click.echo(f"{comparison}\n\n{outcome.summary}" if comparison else outcome.summary)


def _dry_run(plan: plans.Plan, as_json: bool, foreign: bool) -> int:
    """Print what a run would do; as JSON the schedule, as --schedule takes it."""
    from onethrone.harness.runs import dry_run, run_schedule

    result = dry_run.dry_run(plan, foreign=foreign)
    click.echo(result.schedule.to_json() if as_json else result.text)
    for weakness in run_schedule.weaknesses(plan):
        click.echo(f"warning: {weakness}", err=True)
    return exit_codes.VALID


def _dry_run_unloaded(foreign: trust.Untrusted, schedule: Path | None, as_json: bool) -> int:
    """The same for a foreign plan whose system cannot be created without running the plan's code."""
    from onethrone.harness.runs import dry_run

    plan = read(foreign.path)
    if schedule is not None:
        plan = plan.replace(nemesis=msgspec.structs.replace(plan.nemesis, schedule=str(schedule_file(schedule))))
    fixed_schedule, text = dry_run.without_system(plan, foreign)
    if as_json and fixed_schedule is None:
        raise foreign
    click.echo(fixed_schedule.to_json() if as_json and fixed_schedule else text)
    return exit_codes.VALID
