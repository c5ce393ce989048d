"""`onethrone system`: start a file that describes a system, and find the mistakes in it."""

from __future__ import annotations

import itertools
import json
import shlex
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import click
import msgspec

from onethrone.checker import catalog
from onethrone.checker.text.plural import plural
from onethrone.errors import UsageError
from onethrone.harness.cli.headings import GroupedCommand
from onethrone.harness.cli.options import (
    JSON,
    QUIET,
    RESULTS,
    VERBOSE,
    RunPath,
    WholeNumber,
    complete_system,
    flags,
    with_system,
)
from onethrone.harness.plan import checks, system_option
from onethrone.harness.plan.options import HOSTS_HELP, Options
from onethrone.harness.plan.schema import Plan, host_names, system_of
from onethrone.harness.plan.settings import with_settings
from onethrone.harness.plan.system_inputs import default_hosts
from onethrone.harness.results import folder as folders
from onethrone.harness.runs.options import (
    overridden,
    source_plan,
    with_consent,
)
from onethrone.harness.systems import registry
from onethrone.harness.systems.packages import uploads
from onethrone.harness.util.process import exit_codes
from onethrone.harness.util.terminal import progress
from onethrone.plugins.system_files.file_kinds import all_kinds, kind_of
from onethrone.systems import Node

if TYPE_CHECKING:
    from onethrone.plugins.system_files.system_check.check import SystemCheck

SERVERS = 3
"""The default number of servers."""
LAB = f"lab:{SERVERS}"
NETWORK = "10.42.0"
"""The address prefix that servers are assumed to have, as in a lab."""
_KEYWORDS = [keyword for kind in all_kinds() for keyword in kind.keywords]


@click.group()
def system() -> None:
    """Describe your own system in a TOML file (a system file), and check that the description works.

    \b
    Examples:
      # Write a template to fill in
      onethrone system init thing.toml
      # Try it on a lab: three local test hosts made of Linux namespaces
      onethrone system check thing.toml --hosts lab:3
      # Try its log patterns on the logs of the last run
      onethrone system check thing.toml --log results/latest
    """


@system.command(short_help="Write a system file template for you to fill in.")
@click.argument("path", metavar="[FILE]", type=click.Path(path_type=Path), required=False)
@click.option(
    "--from",
    "source",
    metavar="NAME|FILE",
    help="Start from a copy of this built-in system and its client, or from the services in this Compose file.",
    shell_complete=complete_system,
)
@flags(*_KEYWORDS)
def init(path: Path | None, source: str | None, options: Options) -> int:
    """Write a commented system file for you to fill in. Existing files are never overwritten.

    \b
    Examples:
      # Start from a template
      onethrone system init thing.toml
      # Start from your Compose file
      onethrone system init --from compose.yaml
      # Describe your own program, which holds a lock in etcd
      onethrone system init --store etcd --candidate ./my-operator

    FILE defaults to my-system.toml, or to NAME.toml with --from.
    """
    from onethrone.plugins.system_files import scaffold

    for kind in all_kinds():
        if file := kind.write(path, source, options):
            click.echo(f"Wrote {file.path}.\n{file.advice}")
            click.echo(f"  onethrone system check {shlex.quote(str(file.path))} --hosts {file.hosts}")
            return exit_codes.PASSED
    written = scaffold.create(path, source)
    click.echo(f"Wrote {', '.join(map(str, written))}.")
    click.echo("Edit it as needed, then try it:" if source else "Fill in `start`, then see what the servers log:")
    click.echo(f"  onethrone system check {shlex.quote(str(written[0]))} --hosts lab:3")
    return exit_codes.PASSED


