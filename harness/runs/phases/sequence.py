"""Runs the phases of a run in order, and makes sure that the last phase runs even if an earlier one fails."""

from __future__ import annotations

import contextlib

from onethrone.harness import HarnessError
from onethrone.harness.hosts.provision import registry
from onethrone.harness.runs.cpu_use import recording_cpu_use
from onethrone.harness.runs.elections.interface import RunWatch
from onethrone.harness.runs.error_text import describe_error
from onethrone.harness.runs.faults.loads import Loads
from onethrone.harness.runs.phases.clients import create_built_in_workload, create_custom_workload
from onethrone.harness.runs.phases.context import RunContext
from onethrone.harness.runs.phases.faults import LiveHandler, inject_live_faults, inject_schedule
from onethrone.harness.runs.phases.finish import finish_run
from onethrone.harness.runs.phases.start import schedule_data_copies, start_cluster
from onethrone.harness.runs.scheduling.live_faults import LiveFaults
from onethrone.harness.runs.servers.releases import Releases
from onethrone.nemesis.schedule import Schedule
from onethrone.plugins.applications.runs.activity import start_applications


def run_phases(
    context: RunContext,
    faults: Schedule | LiveFaults,
    watch: RunWatch | None,
    live: LiveHandler | None,
    releases: Releases,
) -> None:
    """Starts the cluster and its clients, injects the faults, and finishes the run.

    The servers are stopped and the history is closed even if this function raises.

    Args:
        faults: The schedule to follow, or the source of faults for a live cluster.
        watch: Decides when a wait for recovery is over. A schedule without such waits needs none.
        live: Requests the faults of a live cluster. It is required unless `faults` is a schedule.
        releases: The other releases of the system that the servers are upgraded to during the run.
    """
    workload, resources = None, contextlib.ExitStack()
    # KeyboardInterrupt is not caught below, so it leaves this reason in place.
    why_incomplete: str | None = "it was interrupted"
    try:
        context.recorder.on_phase = context.deployment.on_phase
        if context.plan.hosts.make and registry.is_lab(registry.parse(context.plan.hosts.make)):
            resources.enter_context(recording_cpu_use(context.recorder))
        start_cluster(context, releases)
        workload = create_built_in_workload(context)
        if not workload and not live:  # a live cluster's custom workload runs in the test's process
            workload = create_custom_workload(context, resources)
        if workload:
            context.deployment.faults.loads = Loads(workload)
            workload.start()
        context.deployment.intake.has_formed = True
        start_applications(context, resources)
        schedule_data_copies(context, faults)
        if isinstance(faults, Schedule):
            driver = inject_schedule(context, faults, watch)
        else:
            assert live is not None
            assert watch is not None
            driver = inject_live_faults(context, faults, watch, live, workload, releases)
        why_incomplete = context.why_incomplete(driver, workload)
        if context.recorder.failure:
            raise HarnessError(context.recorder.failure)
    except Exception as error:
        why_incomplete, _, context.error_details = describe_error(error, context.folder).partition("\n")
        raise
    finally:
        with resources:
            finish_run(context, workload, why_incomplete)
