"""Faults of the network, seen by real packets between hosts (the rules of nemesis/injector/network/net.py)."""

from __future__ import annotations

import time
from collections.abc import Iterator
from itertools import groupby, pairwise

import pytest

from onethrone.harness.hosts.ssh.process import RemoteProcess
from onethrone.nemesis.faults import FaultSpec, resolve
from onethrone.nemesis.targets import ClusterView
from tests.support.injectors import DEADLINE_S, RUNNING, Ensemble, Packets, ensemble, wait_for

pytestmark = pytest.mark.lab


@pytest.fixture(scope="module")
def three() -> Iterator[Ensemble]:
    with ensemble(3) as hosts:
        yield hosts


@pytest.fixture(scope="module")
def packets(three: Ensemble) -> Iterator[Packets]:
    probe = Packets(three)
    yield probe
    probe.close()


@pytest.fixture(autouse=True)
def healed(three: Ensemble) -> Iterator[None]:
    """Every test begins and ends with hosts on which nothing of ours is left."""
    yield
    for host in three.lab.hosts:
        three.ask(host, "undo-all")
        assert three.table(host) == ""


def from_(three: Ensemble, host: str, **link: object) -> dict[str, object]:
    return dict.fromkeys(three.addresses[host], link)


def test_a_one_way_partition_drops_what_comes_from_one_host_and_nothing_else(three: Ensemble, packets: Packets) -> None:
    verified = three.ask("n1", "net", fault="f1", links=from_(three, "n2", drop=True))
    assert verified == {"rules": 1}
    assert packets.received("n2", "n1", 20) == []
    assert len(packets.received("n1", "n2", 20, all_of_it=True)) == 20
    assert len(packets.received("n3", "n1", 20, all_of_it=True)) == 20
    assert three.ask("n1", "undo", fault="f1")["packets"] >= 20, "the evidence says how many packets it took"
    assert len(packets.received("n2", "n1", 20, all_of_it=True)) == 20
    assert three.table("n1") == ""


def test_a_partition_of_the_ensemble_is_applied_and_undone_by_its_requests(three: Ensemble, packets: Packets) -> None:
    fault = FaultSpec(id="f1", type="partition", at_s=0, for_s=1, targets="leader", shape="isolate")
    resolved = resolve(fault, ClusterView(servers=tuple(three.lab.hosts), leader="n2"), seed=1)
    answers = three.injectors.send_all(resolved.requests(three.addresses), DEADLINE_S)
    assert all(answer.ok for answer in answers.values())
    pairs = [(a, b) for a in three.lab.hosts for b in three.lab.hosts if a != b]
    assert [pair for pair in pairs if packets.received(*pair)] == [("n1", "n3"), ("n3", "n1")]
    answers = three.injectors.send_all(resolved.undo(three.addresses), DEADLINE_S)
    assert all(answer.ok for answer in answers.values())
    assert [pair for pair in pairs if packets.received(*pair, all_of_it=True)] == pairs


def test_one_fault_may_lose_packets_and_limit_their_rate(three: Ensemble, packets: Packets) -> None:
    three.ask("n2", "net", fault="f1", links=from_(three, "n1", loss_percent=40, bytes_per_s=1e6))
    arrived = len(packets.received("n1", "n2", 1000, gap_s=0))
    assert 480 < arrived < 720, "within 8 standard deviations of 600"
    three.ask("n2", "undo", fault="f1")
    assert packets.received("n1", "n2", 100, all_of_it=True)


def test_of_two_faults_on_one_link_the_second_still_holds_when_the_first_is_over(
    three: Ensemble, packets: Packets
) -> None:
    for fault in ("f1", "f2"):
        three.ask("n1", "net", fault=fault, links=from_(three, "n2", drop=True))
    three.ask("n1", "undo", fault="f1")
    assert packets.received("n2", "n1") == []
    three.ask("n1", "undo", fault="f2")
    assert packets.received("n2", "n1", all_of_it=True)


