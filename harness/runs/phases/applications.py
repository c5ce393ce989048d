"""Starts and stops the traffic to the user's applications (`harness.workloads.traffic`)."""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor

from onethrone.checker.facts.applications import FIRST_PROCESS
from onethrone.harness import UsageError, masking
from onethrone.harness.plan.application import ApplicationPlan
from onethrone.harness.plan.schema import hosts_of_applications
from onethrone.harness.runs.endpoints import Endpoints
from onethrone.harness.runs.phases.context import RunContext
from onethrone.harness.workloads.http_client import HttpClient, HttpRequests
from onethrone.harness.workloads.interface import SocketLike
from onethrone.harness.workloads.operations import ClientOperations
from onethrone.harness.workloads.traffic import ApplicationClient, Traffic, first_value

_VARIABLE = re.compile(r"\$\{(\w+)\}")


def start_applications(context: RunContext, resources: contextlib.ExitStack) -> None:
    """Checks that each application works, and starts its traffic. `context.applications` then lists them.

    The connections to the applications stay open until `resources` is closed.

    Raises:
        UnusableClients: An application does not answer, or does not list the values that it has acknowledged.
    """
    if not context.plan.applications:
        return
    endpoints = resources.enter_context(Endpoints(context.cluster, context.system))
    operations = ClientOperations(context.recorder.append_client, FIRST_PROCESS)
    for application in context.plan.applications:
        traffic = Traffic(
            application.title,
            _client_of(context, application, endpoints),
            operations,
            rate_per_s=application.rate_per_s,
            writes=not application.read,
            lists=context.run_op.applications[application.title].lists,
            first=first_value(),
        )
        context.applications.append(traffic)

    def verify_and_start(traffic: Traffic) -> None:
        context.progress.log(f"checking that the application {traffic.name} works")
        traffic.verify(context.deployment.order.timeout.step_s)
        traffic.start()

    _for_each(context.applications, verify_and_start)


def stop_traffic(context: RunContext) -> None:
    """Stops sending requests to the applications, without waiting for the requests in flight."""
    for traffic in context.applications:
        traffic.stop()


def finish_applications(context: RunContext, *, with_final_reads: bool) -> None:
    """Ends the requests in flight after `stop_traffic`. `with_final_reads` also reads all values back."""

    def finish(traffic: Traffic) -> None:
        traffic.drain(is_patient=with_final_reads)
        if with_final_reads and (problem := traffic.final()):
            context.progress.log(f"the application {traffic.name} did not list its values: {problem}")
        context.progress.log(traffic.describe())

    _for_each(context.applications, finish)


def _for_each(applications: Iterable[Traffic], action: Callable[[Traffic], None]) -> None:
    """Calls `action` for all applications side by side, and raises the first error."""
    pool = ThreadPoolExecutor(max_workers=32)
    try:
        list(pool.map(action, applications))
    finally:
        pool.shutdown(wait=False)  # so that Ctrl-C does not wait for an application that hangs


def _client_of(context: RunContext, application: ApplicationPlan, endpoints: Endpoints) -> ApplicationClient:
    """Returns the client that sends an application's requests."""
    host = hosts_of_applications(context.plan)[application.title]

    def connect(_name: str, port: int) -> SocketLike:
        return endpoints.connect(host, port)

    requests = HttpRequests(
        write=_with_variables(application.write),
        body=_with_variables(application.body),
        list=_with_variables(application.list),
        values=application.values,
        next_page=application.next_page,
        read=_with_variables(application.read),
        headers={name: _with_variables(value) for name, value in application.headers.items()},
        timeout_s=application.timeout_s,
    )
    return HttpClient(requests, connect)


def _with_variables(text: str) -> str:
    """Replaces each `${NAME}` with that environment variable, and masks its value in the results. Raises UsageError."""

    def value_of(match: re.Match[str]) -> str:
        if (value := os.environ.get(match[1])) is None:
            raise UsageError(f"the application's requests use {match[0]}, which is not set", remedy="Export it.")
        masking.hide([value])
        return value

    return _VARIABLE.sub(value_of, text)
