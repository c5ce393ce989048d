"""A replica that uses the Python Kubernetes client's leader election, as the library's own example does."""

import contextlib
import importlib
import os
import sys
import threading
import time
import uuid

import urllib3
from kubernetes import config
from kubernetes.leaderelection import electionconfig, leaderelection
from kubernetes.leaderelection.resourcelock.configmaplock import ConfigMapLock

LEASE_S = int(float(os.environ["ONETHRONE_LEASE_S"]))
stopped = threading.Event()


def lock_class(kind: str) -> type:
    """Returns the lock class to use. Releases before 37 only have the ConfigMap lock."""
    if kind not in ("lease", "configmap"):
        sys.exit(f"lock must be lease or configmap, not {kind}")
    if kind == "lease":
        with contextlib.suppress(ModuleNotFoundError):
            return importlib.import_module("kubernetes.leaderelection.resourcelock.leaselock").LeaseLock
    return ConfigMapLock


def work() -> None:
    while not stopped.is_set():
        print("ACT")
        time.sleep(0.2)


urllib3.disable_warnings()  # the API server has a self-signed certificate
config.load_kube_config()
lock = lock_class(sys.argv[1])("example", "default", f"{os.environ['ONETHRONE_NAME']}-{uuid.uuid4()}")
settings = electionconfig.Config(
    lock,
    lease_duration=LEASE_S,
    renew_deadline=LEASE_S * 2 // 3,
    retry_period=1,
    onstarted_leading=work,
    onstopped_leading=stopped.set,
)
leaderelection.LeaderElection(settings).run()
