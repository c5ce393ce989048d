"""Runs a test cluster until Ctrl-C, so that many test sessions and manual runs can share it.

    python -m tests.support.kubernetes_cluster [MAX_BACKOFF_S]

Once the cluster is ready, this prints the `export` commands that make another shell use it.
"""

from __future__ import annotations

import contextlib
import signal
import sys

from tests.support.kubernetes_cluster import FOLDER_VARIABLE, running, suite_images


def main(max_backoff_s: int = 1) -> None:
    """Starts the cluster, and waits for a signal."""
    with contextlib.suppress(KeyboardInterrupt), running(max_backoff_s=max_backoff_s) as cluster:
        suite_images.load_into(cluster)
        print(f"export {FOLDER_VARIABLE}={cluster.folder}")
        print(f"export KUBECONFIG={cluster.kubeconfig}")
        print(f'export PATH="{cluster.clients_folder}:$PATH"', flush=True)
        signal.pause()


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
