"""Starts and stops the traffic to the user's applications (`plugins.applications.runs.traffic`)."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from onethrone.harness.plan.schema import hosts_of_applications
from onethrone.harness.runs.endpoints import Endpoints
from onethrone.harness.runs.phases.context import RunContext
from onethrone.harness.runs.programs import HIDDEN
from onethrone.harness.workloads.interface import ClientNotStarted, SocketLike
from onethrone.harness.workloads.operations import ClientOperations
from onethrone.harness.workloads.workers import UnusableClients
from onethrone.plugins.applications import application_on_host
from onethrone.plugins.applications.checker.requests import FIRST_PROCESS
from onethrone.plugins.applications.plan.hosts import with_variables
from onethrone.plugins.applications.plan.schema import CLIENT_HOST, ApplicationPlan
from onethrone.plugins.applications.runs.http_client import HttpClient, HttpRequests
from onethrone.plugins.applications.runs.program_client import ProgramClient
from onethrone.plugins.applications.runs.traffic import ApplicationClient, ApplicationTraffic, first_values

COPY_MARGIN_S = 5.0
"""Seconds that the command which runs a second copy of a client program gets for its own start and exit."""
_EXIT_ADVICE = (
    "No fault was injected. If something is missing, add a file or folder to `upload`, or a Python package to `pypi`."
    f"\n  Interpreters such as node must be installed system-wide. {HIDDEN}"
)


def start_applications(context: RunContext, resources: contextlib.ExitStack) -> None:
    """Starts the applications, checks that they work, and starts the traffic in `context.applications`.

    The connections to the applications stay open until `resources` is closed.

    Raises:
        UsageError: An application does not answer, or does not list the values that it has acknowledged.
    """
    if not context.plan.applications:
        return
    context.deployment.start_applications(context.plan.time.request_s)
    endpoints = resources.enter_context(Endpoints(context.cluster, context.system))
    operations = ClientOperations(context.recorder.append_client, FIRST_PROCESS)
    applications = context.plan.applications
    for application, first in zip(applications, first_values(len(applications)), strict=True):
        traffic = ApplicationTraffic(
            application.title,
            _client_of(context, application, endpoints),
            operations,
            rate_per_s=application.rate_per_s,
            writes=not application.read,
            lists=context.run_op.applications[application.title].lists,
            first=first,
        )
        context.applications.append(traffic)

    def verify_and_start(traffic: ApplicationTraffic) -> None:
        context.progress.log(f"checking that the application {traffic.name} works")
        _verify(context, traffic)
        traffic.start()

    _for_each(context.applications, verify_and_start)


def stop_traffic(context: RunContext) -> None:
    """Stops sending requests to the applications, without waiting for the requests in flight."""
    for traffic in context.applications:
        traffic.stop()


def finish_applications(context: RunContext, *, with_final_reads: bool) -> None:
    """Ends the applications' requests in flight after `stop_traffic`, and logs how many requests succeeded.

    With `with_final_reads`, the requests first get time to finish, and each application then lists its stored values.
    """

    def finish(traffic: ApplicationTraffic) -> None:
        traffic.drain(is_patient=with_final_reads)
        if with_final_reads and (problem := traffic.final()):
            context.progress.log(f"the application {traffic.name} did not list its values: {problem}")
        context.progress.log(traffic.describe())

    _for_each(context.applications, finish)


def _for_each(applications: Iterable[ApplicationTraffic], action: Callable[[ApplicationTraffic], None]) -> None:
    """Calls `action` for all applications side by side, and raises the first error."""
    pool = ThreadPoolExecutor(max_workers=32)
    try:
        list(pool.map(action, applications))
    finally:
        pool.shutdown(wait=False)  # so that Ctrl-C does not wait for an application that hangs


def _verify(context: RunContext, traffic: ApplicationTraffic) -> None:
    """Checks that an application answers requests and lists what it wrote, before any fault is injected.

    Raises UsageError otherwise, which quotes the application's last output if Onethrone started the application.
    """
    order = context.deployment.order
    try:
        traffic.verify(order.timeout.step_s)
    except UnusableClients as error:
        host = context.run_op.applications[traffic.name].host
        if host == CLIENT_HOST or host not in context.deployment.application_hosts:
            raise
        remedy = _EXIT_ADVICE if order.has_exited(host) else error.texts["remedy"]
        raise order.application_error(host, str(error.texts["message"]), remedy) from None


def _client_of(context: RunContext, application: ApplicationPlan, endpoints: Endpoints) -> ApplicationClient:
    """Returns the client that sends an application's requests."""
    host, order = hosts_of_applications(context.plan)[application.title], context.deployment.order

    def connect(name: str, port: int) -> SocketLike:
        if host == CLIENT_HOST:
            return endpoints.connect_from(host, name, port, application.timeout_s)
        if application.command and order.is_gone(host):
            raise ClientNotStarted(f"it {order.outcome(host)}")
        return endpoints.connect(host, port)

    if application.kind == "program":
        return ProgramClient(partial(connect, host, application_on_host.PORT), partial(_ask_copy, context, host))
    requests = HttpRequests(
        write=with_variables(application.write),
        body=with_variables(application.body),
        list=with_variables(application.list),
        values=application.values,
        next_page=application.next_page,
        read=with_variables(application.read),
        headers={name: with_variables(value) for name, value in application.headers.items()},
        timeout_s=application.timeout_s,
    )
    return HttpClient(requests, connect)


def _ask_copy(context: RunContext, host: str, timeout_s: float) -> bytes:
    """Starts a second copy of the client program on `host` to list the stored values, and returns the JSON response.

    The copy gets `timeout_s` seconds. Raises HostError.
    """
    installation, remote = context.deployment.installation, context.cluster.remotes[host]
    argv = (*installation.specs[host].command.argv, application_on_host.LIST, f"{timeout_s:.1f}")
    deadline_s = timeout_s + COPY_MARGIN_S
    command = remote.limited(deadline_s, *installation.with_programs(host, argv))
    return remote.run(context.cluster.privilege[host] + command, deadline_s=deadline_s).stdout