_AWAITS_AN_ANSWER = """
import socket, sys
if sys.argv[1] == "serve":
    server = socket.create_server(("", 7123))
    print("ready", flush=True)
    sys.stdin.read()
else:
    client = socket.create_connection((sys.argv[1], 7123))
    print("ready", flush=True)
    try:
        client.recv(1)
    except ConnectionError:
        print("failed", flush=True)
"""


def test_a_refusal_ends_the_wait_for_an_answer_on_its_own_links_only(three: Ensemble) -> None:
    processes = {}
    for name, host, argument in (("n2", "n2", "serve"), ("to n2", "n1", "10.42.0.2")):
        processes[name] = three.remotes[host].spawn(f"exec python3 -c '{_AWAITS_AN_ANSWER}' {argument}")
        assert processes[name].read_line(DEADLINE_S) == b"ready"
    try:
        three.ask("n1", "net", fault="f1", links=from_(three, "n3", refuse=True) | from_(three, "n2", drop=True))
        assert "10.42.0.2:7123" in three.sh("n1", "ss -tn state established")
        three.ask("n1", "net", fault="f2", links=from_(three, "n2", refuse=True))
        assert processes["to n2"].read_line(DEADLINE_S) == b"failed"
    finally:
        for process in processes.values():
            process.close()


def test_loss_takes_about_its_share(three: Ensemble, packets: Packets) -> None:
    three.ask("n1", "net", fault="f1", links=from_(three, "n2", loss_percent=40))
    arrived = len(packets.received("n2", "n1", 1000, gap_s=0))
    assert 480 < arrived < 720, "within 8 standard deviations of 600"
    three.ask("n1", "net", fault="f2", links=from_(three, "n2", loss_percent=100))
    assert packets.received("n2", "n1", 20) == []


def test_links_double_their_packets_to_several_hosts_at_once_beside_other_faults(
    three: Ensemble, packets: Packets
) -> None:
    doubled = {"duplicate": {"percent": 100}}
    verified = three.ask(
        "n1", "net", fault="f1", links={**from_(three, "n2", **doubled), **from_(three, "n3", **doubled)}
    )
    assert verified == {"rules": 2}
    three.ask("n1", "net", fault="f2", links=from_(three, "n3", drop=True))
    for target in ("n2", "n3"):
        arrived = packets.received("n1", target, 20, all_of_it=True)
        assert sorted(arrived + packets.waiting(target, "n1")) == sorted([*range(20), *range(20)])
    assert three.ask("n1", "undo", fault="f1")["packets"] >= 40
    assert packets.received("n1", "n2", 20, all_of_it=True) == list(range(20))
    assert "ip onethrone" not in three.sh("n1", "nft list tables")


def test_a_limited_rate_lets_its_burst_and_no_more_than_its_rate_through(three: Ensemble, packets: Packets) -> None:
    three.ask("n1", "net", fault="f1", links=from_(three, "n2", bytes_per_s=2000))
    arrived = packets.received("n2", "n1", 60, size=1000, gap_s=0)
    assert 1 <= len(arrived) < 30, "a burst of 3,000 bytes, then 2,000 a second"
    assert len(packets.received("n3", "n1", 60, size=1000, gap_s=0, all_of_it=True)) == 60


