"""System files whose program is an image."""

from __future__ import annotations

from pathlib import Path

from tests.support import images

ETCD = """
ports = [2380]
detect_s = 2
boot_s = 60
survives_power_cut = true
data_dir = "{data_dir}"
peers.format = "{host}=http://{dns_name}:2380"
start = '''exec etcd --name {host} --data-dir {data_dir} --initial-cluster {peers} --logger zap {flags} \\
    --listen-peer-urls http://0.0.0.0:2380 --initial-advertise-peer-urls http://{dns_name}:2380 \\
    --listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379'''
step_down = "etcdctl version"
settings = { version = "1", flags = "", data_dir = "/var/lib/etcd" }
events = { elected = "became leader" }
guarantees = { convergence = "60s", durability = "always" }

[patterns]
alias = 'raft.*"(?P<alias>[0-9a-f]+) became follower at term'
leads = 'became leader at term (?P<epoch>\\d+)'
follows = '(?:elected leader|changed leader from \\w+ to) (?P<leader>[0-9a-f]+) at term (?P<epoch>\\d+)'
no_leader = 'lost leader|became (pre-)?candidate|became follower'

[clients]
write = "etcdctl put v/{value} {value}"
read = "etcdctl get v/{value} --print-value-only"
read_all = "etcdctl get v/ --prefix --print-value-only"
"""

TOY = """
start = '''
trap 'echo stops; exit' INT
echo "life $(cat /lives 2>/dev/null)." && echo -n + >> /lives
if test {sid} = 1; then echo leads; else echo follows n1; fi
while true; do sleep 0.2; done'''
ready = "test -s /lives"
boot_s = 120
programs.toy = { image = "toy.tar" }
patterns = { leads = '^leads', follows = '^follows (?P<leader>n1)' }
guarantees = { convergence = "120s" }
"""
"""Its leader is always n1.  Each start logs a + for each start before it."""


def etcd(folder: Path) -> Path:
    """etcd in an image without a shell, in the releases 1 and 2."""
    bare = images.Image("etcd", [images.installed("/usr/bin/etcd", "/usr/bin/etcdctl")])
    for version in "12":
        bare.derive("etcd", {"/release": version}).archive(folder / f"etcd-{version}.tar")
    (path := folder / "etcd.toml").write_text(ETCD + '[programs]\netcd = { image = "etcd-{version}.tar" }\n')
    return path


def toy(folder: Path) -> Path:
    images.busybox().derive("toy", StopSignal="SIGINT").archive(folder / "toy.tar")
    (path := folder / "toy.toml").write_text(TOY)
    return path
