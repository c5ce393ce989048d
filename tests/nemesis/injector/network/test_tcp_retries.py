"""When TCP will try again, from what the kernel says of its connections (nemesis/injector/network/tcp_retries.py)."""

from __future__ import annotations

from pathlib import Path

from onethrone.nemesis.injector.network.tcp_retries import long_backoffs
from onethrone.nemesis.injector.server.sockets import LINES_MAX

TCP = """\
  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 00000000:0F30 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 286 1 0 100 0 0 10 0
   1: 01002A0A:0F30 02002A0A:A1B2 01 00000041:00000000 01:00000730 00000007     0        0 287 1 0 100 0 0 10 0
   2: 01002A0A:A1B4 02002A0A:0F30 01 00000041:00000000 01:000005BB 00000007     0        0 287 1 0 100 0 0 10 0
   3: 01002A0A:A1B3 02002A0A:0B48 01 00000041:00000000 01:00000014 00000001     0        0 288 1 0 100 0 0 10 0
   4: 01002A0A:A1B3 09002A0A:0B48 01 00000041:00000000 01:00000930 00000007     0        0 289 1 0 100 0 0 10 0
   5: 01002A0A:A1B5 02002A0A:0B48 01 00000000:00000000 02:00000930 00000000     0        0 290 1 0 100 0 0 10 0
"""
TCP6 = """\
  sl  local_address                         remote_address                        st tx_queue rx_queue tr tm->when
   0: 0000000000000000FFFF000001002A0A:0B48 0000000000000000FFFF000003002A0A:C001 01 00000041:00000000 01:000006EC
   1: 000080FE000000000000000001000000:0B48 000080FE000000000000000002000000:C001 01 00000041:00000000 01:000006EC
"""


def test_connections_to_the_others_that_wait_long_are_named_with_the_port_of_the_service(tmp_path: Path) -> None:
    (tmp_path / "tcp").write_text(TCP)
    (tmp_path / "tcp6").write_text(TCP6)
    assert long_backoffs(["10.42.0.2", "10.42.0.3", "fe80::2"], str(tmp_path)) == {
        "10.42.0.2:3888": 18_400,
        "10.42.0.3:2888": 17_720,
        "[fe80::2]:2888": 17_720,
    }


def test_a_host_without_these_files_or_with_very_many_connections_says_what_it_can(tmp_path: Path) -> None:
    assert long_backoffs(["10.42.0.2"], str(tmp_path)) == {}
    head, _, line, *_ = TCP.splitlines()
    (tmp_path / "tcp").write_text("\n".join([head, *[TCP.splitlines()[1]] * LINES_MAX, line]))
    assert long_backoffs(["10.42.0.2"], str(tmp_path)) == {}