def test_a_slow_link_delivers_everything_late_and_others_are_not_held_up(three: Ensemble, packets: Packets) -> None:
    verified = three.ask("n2", "net", fault="f1", links=from_(three, "n1", slow={"bytes_per_s": 20_000}))
    assert verified == {"rules": 1, "queues": 1}
    began = time.monotonic()
    arrived = packets.received("n2", "n1", 40, size=1000, gap_s=0, all_of_it=True)
    assert arrived == list(range(40)), "nothing is lost and nothing overtakes"
    assert time.monotonic() - began > 1.0, "40,000 bytes at 20,000 a second, less a burst of 3,000"
    three.ask("n2", "net", fault="f2", links=from_(three, "n1", slow={"bytes_per_s": 200}))
    assert len(packets.received("n2", "n3", 40, size=1000, gap_s=0, all_of_it=True)) == 40
    assert three.ask("n2", "undo", fault="f2")["queues"] == 0
    verified = three.ask("n2", "undo", fault="f1")
    assert verified["packets"] >= 40
    assert "htb" not in three.sh("n2", "tc qdisc show")
    assert len(packets.received("n2", "n1", 40, size=1000, gap_s=0, all_of_it=True)) == 40


def test_a_link_that_is_held_up_delivers_nothing_and_then_everything_at_once(three: Ensemble, packets: Packets) -> None:
    verified = three.ask("n2", "net", fault="f1", links=from_(three, "n1", hold={}))
    assert verified == {"rules": 1, "queues": 1}
    assert packets.received("n2", "n1", 40) == []
    assert len(packets.received("n2", "n3", 40, all_of_it=True)) == 40
    assert three.ask("n2", "undo", fault="f1")["packets"] >= 40
    assert packets.waiting("n1", "n2") == list(range(40)), "in their order, and before the undo was answered"
    assert "htb" not in three.sh("n2", "tc qdisc show")


@pytest.mark.parametrize("link", [{"slow": {"bytes_per_s": 1000}}, {"hold": {}}], ids=["slow", "hold"])
def test_an_address_without_a_route_needs_no_queue(three: Ensemble, link: dict[str, object]) -> None:
    """A peer may also have a management network, or docker0."""
    apart = dict.fromkeys(("10.66.0.11", "fd66::11"), link)
    verified = three.ask("n2", "net", fault="f1", links={**apart, **from_(three, "n1", **link)})
    assert verified == {"rules": 1, "queues": 1}
    assert "there is no route to 10.66.0.11" in three.refused("n2", "net", fault="f2", links=apart)


@pytest.mark.parametrize("fault_type", ["slow", "duplicate"])
def test_a_fault_of_links_is_refused_if_one_peer_has_no_route(three: Ensemble, fault_type: str) -> None:
    params = {"bytes_per_s": 1000} if fault_type == "slow" else {"percent": 50}
    fault = FaultSpec("f1", fault_type, 0.0, 1.0, targets="leader", shape="mute", params=params)
    resolved = resolve(fault, ClusterView(servers=tuple(three.lab.hosts), leader="n2"), seed=1)
    request = resolved.requests(three.addresses | {"n3": ("10.66.0.11",)})["n2"]
    assert three.refused("n2", **request) == "there is no route to 10.66.0.11"
    assert three.table("n2") == ""
    assert three.ask("n2", **resolved.requests(three.addresses | {"n3": ("10.42.0.3", "10.66.0.11")})["n2"])["rules"]


def test_a_queue_that_cannot_be_removed_is_not_reported_as_undone_at_the_second_try(three: Ensemble) -> None:
    three.ask("n2", "net", fault="f1", links=from_(three, "n1", slow={"bytes_per_s": 1000}))
    three.sh("n2", "mount --bind /bin/false $(which tc)")
    try:
        for _ in range(2):
            assert three.refused("n2", "undo", fault="f1") == "cannot remove Onethrone's tc qdisc from eth0"
    finally:
        three.sh("n2", "umount $(which tc)")
    three.ask("n2", "undo", fault="f1")
    assert "htb" not in three.sh("n2", "tc qdisc show")


def test_the_kernels_reason_is_not_hidden_by_queues_that_were_never_made(three: Ensemble) -> None:
    three.ask("n2", "net", fault="f1", links=from_(three, "n1", slow={"bytes_per_s": 1000}))
    links = {**from_(three, "n1", delay={"delay_ms": 50}), **from_(three, "n3", delay={"delay_ms": 50})}
    assert "Specified qdisc kind is unknown" in three.refused("n2", "net", fault="f2", links=links)
    assert three.sh("n2", "tc class show dev eth0").count("class htb") == 1


