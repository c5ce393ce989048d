"""Thirty power cuts of a server that is writing.  Run by `make suite NAME=vms`.

A run pauses a server before it cuts the power, which lets a sync end.  Here nothing does.  The server is an ensemble
of one, so no other can remind it of what it forgot.
"""

from __future__ import annotations

import contextlib
import itertools
import re
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from onethrone.harness import HostError
from onethrone.harness.hosts.power_command.client import POWER_OFF, POWER_ON, PowerController
from onethrone.harness.hosts.provision import registry
from onethrone.harness.hosts.reboots import DEADLINE_S, boot_id
from onethrone.harness.hosts.ssh.remote import Remote
from onethrone.harness.util.formats.pyz import build
from onethrone.harness.workloads.interface import ClientError, RegisterClient
from onethrone.harness.workloads.zookeeper import ZooKeeperClients
from tests.support.lab_runs import until

pytestmark = [pytest.mark.lab, pytest.mark.vms, pytest.mark.timeout(3600)]

PORT = 2181
CONFIG = (
    f"tickTime=5000\ninitLimit=10\nsyncLimit=5\ndataDir=/root/data\nclientPort={PORT}\nserver.1=127.0.0.1:2888:3888\n"
)
WRITERS = 4
WRITES = 20
"""Minimum number of acknowledged writes before each power cut."""
ANSWER_S = 120


class LoneServer:
    """A server on a machine of its own, and what it has acknowledged."""

    def __init__(self, remote: Remote, power: PowerController, options: str) -> None:
        self.remote, self.power, self.options = remote, power, options
        self.values = itertools.count(1)
        self.acknowledged: set[int] = set()
        self.epoch = 0
        self.boots: set[str] = set()

    def start(self) -> None:
        """Returns when it serves, on a new boot and in a new epoch."""
        until(self._has_booted, DEADLINE_S, "the machine boots", every_s=1)
        command = f"setsid python3 node.pyz serve --config zoo.cfg {self.options} > log 2>&1 < /dev/null &"
        self.remote.run(command, deadline_s=ANSWER_S)
        before = self.epoch
        until(self._serves, DEADLINE_S, "the server serves", every_s=1)
        assert self.epoch > before

    def _has_booted(self) -> bool:
        try:
            self.remote.reconnect()
            boot = boot_id(self.remote)
        except HostError:
            return False
        assert boot not in self.boots
        self.boots.add(boot)
        return True

    def _serves(self) -> bool:
        with contextlib.suppress(HostError, OSError), self.remote.forward("127.0.0.1", PORT, ANSWER_S) as channel:
            channel.settimeout(ANSWER_S)
            channel.sendall(b"srvr")
            if zxid := re.search(rb"Zxid: (\w+)", channel.makefile("rb").read()):
                self.epoch = int(zxid[1], 16) >> 32
                return True
        return False

    def _client(self) -> RegisterClient:
        return ZooKeeperClients(PORT).connect(lambda port: self.remote.forward("127.0.0.1", port, ANSWER_S), ANSWER_S)

    def _write(self, client: RegisterClient) -> None:
        with contextlib.suppress(ClientError):
            for value in self.values:
                client.write(value)
                self.acknowledged.add(value)

    def lost_in_a_power_cut(self) -> set[int]:
        """Cuts the power while clients wait for their writes.  Returns the acknowledged values that are gone."""
        enough = len(self.acknowledged) + WRITES
        with ThreadPoolExecutor(WRITERS) as pool, contextlib.ExitStack() as clients:
            writing = []
            for _ in range(WRITERS):
                client = self._client()
                clients.callback(client.abort)
                writing.append(pool.submit(self._write, client))
            until(lambda: len(self.acknowledged) >= enough, DEADLINE_S, "writes are acknowledged")
            assert not all(writer.done() for writer in writing)
            self.power.do(POWER_OFF, "n1")
        self.power.do(POWER_ON, "n1")
        self.start()
        with contextlib.closing(self._client()) as client:
            values = set(client.read_all(ANSWER_S))
        lost = self.acknowledged - values
        print(f"epoch {self.epoch}: {len(self.acknowledged)} acknowledged, {len(values)} found, {len(lost)} lost")
        return lost


@contextlib.contextmanager
def lone_server(options: str = "") -> Iterator[LoneServer]:
    with registry.hosts_for(registry.parse("vms:1"), print) as hosts:
        assert hosts.power_command is not None
        with (
            Remote("n1", hosts.ssh_config, connect_deadline_s=60) as remote,
            PowerController(hosts.power_command, 300) as power,
        ):
            for name, content in (
                ("node.pyz", build("onethrone.node", compiled=True)),
                ("zoo.cfg", CONFIG.encode()),
                ("data/myid", b"1"),
            ):
                remote.put(content, f"/root/{name}", deadline_s=ANSWER_S)
            remote.run("sync", deadline_s=ANSWER_S)
            server = LoneServer(remote, power, options)
            server.start()
            yield server


def test_a_server_that_does_not_sync_its_log_loses_writes_in_such_a_power_cut() -> None:
    with lone_server("--bug log-not-synced") as server:
        assert any(server.lost_in_a_power_cut() for _ in range(5))  # the kernel may just have written by itself


def test_the_correct_server_forgets_no_write_and_no_epoch_in_thirty_power_cuts() -> None:
    with lone_server() as server:
        for _ in range(30):
            assert not server.lost_in_a_power_cut()
