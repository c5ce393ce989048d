"""The injector's periodic looks at processes and sockets skip their work while nothing changes, but miss no change."""

from __future__ import annotations

import os
import socket
import subprocess

from onethrone.nemesis.injector import linux
from onethrone.nemesis.injector.server.process_tree import ProcessTree
from onethrone.nemesis.injector.server.sockets import Peers


def test_a_new_process_is_observed_at_once_and_until_it_is_gone() -> None:
    tree = ProcessTree(linux.identity(os.getpid()))
    for _ in range(3):
        tree.observed_members()
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as child:
        assert child.pid in [process.pid for process in tree.observed_members()]
    assert child.pid not in [process.pid for process in tree.observed_members()]


def test_a_connection_that_opens_and_closes_between_two_looks_is_found() -> None:
    address = f"127.7.{os.getpid() // 256 % 256}.{os.getpid() % 256}"  # an earlier test's socket may linger
    peers = Peers()
    with socket.create_server(("127.0.0.1", 0)) as listener:
        peers.new((), set)
        with socket.create_connection(listener.getsockname(), source_address=(address, 0)):
            listener.accept()[0].close()
        assert (address, True, False) in peers.new((), set)


def test_a_udp_peer_is_found_although_no_tcp_connection_has_changed() -> None:
    address = f"127.8.{os.getpid() // 256 % 256}.{os.getpid() % 256}"
    peers = Peers()
    peers.new((), set)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.connect((address, 9))
        assert (address, False, False) in peers.new((), set)