def test_a_queue_of_somebody_else_is_left_alone(three: Ensemble) -> None:
    three.sh("n2", "tc qdisc add dev eth0 root handle 5: tbf rate 100mbit burst 32kbit latency 400ms")
    before = three.sh("n2", "tc qdisc show dev eth0")
    error = three.refused("n2", "net", fault="f1", links=from_(three, "n1", slow={"bytes_per_s": 1000}))
    assert "eth0 already has a tc qdisc (tbf 5:)" in error
    assert three.sh("n2", "tc qdisc show dev eth0") == before
    three.sh("n2", "tc qdisc del dev eth0 root")


def test_what_the_kernel_lacks_is_refused_with_its_words_and_leaves_nothing(three: Ensemble) -> None:
    error = three.refused("n2", "net", fault="f1", links=from_(three, "n1", delay={"delay_ms": 50}))
    assert "Specified qdisc kind is unknown" in error
    assert "htb" not in three.sh("n2", "tc qdisc show")


def test_a_flapping_link_comes_and_goes_on_the_hosts_own_timer_and_says_when(three: Ensemble, packets: Packets) -> None:
    links, flap = from_(three, "n2", drop=True), {"cut_ms": 60, "whole_ms": 60}
    three.ask("n1", "net", fault="f1", links=links, flap=flap)
    arrived: list[bool] = []

    def came_and_went() -> bool:
        numbers = packets.received("n2", "n1", 300, gap_s=0.004)
        arrived.extend(number in numbers for number in range(300))
        return sum(connected for connected, _ in groupby(arrived)) >= 3

    wait_for(came_and_went, "it came and went more than once")
    wait_for(lambda: len(three.seen.named("n1", "toggle")) >= 5, "five toggles")
    verified = three.ask("n1", "undo", fault="f1")
    assert verified["toggles"] >= 5
    toggles = three.seen.named("n1", "toggle")
    assert [toggle["cut"] for toggle in toggles[:4]] == [False, True, False, True]
    assert all(before["host_time"] < after["host_time"] for before, after in pairwise(toggles))
    assert len(packets.received("n2", "n1", 50, all_of_it=True)) == 50, "and is whole when it is over"


def test_a_host_that_dies_sends_nothing_any_more_not_even_a_reset(three: Ensemble, packets: Packets) -> None:
    listener = (
        "import socket, time; s = socket.create_server(('', 7000)); print('up', flush=True)\n"
        "while True: c = s.accept()[0]; c.sendall(b'hello'); keep = c"
    )
    pid = three.start("n1", listener)
    wait_for(lambda: "up" in three.sh("n1", "cat /run/onethrone/out"), "the server listens")
    client = (
        "import socket; s = socket.create_connection(('10.42.0.1', 7000)); print(s.recv(5).decode(), flush=True)\n"
        "s.settimeout(1.5)\n"
        "try: print('end', s.recv(1))\n"
        "except Exception as error: print(type(error).__name__, flush=True)"
    )
    process = three.remotes["n2"].spawn(["python3", "-u", "-c", client])
    assert process.read_line(DEADLINE_S) == b"hello"
    verified = three.ask("n1", "kill", fault="f1", how="kill", isolate=True)
    assert verified["rules"] == 2
    assert verified["gone"]
    assert three.state("n1", pid) == ""
    assert process.read_line(DEADLINE_S) == b"TimeoutError", "neither an end nor a reset reached the other side"
    assert packets.received("n1", "n2") == []
    assert packets.received("n2", "n1") == []
    verified = three.ask("n1", "undo", fault="f1")
    assert three.state("n1", verified["pid"]) in RUNNING
    assert packets.received("n1", "n2", all_of_it=True)
    three.ask("n1", "stop")


