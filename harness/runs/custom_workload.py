"""Runs a workload of the user's (`harness.workloads.custom`) in the controller, while the schedule runs."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator

from onethrone.harness.common.progress import Progress
from onethrone.harness.plan import custom
from onethrone.harness.plan.schema import Plan, all_hosts
from onethrone.harness.results.recorder import Recorder
from onethrone.harness.runs.cluster import Cluster
from onethrone.harness.runs.endpoints import Endpoints
from onethrone.harness.systems.interface import System
from onethrone.harness.workloads.custom import CustomOperations


@contextlib.contextmanager
def running(
    plan: Plan,
    cluster: Cluster,
    system: System,
    recorder: Recorder,
    progress: Progress,
    is_member: Callable[[str], bool],
) -> Iterator[list[str]]:
    """The plan's custom workload, if any, runs during the block.  Its final operations follow, unless that raises.

    Yields:
        The workload's errors, which are complete after the block.

    Raises:
        UsageError: The class cannot be loaded, or opens on no host.
    """
    if not plan.workload.custom_client:
        yield []
        return
    client = custom.load(plan.workload.custom_client, "workload")
    hosts = [host for host in all_hosts(plan) if host not in system.profile().candidates] or all_hosts(plan)
    operations = CustomOperations(recorder.append_custom)
    with Endpoints(cluster, system) as endpoints:
        by_host = {host: endpoints.endpoint(host, client.port) for host in hosts}
        workload = custom.workload_of(plan, by_host, operations, is_member)
        try:
            workload.start()
            yield workload.errors
        finally:
            workload.stop()
        if not workload.errors:
            for host, problem in workload.final(plan.time.collect_s / 2).items():
                progress.log(f"the final operations did not succeed on {host}: {problem}")
    counts = operations.counts
    progress.log(
        f"your operations: {counts['ok']} ok, {counts['fail']} failed, {counts['info']} with an unknown outcome"
    )
