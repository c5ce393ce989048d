"""Runs `kubectl` against one context and one namespace.

kubectl = Kubectl("kind-test", "shop")
kubectl.get("pods", "--selector=app=etcd")["items"]
with kubectl.watching("pods", on_change, print):  # on_change("MODIFIED", {...}), on another thread
    ...
"""

from __future__ import annotations

import contextlib
import json
import logging
import subprocess
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

from onethrone.harness import HarnessError, UsageError, describe_unexpected

LOG = logging.getLogger(__name__)

Object = dict[str, Any]
"""A Kubernetes object, as parsed JSON."""
OnChange = Callable[[str, Object], None]
"""Receives "ADDED", "MODIFIED" or "DELETED", and the object."""

DEADLINE_S = 60.0
WATCH_RETRY_S = 1.0


class KubectlFailed(HarnessError):
    """A `kubectl` command failed or timed out."""


@dataclass(frozen=True)
class Kubectl:
    """The user's `kubectl`, with their own kubeconfig. Every command names the context and the namespace."""

    context: str
    namespace: str

    def argv(self, *arguments: str) -> list[str]:
        """Returns the command line that runs `kubectl` with these arguments."""
        return ["kubectl", f"--context={self.context}", f"--namespace={self.namespace}", *arguments]

    def run(
        self, *arguments: str, stdin: bytes = b"", deadline_s: float = DEADLINE_S, accept_partial: bool = False
    ) -> bytes:
        """Runs `kubectl`, and returns its output. Raises KubectlFailed, or UsageError if it is not installed.

        With `accept_partial`, a command that fails after printing some output counts as successful.
        """
        try:
            result = subprocess.run(
                self.argv(*arguments), input=stdin, capture_output=True, timeout=deadline_s, check=False
            )
        except FileNotFoundError:
            raise UsageError("kubectl is not installed", remedy="Install it, and add it to your PATH.") from None
        except subprocess.TimeoutExpired:
            raise KubectlFailed(f"`kubectl {arguments[0]}` timed out after {deadline_s:g} s") from None
        if result.returncode and not (accept_partial and result.stdout):
            message = result.stderr.decode(errors="replace").strip()[-1000:]
            raise KubectlFailed(f"`kubectl {arguments[0]}` failed: {message}")
        return result.stdout

    def get(self, *arguments: str) -> Object:
        """Returns an object, such as "pod/etcd-0", or a list, such as "pods". Raises KubectlFailed."""
        found: Object = json.loads(self.run("get", *arguments, "--output=json"))
        return found

    @contextlib.contextmanager
    def watching(self, resource: str, on_change: OnChange, on_error: Callable[[str], None]) -> Iterator[None]:
        """Reports all objects of a type, such as "pods", "events" or "leases", and then each change, during the block.

        If the API server ends the watch, it is started again, and reports every object as "ADDED" once more.
        `on_error` gets a message if the watch fails or `on_change` raises, because changes may then have been missed.
        """
        api = "apis/coordination.k8s.io/v1" if resource == "leases" else "api/v1"
        argv = self.argv("get", f"--raw=/{api}/namespaces/{self.namespace}/{resource}?watch=true")
        watch = _Watch(argv, on_change, lambda why: on_error(f"cannot watch the {resource} in Kubernetes: {why}"))
        watch.start()
        try:
            yield
        finally:
            watch.stop()


class _Watch(threading.Thread):
    """Keeps a watch command running, and passes on the changes that it prints."""

    def __init__(self, argv: list[str], on_change: OnChange, on_error: Callable[[str], None]) -> None:
        super().__init__(name="kubernetes-watch", daemon=True)
        self._argv = argv
        self._on_change = on_change
        self._on_error = on_error
        self._stopping = threading.Event()
        self._process: subprocess.Popen[bytes] | None = None

    def run(self) -> None:
        """Watches until `stop` is called, or until the first error."""
        try:
            while not self._stopping.is_set():
                self._watch_once()
                self._stopping.wait(WATCH_RETRY_S)
        except Exception as error:  # nobody else would notice that this thread has ended
            LOG.exception("a watch failed")
            self._on_error(str(error) if isinstance(error, HarnessError) else describe_unexpected(error))

    def _watch_once(self) -> None:
        """Runs the command until it exits. Raises KubectlFailed if it fails."""
        # Ctrl-C must not end the watch before the run has cleaned up, but the controller's death must.
        argv = ["setpriv", "--pdeathsig=KILL", *self._argv]
        pipe = subprocess.PIPE
        with subprocess.Popen(
            argv, stdin=subprocess.DEVNULL, stdout=pipe, stderr=pipe, start_new_session=True
        ) as watch:
            self._process = watch
            assert watch.stdout is not None
            try:
                while not self._stopping.is_set() and (line := watch.stdout.readline()).endswith(b"\n"):
                    change = json.loads(line)
                    if change["type"] != "ERROR":
                        self._on_change(change["type"], change["object"])
            finally:
                watch.kill()
            errors = watch.communicate()[1].decode(errors="replace").strip()
        if watch.returncode > 0 and not self._stopping.is_set():
            raise KubectlFailed(errors[-500:])

    def stop(self) -> None:
        """Ends the command, and waits for the thread."""
        self._stopping.set()
        if self._process is not None:
            self._process.kill()
        self.join(DEADLINE_S)