ECHO = (
    "import socket, threading; s = socket.create_server(('', 7000))\n"
    "def echo(c):\n"
    "    while data := c.recv(1): c.sendall(data)\n"
    "while True: threading.Thread(target=echo, args=s.accept()[:1]).start()"
)
ECHO_CLIENT = (
    "import socket\n"
    "while True:\n"
    "    try:\n"
    "        if input() == 'connect': s = socket.create_connection(('10.42.0.1', 7000), timeout=10)\n"
    "        s.sendall(b'x'); print(s.recv(1).decode())\n"
    "    except OSError as error: print(type(error).__name__)"
)


@pytest.mark.parametrize("refusing", [["n1"], ["n2"], ["n1", "n2"]], ids=["server", "client", "both"])
def test_a_refusal_resets_old_and_new_connections_at_once(
    three: Ensemble, packets: Packets, refusing: list[str]
) -> None:
    three.start("n1", ECHO)
    wait_for(lambda: three.sh("n1", "ss -Htln sport = :7000"), "the server listens")
    client, bystander = (three.remotes[host].spawn(["python3", "-u", "-c", ECHO_CLIENT]) for host in ("n2", "n3"))

    def ask(process: RemoteProcess, line: bytes) -> bytes | None:
        process.send_line(line)
        return process.read_line(DEADLINE_S)

    assert ask(client, b"connect") == b"x"
    for host in refusing:
        links = from_(three, "n2" if host == "n1" else "n1", refuse=True)
        assert three.ask(host, "net", fault="f1", links=links) == {"rules": 3}
    assert ask(client, b"send") in (b"ConnectionResetError", b"ConnectionAbortedError")  # aborted by its own host
    assert ask(client, b"connect") == b"ConnectionRefusedError"
    assert packets.received("n2" if refusing[0] == "n1" else "n1", refusing[0]) == [], "UDP is dropped"
    assert ask(bystander, b"connect") == b"x"
    assert sum(three.ask(host, "undo", fault="f1")["packets"] for host in refusing) >= 2
    assert (ask(client, b"connect"), three.table("n1"), three.table("n2")) == (b"x", "", "")
    client.close()
    bystander.close()
    three.ask("n1", "stop")


def test_rules_of_somebody_else_are_as_they_were(three: Ensemble) -> None:
    three.sh("n1", "nft add table inet theirs; nft add chain inet theirs c '{ type filter hook input priority 0; }'")
    three.sh("n1", "nft add rule inet theirs c ip saddr 10.42.0.9 counter drop; nft add table ip onethrone_too")
    before = three.sh("n1", "nft list ruleset")
    three.ask("n1", "net", fault="f1", links=from_(three, "n2", drop=True, loss_percent=5.5, bytes_per_s=900))
    three.ask("n1", "net", fault="f2", links=from_(three, "n3", drop=True), flap={"cut_ms": 10, "whole_ms": 10})
    during = three.sh("n1", "nft list ruleset")
    assert before in during or all(line in during for line in before.splitlines())
    three.ask("n1", "undo", fault="f1")
    three.ask("n1", "undo-all")
    assert three.sh("n1", "nft list ruleset") == before
    three.sh("n1", "nft delete table inet theirs; nft delete table ip onethrone_too")


def test_a_table_that_somebody_else_deletes_is_noticed_and_made_again_with_the_next_fault(
    three: Ensemble, packets: Packets
) -> None:
    three.ask("n1", "net", fault="f1", links=from_(three, "n2", drop=True))
    three.sh("n1", "nft flush ruleset")
    assert packets.received("n2", "n1", all_of_it=True)
    three.ask("n1", "net", fault="f2", links=from_(three, "n3", drop=True))
    assert packets.received("n2", "n1") == []
    assert packets.received("n3", "n1") == []


