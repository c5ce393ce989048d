"""Connects `campaign` and `simulate` to the Dask cluster of --scheduler."""

from __future__ import annotations

import sys
import threading
from pathlib import Path
from typing import Any

from onethrone.errors import UsageError
from onethrone.harness.campaign.jobs.remote import WorkerCluster
from onethrone.harness.campaign.planning.plan import CampaignPlan
from onethrone.harness.simulator.sweep import WorkerPool, WorkersGone
from onethrone.plugins.dask import mirror
from onethrone.plugins.dask.machines import Machines

CONNECT_S = 20
"""Seconds to wait for a Dask scheduler to answer."""
NOTICE_AFTER_S = 2.0
"""Seconds without an answer from a Dask scheduler before the user is told what we wait for."""


class DaskWorkers(WorkerCluster):
    """The workers of a Dask cluster."""

    def capacity(self, scheduler: str, quiet: bool) -> int:
        """Connects to the cluster, and returns how many tasks it runs at once. Raises UsageError."""
        waiting = f"onethrone: waiting up to {CONNECT_S} s for the scheduler at {scheduler}"
        notice = threading.Timer(NOTICE_AFTER_S, print, [waiting], {"file": sys.stderr, "flush": True})
        if not quiet:
            notice.start()
        try:
            return workers_of(scheduler)
        except ImportError:
            remedy = (
                "Install it in Onethrone's environment: "
                "`pipx inject onethrone distributed` or `pip install distributed`."
            )
            raise UsageError("--scheduler needs Dask", remedy=remedy) from None
        except WorkersGone as error:
            remedy = "Start `dask scheduler` and at least one `dask worker tcp://HOST:PORT`, then pass that address."
            raise UsageError(f"--scheduler {scheduler}: {error}", remedy=remedy) from None
        finally:
            notice.cancel()

    def pool(self, scheduler: str) -> WorkerPool:
        """Returns an executor whose tasks run on the workers. Raises WorkersGone."""
        client = connect(scheduler)
        return WorkerPool(
            client.get_executor(pure=False),  # two batches are two tasks, even if their arguments are the same
            client.close,
            lambda: _count_worker_threads(client),
            title="the Dask cluster",
            is_lost_task=_is_lost_task,
        )

    def check_plan(self, plan: CampaignPlan) -> None:
        """Raises UsageError if the campaign has no labs, or its files are too large to send."""
        if not mirror.lab_plan(plan).hosts.ensembles:
            raise UsageError(
                "--scheduler: Dask workers can only run labs, but this campaign uses only your own hosts",
                remedy="Remove --scheduler, or add --hosts lab:5.",
            )
        mirror.needed_files(plan)

    def machines(self, scheduler: str, campaign: Path, plan: CampaignPlan) -> Machines:
        """Returns the cluster's workers. Nothing is sent before they are polled."""
        return Machines(scheduler, campaign, plan)


def _is_lost_task(error: Exception) -> bool:
    """Returns True if Dask tried a task on several workers, and each died."""
    return type(error).__name__ in ("KilledWorker", "FutureCancelledError", "CommClosedError")


def workers_of(scheduler: str) -> int:
    """Returns how many tasks the Dask cluster can run at once. Raises WorkersGone, or ImportError without Dask."""
    client = connect(scheduler)
    try:
        return _count_worker_threads(client)
    finally:
        client.close()


def _count_worker_threads(client: Any) -> int:
    """Returns a Dask cluster's number of threads. Raises WorkersGone if it has none or is unreachable."""
    try:
        threads = int(sum(client.nthreads().values()))
    except (OSError, RuntimeError, TimeoutError) as error:
        raise WorkersGone(f"the scheduler is not responding: {error}") from None
    if not threads:
        raise WorkersGone("it has no workers")
    return threads


def connect(scheduler: str) -> Any:
    """Returns a client for the Dask scheduler at this address. Raises WorkersGone, or ImportError without Dask."""
    from distributed import Client

    try:
        return Client(scheduler, timeout=CONNECT_S)  # type: ignore[no-untyped-call]
    except (OSError, ValueError, TimeoutError) as error:
        raise WorkersGone(str(error)) from None
