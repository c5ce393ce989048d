"""A candidate that uses the leader election of `kubernetes_asyncio` in the plain way, and exits when it has lost."""

import asyncio
import os

from kubernetes_asyncio import client, config
from kubernetes_asyncio.leaderelection import electionconfig, leaderelection
from kubernetes_asyncio.leaderelection.resourcelock.leaselock import LeaseLock

LEASE_S = int(float(os.environ["ONETHRONE_LEASE_S"]))


async def work() -> None:
    while True:
        print("ACT")
        await asyncio.sleep(0.2)


async def stopped() -> None:
    print("stopped leading")


async def main() -> None:
    await config.load_kube_config()
    async with client.ApiClient() as api:
        lock = LeaseLock("lease", "default", os.environ["ONETHRONE_NAME"], api)
        await leaderelection.LeaderElection(electionconfig.Config(lock, LEASE_S, LEASE_S * 0.6, 1, work, stopped)).run()


asyncio.run(main())