def test_the_control_path_is_never_blocked(three: Ensemble) -> None:
    server = "import socket\nfor port in (22, 23): globals()[f's{port}'] = socket.create_server(('', port))\n"
    listening = three.remotes["n1"].spawn(["python3", "-u", "-c", server + "print('up')\ninput()"])
    assert listening.read_line(DEADLINE_S) == b"up"
    # As sshd of a host that is reached over its network would say it: the controller is n2, the port is 22.
    relay = "SSH_CONNECTION='10.42.0.2 40000 10.42.0.1 22' python3 onethrone-injector.pyz relay --dir ."
    three.sh("n1", f"cd /run/onethrone && (echo; sleep 0.5) | {relay} || true")
    connect = "import socket; socket.create_connection(('10.42.0.1', %d), timeout=3); print('connected')"

    def through() -> list[bool]:
        return [
            three.remotes["n2"].run(["python3", "-c", connect % port], check=False).status == 0 for port in (22, 23)
        ]

    three.ask("n1", "net", fault="f1", links=from_(three, "n2", drop=True))
    assert through() == [True, False]
    three.ask("n1", "undo", fault="f1")
    three.ask("n1", "net", fault="f3", links=from_(three, "n2", refuse=True))
    assert through() == [True, False]
    three.ask("n1", "undo", fault="f3")
    assert through() == [True, True]
    three.start("n1", "import time; time.sleep(60)")
    three.ask("n1", "kill", fault="f2", isolate=True)
    assert through() == [True, False], "nor when the whole host is as if dead"
    three.ask("n1", "undo", fault="f2")
    three.ask("n1", "stop")
    listening.close()


@pytest.mark.slow
def test_an_ipv6_controller_finds_an_isolated_host_again_when_its_neighbours_are_forgotten() -> None:
    """They forget each other within a minute or two, and ask by packets that are no TCP."""
    with ensemble(2) as hosts:
        for host in hosts.lab.hosts:
            device = hosts.sh(host, "ip -o route get 10.42.0.9 | grep -o 'dev [^ ]*'")
            hosts.sh(host, f"ip -6 addr add fd42::{host[1:]}/64 {device} nodad")
        server = "import socket; s = socket.create_server(('::', 22), family=socket.AF_INET6); print('up'); input()"
        listening = hosts.remotes["n1"].spawn(["python3", "-u", "-c", server])
        assert listening.read_line(DEADLINE_S) == b"up"
        relay = "SSH_CONNECTION='fd42::2 40000 fd42::1 22' python3 onethrone-injector.pyz relay --dir ."
        hosts.sh("n1", f"cd /run/onethrone && (echo; sleep 0.5) | {relay} || true")
        hosts.start("n1", "import time; time.sleep(600)")
        hosts.ask("n1", "kill", fault="f1", isolate=True)
        for host in hosts.lab.hosts:
            hosts.sh(host, "ip -6 neigh flush all")
        hosts.sh("n2", "python3 -c \"import socket; socket.create_connection(('fd42::1', 22), timeout=10)\"")
        listening.close()


@pytest.mark.parametrize(
    ("request_", "says"),
    [
        ({"fault": "f1", "links": {}}, '"links" must be an object'),
        ({"fault": "f1", "links": {"n2": {"drop": True}}}, "'n2' is not an IP address"),
        ({"fault": "f1", "links": {"10.0.0.1": {"burn": 1}}}, "must contain one or more of drop, refuse, loss_percent"),
        ({"fault": "f1", "links": {"10.0.0.1": {"loss_percent": 101}}}, "more than 100"),
        ({"fault": "f1", "links": {"10.0.0.1": {"bytes_per_s": "x"}}}, "not a number above 0"),
        ({"fault": "a; flush ruleset", "links": {"10.0.0.1": {"drop": True}}}, "not a valid id"),
        ({"fault": "f1", "links": {"10.0.0.1": {"drop": True}}, "flap": {"cut_ms": 1}}, "between 10 and 60000"),
        ({"fault": "f1", "links": {"10.42.0.2": {"slow": 7}}}, "needs exactly one of slow, delay"),
        ({"fault": "f1", "links": {"10.42.0.2": {"slow": {"bytes_per_s": 1}}}}, "between 100 and 1e+09"),
    ],
)
def test_what_makes_no_sense_is_refused_and_nothing_of_it_is_in_force(
    three: Ensemble, request_: dict[str, object], says: str
) -> None:
    assert says in three.refused("n1", "net", **request_)
    assert three.table("n1") == ""


