"""Finds out why the servers elected no first leader, and ends the run with an error that says so.

The system is blamed only if nothing else explains the failure. The possible causes are checked in this order:

1. A server's command could not be run.
2. The hosts cannot reach each other, or a server names a leader that Onethrone cannot identify.
3. A silent server's log file cannot be read.
4. Nothing in a server's log was recognized.

In these cases `RunContext.host_problems` names the affected hosts, so that the checker reports no missed deadline.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NoReturn

from onethrone.checker.text.plural import plural
from onethrone.harness import HarnessError, Message, Text, joined
from onethrone.harness.runs import programs
from onethrone.harness.runs.phases.context import RunContext
from onethrone.harness.runs.phases.network_check import find_network_problems
from onethrone.harness.runs.servers import boot_timeout
from onethrone.harness.systems.logs.log_parsing import IncompleteLog, UnreadableLog, by_hosts, printable
from onethrone.nemesis.formatting import join_names


class NoFirstLeader(HarnessError):
    """The servers elected no first leader, although nothing is wrong with the hosts or the test setup."""


def exited_servers(context: RunContext) -> list[str]:
    """Returns the servers that have exited during startup and will not be restarted.

    Servers that we did not start may be restarted by their service manager, so they count only if all have exited.
    """
    processes = context.monitor.processes
    exited = [name for name in context.servers if processes.all_exited([name])]
    exited = [name for name in exited if not processes.last_stop(name).get("restarts")]
    if 0 < len(exited) < len(context.servers) and not context.platform.manages_servers:
        return []
    return exited


def fail_without_leader(context: RunContext, waited_s: float) -> NoReturn:
    """Raises the error that best explains why there was no leader after `waited_s` seconds.

    Unless a server's command could not be run, this first stops the servers and rechecks the network.
    """
    # Collect the evidence first, because stopping the servers changes their states and their logs.
    situation = context.monitor.describe(context.servers)
    exited = exited_servers(context)
    why, remedy = _describe_failure(context, exited, waited_s)
    _raise_if_command_is_unrunnable(context)
    unrecognized_logs = _sample_unrecognized_logs(context)
    log_problems = context.deployment.files.log_problems()
    silent = context.monitor.silent(context.servers)
    hints = [*_quote_last_errors(context, exited), *context.deployment.order.hints()]
    remedy = joined("\n  ", [remedy, *by_hosts(log_problems).splitlines(), *hints])

    # The network check uses the servers' own ports, so the servers must release them first.
    context.record_shutdown()
    context.deployment.stop_servers(context.plan.time.collect_s)
    _raise_if_setup_is_broken(context)
    if log_problems.keys() & silent and not exited:  # a server that exited may have had no time to create its log
        context.host_problems = {name: f"{name}: {problem}" for name, problem in log_problems.items()}
        raise IncompleteLog(log_problems, str(context.folder.path))
    if unrecognized_logs:
        _raise_for_unrecognized_logs(context, unrecognized_logs, waited_s, hints)
    raise NoFirstLeader(context.rules.describe_failed_start(f"{why}: {situation}"), remedy=remedy)


def _describe_failure(context: RunContext, exited: list[str], waited_s: float) -> tuple[str, Text]:
    """Returns what went wrong (a timeout, or servers that exited) and the advice for the user."""
    if not exited:
        why = f"the servers did not agree on a leader within {waited_s:g} s of starting"
        return why, Message(
            f"Check the servers' logs in {context.folder.path}. ", boot_timeout.more_time_advice(waited_s)
        )
    who = "every server" if len(exited) == len(context.servers) else join_names(exited)
    remedy = f"Check the servers' logs in {context.folder.path}."
    if line := context.deployment.files.exit_reason(exited[0]):
        remedy = f"{remedy} The log of {exited[0]} says: {line}"
    return f"{who} exited before a leader was elected", remedy


def _raise_if_command_is_unrunnable(context: RunContext) -> None:
    """Raises UnrunnableCommand if a server exited because a shell or the loader could not run a program."""
    processes = context.monitor.processes
    hosts = [name for name in context.servers if processes.exit_code(name) in programs.UNRUNNABLE_CODES]
    if hosts:
        context.host_problems = {name: f"the command of {name} could not be run" for name in hosts}
        raise programs.UnrunnableCommand(
            {name: context.deployment.files.exec_error(name) for name in hosts},
            context.deployment.installation.specs.values(),
        )


def _sample_unrecognized_logs(context: RunContext) -> dict[str, str]:
    """Returns a sample log line for each server whose log has not yielded any state.

    The result is empty if something else can explain the silence, such as a server that exited.
    """
    profile, processes = context.system.profile(), context.monitor.processes
    if (
        profile.complete_reports
        or context.deployment.intake.errors
        or any(processes.all_exited([name]) for name in context.servers)
    ):
        return {}
    silent = context.monitor.silent(context.servers)
    if profile.features.groups_prepared and not processes.all_running(context.servers):
        # No group exists yet, so a running server has no state to report.
        silent = [name for name in silent if not processes.all_running([name])]
    return {name: context.deployment.files.sample_log_line(name) for name in silent}


def _quote_last_errors(context: RunContext, exited: Sequence[str]) -> list[str]:
    """Returns lines that quote the servers' last errors. The errors of servers that `exited` come first."""
    reported = sorted(context.deployment.intake.last_errors.items())
    quotes = context.deployment.order.quote_errors(exited or context.servers)
    for host, line in reported:
        if not any(printable(line) in quote for quote in quotes):  # such as the failure of a poll
            quotes.append(f"{host} logged: {printable(line)}")
    return quotes


def _raise_if_setup_is_broken(context: RunContext) -> None:
    """Raises HarnessError if the hosts cannot reach each other, or a server names a leader that nobody knows."""
    context.progress.log("no leader was elected; rechecking the network between the hosts")
    context.host_problems = find_network_problems(context)
    for name, identity in context.monitor.unknown_leaders().items():
        context.host_problems[name] = f"{name} reports {identity!r} as its leader, but no server has that identity"
    if not context.host_problems:
        return
    first, *others = context.host_problems.values()
    more = f" (and similar problems on {plural(len(others), 'more host')})" if others else ""
    raise HarnessError(
        f"no leader was elected, because of a problem with the test setup: {first}{more}",
        remedy=f"{context.platform.setup_advice} `onethrone system check` to test the system's log patterns.",
    )


def _raise_for_unrecognized_logs(
    context: RunContext, samples: dict[str, str], waited_s: float, hints: Sequence[Text]
) -> NoReturn:
    """Raises UnreadableLog for the hosts in `samples`, which has one line of each host's log."""
    context.host_problems = {name: f"could not read any state from the output of {name}" for name in samples}
    source = context.system.profile().reports_from or "the output that the plug-in reads"
    advice: list[Text] = [
        f"No fault was injected. The logs are in {context.folder.path}.",
        Message(boot_timeout.more_time_advice(waited_s), f" Otherwise, check {source}."),
    ]
    raise UnreadableLog(samples, remedy=joined("\n  ", [*advice, *hints]))