@system.command(
    short_help="Try a system file in a short run, or on recorded logs.",
    cls=GroupedCommand,
    headings={
        "Try it in a short run": ["--hosts", "--faults", "--ssh-config"],
        "Try it on recorded logs": ["--log", "--poll", "--server", "--addresses"],
    },
)
@click.argument("name", metavar="FILE|SYSTEM", type=click.Path(), required=False)
@flags(
    "ssh_config",
    "yes_i_own_these_hosts",
    "settings",
    "start_timeout_s",
    *_KEYWORDS,
    hosts=HOSTS_HELP,
    faults="Inject only these faults. Choose from kill, partition, step-down and replace-member.",
)
@RESULTS
@click.option(
    "--log",
    "log_paths",
    metavar="RUN|FILE",
    type=RunPath(),
    multiple=True,
    help="Try the log patterns on this run's logs, or on this log file. For several files, repeat the option once "
    "per server.",
)
@click.option("--poll", type=click.Path(path_type=Path), help="Try the patterns on this output of the poll command.")
@click.option(
    "--server",
    type=WholeNumber(1, 99),
    help="The number of the server that wrote the log or the poll output. Default: 1.",
)
@click.option(
    "--addresses",
    metavar="A,B,C",
    help="The servers' addresses in the logs. Default: the addresses in the run, or those of a lab.",
)
@JSON
@QUIET
@VERBOSE
def check(
    name: str | None,
    options: Options,
    results: Path,
    log_paths: tuple[Path, ...],
    poll: Path | None,
    server: int | None,
    addresses: str | None,
    as_json: bool,
    quiet: bool,
) -> int:
    """Find mistakes in a system file, by validating it, trying it in a short run, or trying it on recorded logs.

    \b
    Examples:
      # Validate the file without starting anything
      onethrone system check thing.toml
      # Try it on a lab: three local test hosts made of Linux namespaces
      onethrone system check thing.toml --hosts lab:3
      # Try its log patterns on the logs of the last run
      onethrone system check thing.toml --log results/latest
      # Try another release of a built-in system
      onethrone system check mongodb@8.0.23 --hosts lab:3
      # Try your own program, which holds a lock in etcd
      onethrone system check --store etcd --candidate ./app --hosts lab:4

    SYSTEM is anything that `onethrone run --system` accepts.

    With --hosts, a short run kills the leader, isolates the next leader, and asks the third one to step down. If the
    system supports membership changes, it also replaces a follower. For a program that holds a lock, the run only
    kills the leader.

    The output shows how long a failover takes. With -v, or if there is a problem, it also shows what Onethrone read
    from each server, which patterns and commands work, and which guarantees can be checked.

    Exits with 1 if the run violates a guarantee, and with 2 if it finds a problem in the description.
    """
    hosts, changes = str(options.get("hosts", "")), list(options.get("settings", ()))
    if hosts and (log_paths or poll or server or addresses):
        raise UsageError(
            "--hosts starts a new run, so it cannot be combined with --log, --poll, --server or --addresses"
        )
    text = _system_to_check(name, options)
    lab = default_hosts(text, changes)
    plan = with_settings(system_option.apply(source_plan(None, None, hosts or lab or LAB)[0], text, where=""), changes)
    words = [word for kind in all_kinds() for word in kind.arguments(options)]
    system_arguments = shlex.join(
        [*filter(None, [name]), *words, *(word for change in changes for word in ("--set", change))]
    )
    if (log_paths or poll) and (why := kind_of(registry.plugins_of(plan.system)).why_no_logs):
        raise UsageError(why, remedy=f"Use --hosts {lab} instead.")
    if hosts:
        plan = checks.check(overridden(plan, options), "")
        plan = with_consent(plan.replace(name=f"{system_of(plan).profile().name}-check"), options)
        ssh_arguments = ["-F", plan.hosts.ssh_config] if plan.hosts.ssh_config else []
        host_arguments = shlex.join(["--hosts", hosts, *ssh_arguments])
        if timeout_s := plan.time.start_timeout_s:
            host_arguments += f" --start-timeout {timeout_s:g}"
        return _check_on_hosts(plan, results, system_arguments, host_arguments, as_json, quiet)
    if log_paths or poll:
        result = _check_logs(plan, log_paths, poll, server, addresses)
        return _print(
            result,
            as_json,
            [] if result.problems else [f"Next: onethrone system check {system_arguments} --hosts {lab or LAB}"],
        )
    return _validate(plan, system_arguments, as_json)


def _system_to_check(name: str | None, options: Options) -> str:
    """Returns the system that the argument `name` or the --store options describe, in the notation of --system."""
    if not name and options.keys().isdisjoint(_KEYWORDS):
        raise click.UsageError(
            "Pass a system file or a system name, or use --store and --candidate.", click.get_current_context()
        )
    return str(with_system(options | {"system": name or ""}, boots="hosts" in options)["system"])


def _validate(plan: Plan, system_arguments: str, as_json: bool) -> int:
    """Validates the system without starting it, prints its guarantees, and returns exit code 0. Raises UsageError.

    `system_arguments` are the command-line arguments that name the system, for the suggested next command.
    """
    under_test, hosts = system_of(plan), host_names(plan)
    profile = under_test.profile()
    guarantees = [spec for spec in profile.guarantees if spec.guarantee in catalog.guarantees_of(profile.election)]
    for host in hosts:
        server = under_test.server(host)
        server.parser()
        server.read_files()
        for program in server.needed_programs:
            if program.upload:
                uploads.require(Path(program.upload))
    enforced = [spec for spec in guarantees if spec.kind != "reported"]
    if as_json:
        click.echo(json.dumps({"guarantees": [spec.guarantee for spec in enforced], "findings": [], "exit_code": 0}))
        return exit_codes.PASSED
    deadlines = [
        f"{spec.guarantee} ({'always' if spec.kind == 'always' else f'within {spec.deadline_s:g} s'})"
        for spec in enforced
    ]
    for line in (*kind_of(profile.plugins).describe(profile), *profile.assumptions):
        click.echo(line)
    if not profile.provisional:
        unenforced = [spec.guarantee for spec in guarantees if spec.kind == "reported"]
        click.echo(f"enforced guarantees: {', '.join(deadlines) or 'none'}")
        click.echo(f"not enforced: {', '.join(unenforced) or 'none'}")
    click.echo("The system file is valid, but has not been tried in a run yet.")
    click.echo(f"Next: onethrone system check {system_arguments} --hosts {plan.hosts.make}")
    return exit_codes.PASSED


