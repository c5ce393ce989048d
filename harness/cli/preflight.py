"""`onethrone preflight`: six faults for a cluster that is about to go live."""

from __future__ import annotations

import json
from pathlib import Path

import click
import msgspec

from onethrone.harness.cli import lease_options
from onethrone.harness.cli.options import MAX_DOWN, NEVER, OWN_HOSTS, RESULTS, SSH, SSH_CONFIG, TRUST, complete_system
from onethrone.harness.common import exit_codes
from onethrone.harness.hosts.ssh import SshTransport
from onethrone.harness.plan import checks, system_option
from onethrone.harness.plan.hosts import host_spec
from onethrone.harness.plan.schema import system_of
from onethrone.harness.plan.settings import with_settings
from onethrone.harness.results import folder as folders
from onethrone.harness.runs import consent
from onethrone.harness.runs.options import source_plan, trust_from_options
from onethrone.harness.systems.lease.file import default_hosts

NAME = "preflight"


@click.command()
@click.option("--plan", "plan_path", type=click.Path(path_type=Path), help="Use the hosts and the system of this plan.")
@click.option("--hosts", metavar="lab:N|A,B,C", help="Create N throwaway hosts (lab:N), or use existing hosts.")
@SSH_CONFIG
@SSH
@OWN_HOSTS
@TRUST
@MAX_DOWN
@NEVER
@click.option(
    "--system",
    metavar="NAME",
    help="The system under test. Default: the plan's, or onethrone.",
    shell_complete=complete_system,
)
@click.option(
    "--set",
    "changes",
    metavar="KEY=VALUE",
    multiple=True,
    help="Change a setting of the system. May be given several times.",
)
@lease_options.as_system()
@click.option(
    "--cold-start/--no-cold-start",
    default=None,
    help="Also kill all servers at once. Default: only on hosts that Onethrone creates.",
)
@RESULTS
@click.option("--json", "as_json", is_flag=True, help="Print preflight.json and its folder, not a table.")
@click.option("--quiet", is_flag=True, help="Print nothing but the result.")
def preflight(
    plan_path: Path | None,
    hosts: str | None,
    ssh_config: Path | None,
    ssh: SshTransport | None,
    own_hosts: bool,
    trusted: bool,
    max_down: int | None,
    never: tuple[str, ...],
    system: str | None,
    changes: tuple[str, ...],
    cold_start: bool | None,
    results: Path,
    as_json: bool,
    quiet: bool,
) -> int:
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

    if not (hosts or plan_path):
        hosts = default_hosts(system or "", changes)
    plan, notes = source_plan(plan_path, None, hosts, trust_from_options(trusted, hosts, ssh_config, system))
    hosts_plan = msgspec.structs.replace(
        plan.hosts, ssh_config=str(ssh_config or plan.hosts.ssh_config), ssh=ssh or plan.hosts.ssh
    )
    plan = plan.replace(hosts=hosts_plan).limited(max_down, never)
    plan = with_settings(system_option.apply(plan, system) if system else plan, changes)
    checks.check(plan, plan_path or "")
    plan = checks.check(plan.replace(name=system_of(plan).profile().name), plan_path or "")
    plan = plan.replace(hosts=consent.with_consent(plan.hosts, own_hosts))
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
