"""Turns a child process (`harness.cli.worker`) into one that can run experiments."""

from __future__ import annotations

import contextlib
import os
import signal
import sys
from collections.abc import Callable, Sequence
from pathlib import Path

from onethrone.harness.runs import options
from onethrone.harness.util.process.user_namespace import as_root
from onethrone.plugins.leases.experiments import namespaces
from onethrone.plugins.leases.experiments.testbed import StoreServer, Testbed


def become_root() -> None:
    """Starts this process anew in a user namespace, as a lab does, unless it is root already."""
    if os.geteuid() != 0:
        command = as_root(sys.executable, *sys.orig_argv[1:])
        os.execvp(command[0], command)


def load_testbed(path: Path, resources: contextlib.ExitStack) -> Testbed:
    """Loads the plan in a file, and fetches its programs. Raises UsageError."""
    plan, _ = options.plan_of({"plan": path}, resources, default_lab=False)
    return Testbed(plan, resources)


def share_store(testbeds: Sequence[Testbed]) -> StoreServer | None:
    """Starts one lock service for all experiments on these testbeds, if one for each would cost too much."""
    if not testbeds[0].protocol_type.is_shared:
        return None
    store = StoreServer(testbeds[0])
    for testbed in testbeds:
        testbed.shared_store = store
    return store


def run_isolated(task: Callable[[], int]) -> int:
    """Runs `task` as process 1 of new namespaces, without a network, and returns its exit code.

    The task gets our SIGTERM, if it has a handler for it. When it or this process dies, so does all that it started.
    """
    namespaces.leave_machine()
    pid = os.fork()
    if pid == 0:
        namespaces.become_init(task)
    signal.signal(signal.SIGTERM, lambda *_: os.kill(pid, signal.SIGTERM))
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