def _check_on_hosts(
    plan: Plan, results: Path, system_arguments: str, host_arguments: str, as_json: bool, quiet: bool
) -> int:
    """Tries the system in a short run, prints the findings, and returns the exit code.

    `system_arguments` and `host_arguments` repeat the user's command-line arguments in the suggested next commands.
    """
    from onethrone.plugins.system_files.system_check import check as system_check

    result, outcome = system_check.check_on_hosts(plan, results, progress.Progress(quiet=quiet))
    folder = shlex.quote(str(folders.resolve(outcome.folder.path)))
    system_flag = "" if system_arguments.startswith("--") else "--system "
    next_steps = [f"Next: onethrone run {system_flag}{system_arguments} {host_arguments}"]
    if result.problems:
        again = f"To try other patterns on the same logs: onethrone system check {system_arguments} --log {folder}"
        next_steps = [] if kind_of(registry.plugins_of(plan.system)).why_no_logs else [again]
    is_brief = result.exit_code == exit_codes.PASSED and not progress.current().verbose
    exit_code = _print(result, as_json, [f"The run and its logs are in {folder}.", *next_steps], is_brief)
    if outcome.repair:
        click.echo(outcome.repair, err=as_json)
    return exit_code


def _print(result: SystemCheck, as_json: bool, next_steps: Sequence[str], is_brief: bool = False) -> int:
    """Prints the findings of a system check and the next steps, or JSON. Returns the check's exit code."""
    if as_json:
        click.echo(json.dumps(msgspec.to_builtins(result)))
    else:
        summary = f"Found {plural(result.problems, 'problem')}." if result.problems else "Found no problems."
        lines = result.brief_lines() if is_brief else result.lines()
        click.echo("\n".join([*lines, summary, *next_steps]))
    return result.exit_code


def _check_logs(
    plan: Plan, paths: Sequence[Path], poll: Path | None, server: int | None, addresses: str | None
) -> SystemCheck:
    """Tries the system's patterns on recorded logs and poll output, and returns the findings. Raises UsageError.

    `paths` is a run's folder, or one log file per server, starting with server number `server`.
    """
    from onethrone.plugins.system_files import explain
    from onethrone.plugins.system_files.system_check import check as system_check

    run, host = _run_of(paths)
    first = server or 1
    nodes = system_check.nodes_of_run(run) if run else _numbered_nodes(max(SERVERS, first + len(paths) - 1))
    nodes = _with_addresses(nodes, addresses) if addresses else nodes
    hosts = list(nodes)[first - 1 :] if server or host not in nodes else [host]
    if len(hosts) < max(1, len(paths)):
        raise UsageError(f"there are only {plural(len(nodes), 'server')}", where="--server")
    under_test = system_check.system_on(plan, nodes)
    logs = dict(system_check.logs_of_run(run, under_test, nodes)) if run else {}
    if run and not host and not logs:
        raise UsageError(
            f"no server in this run has the log file {under_test.server(hosts[0]).parser().path}", where=str(run)
        )
    given = {writer: path for writer, path in zip(hosts, paths, strict=False) if path != run}
    logs |= {writer: partial(system_check.read_lines, path) for writer, path in given.items()}
    if poll:
        answers = explain.poll_lines(under_test.server(hosts[0]).parser(), "\n".join(system_check.read_lines(poll)))
        read_log = logs.get(hosts[0], tuple)
        logs[hosts[0]] = lambda: itertools.chain(read_log(), answers)
    result = system_check.check_on_logs(under_test, nodes, logs)
    only = hosts[0] if run and (host or server) else None  # the other logs were read for the names in them
    return msgspec.structs.replace(result, servers={only: result.servers[only]}) if only in result.servers else result


def _run_of(paths: Sequence[Path]) -> tuple[Path | None, str]:
    """Returns (run folder, host) if the only path is a host's log in a run, and (run folder, "") if it is a folder.

    Returns (None, "") in any other case.
    """
    if len(paths) != 1:
        return None, ""
    if paths[0].is_dir():
        return paths[0], ""
    host_folder = paths[0].absolute().parent
    return (host_folder.parent, host_folder.name) if any(host_folder.parent.glob("history.jsonl*")) else (None, "")


def _numbered_nodes(count: int) -> dict[str, Node]:
    """Returns servers n1 to n`count` by name, with the addresses that they would have in a lab."""
    return {f"n{sid}": Node(f"n{sid}", sid, f"{NETWORK}.{sid}") for sid in range(1, count + 1)}


def _with_addresses(nodes: dict[str, Node], text: str) -> dict[str, Node]:
    """Returns a server for each address in --addresses, named as in `nodes` if there are as many. Raises UsageError."""
    addresses = [address.strip() for address in text.split(",")]
    if not all(addresses) or len(set(addresses)) < len(addresses) or not SERVERS <= len(addresses) <= 99:
        raise UsageError(f"must be 3 to 99 different addresses, separated by commas, not {text!r}", where="--addresses")
    hosts = nodes if len(nodes) == len(addresses) else _numbered_nodes(len(addresses))
    return {host: Node(host, sid, address) for sid, (host, address) in enumerate(zip(hosts, addresses, strict=True), 1)}