_CONNECTS = """
import socket, sys
if sys.argv[1] == "serve":
    servers = [socket.create_server(("", port)) for port in (7124, 7125)]
    print("ready", flush=True)
    sys.stdin.read()
else:
    with socket.socket() as client:
        client.settimeout(float(sys.argv[3]))
        print(client.connect_ex((sys.argv[1], int(sys.argv[2]))) == 0)
"""


@pytest.fixture(scope="module")
def listening(three: Ensemble) -> Iterator[None]:
    """n1 listens on the ports 7124 and 7125."""
    for host in three.lab.hosts:
        three.sh(host, f"cat > /run/connects.py <<'END'{_CONNECTS}END\nchmod a+r /run/connects.py")
    server = three.remotes["n1"].spawn("exec python3 /run/connects.py serve")
    assert server.read_line(DEADLINE_S) == b"ready"
    yield
    server.close()


def check_connection(three: Ensemble, source: str, port: int, works: bool, prefix: str = "") -> None:
    """Tries to connect to n1."""
    address, wait_s = "127.0.0.1" if source == "n1" else three.addresses["n1"][0], 20 if works else 0.1
    answer = three.sh(source, f"{prefix} python3 /run/connects.py {address} {port} {wait_s}")
    assert answer.strip() == str(works), (source, port)


@pytest.mark.slow
@pytest.mark.usefixtures("listening")
@pytest.mark.parametrize(
    ("fault_type", "shape", "params"),
    [
        ("partition", "deaf", {}),
        ("partition", "mute", {}),
        ("refuse", "deaf", {}),
        ("loss", "mute", {"percent": 100}),
    ],
)
def test_a_fault_with_a_port_spares_the_others(
    three: Ensemble, fault_type: str, shape: str, params: dict[str, int]
) -> None:
    fault = FaultSpec("f1", fault_type, 0, 1, "leader", shape, {"port": 7124, **params})
    resolved = resolve(fault, ClusterView(servers=tuple(three.lab.hosts), leader="n1"), seed=1)
    assert resolved.effects == [{"degraded": resolved.grudge}]
    for answer in three.injectors.send_all(resolved.requests(three.addresses), DEADLINE_S).values():
        answer.expect()
    check_connection(three, "n2", 7124, False)
    check_connection(three, "n2", 7125, True)


@pytest.mark.slow
@pytest.mark.usefixtures("listening")
def test_isolating_clients_spares_peers_other_ports_and_one_user(three: Ensemble) -> None:
    clients = {"ports": [7124], "spared": three.addresses["n2"]}
    as_nobody = "setpriv --reuid=nobody"
    three.ask("n1", "net", fault="f1", clients=clients | {"user": "nobody"})
    for source, port, works in (("n1", 7124, False), ("n2", 7124, True), ("n3", 7124, False), ("n3", 7125, True)):
        check_connection(three, source, port, works)
    check_connection(three, "n1", 7124, True, as_nobody)
    three.ask("n1", "net", fault="f2", clients=clients)
    check_connection(three, "n1", 7124, False, as_nobody)
    for fault in ("f1", "f2"):
        assert three.ask("n1", "undo", fault=fault)["packets"]
    check_connection(three, "n1", 7124, True)
    assert "does not declare a client port" in three.refused("n1", "net", fault="f3", clients={"ports": []})
