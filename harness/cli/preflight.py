"""`onethrone preflight`: six faults for a cluster that is about to go live."""

from __future__ import annotations

import json
from contextlib import ExitStack
from pathlib import Path

import click
import msgspec

from onethrone.harness.cli.options import (
    QUIET,
    RESULTS,
    SAFETY,
    flags,
    with_system,
)
from onethrone.harness.common import exit_codes
from onethrone.harness.plan import candidate_options
from onethrone.harness.plan.file import read
from onethrone.harness.plan.hosts import host_spec
from onethrone.harness.plan.options import Options
from onethrone.harness.plan.schema import system_of
from onethrone.harness.results import folder as folders
from onethrone.harness.runs.options import plan_of

NAME = "preflight"


@click.command()
@flags(plan="Use the hosts and the system of this plan.")
@flags("hosts", "ssh_config", "ssh", *SAFETY, "system", "settings", *candidate_options.KEYWORDS)
@click.option(
    "--cold-start/--no-cold-start",
    default=None,
    help="Also kill all servers at once. Default: only on hosts that Onethrone creates.",
)
@RESULTS
@click.option("--json", "as_json", is_flag=True, help="Print preflight.json and its folder, not a table.")
@QUIET
def preflight(options: Options, cold_start: bool | None, results: Path, as_json: bool, quiet: bool) -> int:
    """Test a cluster with six faults before it goes live.

    \b
      onethrone preflight --hosts lab:3 --system etcd
      onethrone preflight --plan cluster.toml

    The result says which promises held, and how long the cluster had no leader.  The faults: kill, pause and cut off
    the leader; cut off a follower; drop the leader's packets to one follower; kill all servers at once.  It takes a few
    minutes.  Candidates for a lease get seven steps of their own, which take about 25 leases.
    """
    from onethrone.harness.common.progress import Progress
    from onethrone.harness.experiments import preflight as experiment

    resources = click.get_current_context().with_resource(ExitStack())
    options = with_system(options) | ({} if "plan" in options else {"seed": 0})  # the same faults each time
    plan, notes = plan_of(options, resources, default_lab=False)
    if "plan" in options:  # a run with a schedule drops the plan's kinds, but here they rule out steps
        plan = plan.with_key("nemesis.kinds", read(Path(options["plan"])).nemesis.kinds)
    plan = plan.replace(name=system_of(plan).profile().name)
    cold = host_spec(plan.hosts).provisioned if cold_start is None else cold_start
    prepared = experiment.prepare(plan, cold_start=cold)

    progress = Progress(quiet=quiet)
    for line in notes:
        progress.log(line)
    run_folder = folders.create(results.resolve(), NAME)
    with run_folder.in_progress(has_verdict=False):
        result, outcome = experiment.run_preflight(prepared, run_folder.path, progress)
    folders.RunFolder(outcome.folder.path, run_folder.results).link_as_latest()
    if as_json:
        click.echo(json.dumps(msgspec.to_builtins(result) | {"folder": str(run_folder.path)}))
    else:
        click.echo(f"{experiment.table(result)}\n\n{outcome.folder.report}")
    if outcome.repair:
        click.echo(outcome.repair, err=as_json)
    return exit_codes.of(result.valid, failed=bool(outcome.failure or outcome.repair))
