"""Records the runs that need hosts, so that the journeys and the docs can use them without hosts.

    python -m tests.journeys.record [NAME ...]        or: make recordings

Each recording is `recorded/NAME.tar.xz`: the folder of a run or a campaign, without its reports.  Every schedule is
generated from a seed.  Record again when a run's folder gains something that a command needs.
"""

from __future__ import annotations

import contextlib
import io
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import tarfile
import tempfile
import tomllib
from collections.abc import Callable, Iterator
from pathlib import Path
from unittest import mock

from onethrone import Cluster
from onethrone.errors import GuaranteeViolated, WaitTimeout
from onethrone.harness.hosts.provision.lab import Lab
from tests.support.campaigns import until
from tests.support.plugins import example_plugin
from tests.support.processes import ONETHRONE

HERE = Path(__file__).parent
RECORDED = HERE / "recorded"
USURPER = HERE / "usurper.toml"
DEADLINE_S = 600
PREFIX = "recording-"

FEW_WRITES = "[workload]\nworkers = 1\nrate_per_s = 4.0\n"
"""Keeps histories and journals small."""

FAST_SERVER = "[system.onethrone]\ntick_ms = 200\nmax_notification_interval_ms = 500\n"

ATTACHED = """
system = "usurper.toml"
[attach]
pid_file = "/run/usurper/pid"
log = "/run/usurper/log"
start = "/run/usurper/start"
[hosts]
names = ["n1", "n2", "n3"]
ssh_config = "lab/ssh_config"
allowed = ["n1", "n2", "n3"]
"""

PAUSE_AND_KILL = """
[[fault]]
type = "pause"
targets = "leader"
for_s = 1.0
[[fault]]
type = "kill"
targets = "leader"
for_s = 8.0
"""

CAMPAIGN = """
name = "night"
[hosts]
ensembles = ["lab:3"]
[[targets]]
name = "plain"
servers = [3]
fault_sets = ["crashes"]
system = { onethrone = { tick_ms = 200, max_notification_interval_ms = 500 } }
workload = { workers = 1, rate_per_s = 4.0 }
[[targets]]
name = "planted"
servers = [3]
fault_sets = ["crashes"]
system = { onethrone = { tick_ms = 200, max_notification_interval_ms = 500 } }
workload = { workers = 1, rate_per_s = 4.0 }
ensemble = { bug = "half-quorum" }
[time]
limit_s = 30.0
"""


def unpack(name: str) -> Path:
    """Unpack a recording as `results/NAME/TIME` in the working directory, and return that path."""
    folder = Path("results", name).resolve()
    with tarfile.open(RECORDED / f"{name}.tar.xz") as archive:
        archive.extraction_filter = getattr(tarfile, "data_filter", None)  # Debian 12 has none
        archive.extractall(folder)
    (run,) = folder.iterdir()
    for plan in [*run.rglob("plan.toml"), *run.rglob("*.yaml")]:  # paths beside the results are now here
        plan.write_text(re.sub(rf'[^"]*/{PREFIX}\w+', str(Path.cwd()), plan.read_text()))
    return run


@contextlib.contextmanager
def usurpers(folder: Path) -> Iterator[Path]:
    """Three hosts on which the toy already runs; yields their OpenSSH config."""
    server = tomllib.loads(USURPER.read_text())["start"]
    start = "#!/bin/sh\ncd /run/usurper\nsetsid sh server >> log 2>&1 < /dev/null &\necho $! > pid\n"
    shutil.rmtree(folder / "lab", ignore_errors=True)
    with Lab.up(3, folder / "lab") as lab:
        for host in lab.hosts:
            for command, text in (
                ("mkdir /run/usurper && cat > /run/usurper/server", server.replace("{host}", host)),
                ("cd /run/usurper && cat > start && chmod +x start && ./start", start),
            ):
                ssh = ["ssh", "-F", str(lab.ssh_config), host, command]
                subprocess.run(ssh, input=text, text=True, timeout=60, check=True)
        yield lab.ssh_config


def _onethrone(line: str, code: int, plan: str = "", interrupt_when: Callable[[], object] | None = None) -> None:
    """Run a command in the working directory, with `plan` in plan.toml.  Exits unless it ends with this code."""
    Path("plan.toml").write_text(plan)
    with subprocess.Popen([*ONETHRONE, *shlex.split(line)]) as process:
        try:
            if interrupt_when:
                until(lambda: process.poll() is not None or interrupt_when(), "time for Ctrl-C", DEADLINE_S)
                process.send_signal(signal.SIGINT)
            if process.wait(DEADLINE_S) != code:
                sys.exit(f"onethrone {line}: exit code {process.returncode}, not {code}; try again on a quiet machine")
        finally:
            process.terminate()


def _run(options: str, code: int, plan: str = "", interrupt_when: Callable[[], object] | None = None) -> None:
    _onethrone(f"run --plan plan.toml --hosts lab:3 {options}", code, FEW_WRITES + plan, interrupt_when)


def own_server() -> None:
    _run("--bug half-quorum --seed 1 --time-limit 30", 1, FAST_SERVER)


def interrupted() -> None:
    history = Path("results/current/history.jsonl")
    _run("--seed 2", 130, FAST_SERVER, lambda: history.exists() and history.read_text().count('"evidence"') >= 3)


def real_system() -> None:
    _run("--system pysyncobj@0.3.14 --seed 1", 1)


def tutorial() -> None:
    """The first command of the README and the tutorial, which show its result and its report."""
    _onethrone("run --hosts lab:3 --system pysyncobj@0.3.14 --seed 1", 1)
    if "two-leaders" not in Path("results/latest/results.json").read_text():
        sys.exit("the run did not have two leaders in one term; try again")


def tutorial_lost_writes() -> None:
    """The last step of the tutorial."""
    for name in ("forgets-term.toml", "forgets-term.json"):
        shutil.copy(HERE.parent / "findings" / name, ".")
    _onethrone("run --plan forgets-term.toml --schedule forgets-term.json", 1)
    if '"lost-write"' not in Path("results/latest/results.json").read_text():
        sys.exit("the run lost no write; try again")


def fast() -> None:
    _run("--system pysyncobj@0.3.14 --speedup 5 --seed 1", 1)


def stopped_early() -> None:
    """Its failure is certain before the schedule is over, so the run skips the remaining faults."""
    _run("--system pysyncobj@0.3.14 --speedup 5 --faults kill --seed 1 --time-limit 90", 1)
    if "stopped_early" not in Path("results/latest/history.jsonl").read_text():
        sys.exit("the run did not stop early; try again")


def scenario() -> None:
    plan = '[nemesis]\nscenarios = ["stale-voter"]\n'
    _run("--system pysyncobj@0.3.14 --low-thresholds --seed 1 --time-limit 30", 1, plan)


def probes() -> None:
    """A run like those of a campaign's sweep. ovsdb cannot restart after its disk was full."""
    names = ["pause-follower-probe", "disk-full-follower-probe", "disk-full-leader-probe"]
    plan = f"[nemesis]\ncampaign_faults = true\nscenarios = {names}\n"
    _run("--system ovsdb --set election_ms=200 --seed 1 --time-limit 45", 1, plan)


def many_groups() -> None:
    _run("--system nats@2.12.3 --set streams=2 --faults step-down,stop --seed 1", 1)


def changed_members() -> None:
    """Two servers are replaced, and the third spare never joins."""
    shutil.copy(HERE.parent / "findings/counts-itself.json", ".")
    _run("--system pysyncobj@0.3.7 --schedule counts-itself.json --spares 3", 1)


def toml_system() -> None:
    shutil.copy(USURPER, ".")
    _run("--system usurper.toml --faults kill --seed 1 --time-limit 20", 1)


def system_guide() -> None:
    """The last command of the guide to system files, with the files that the guide shows."""
    from tests.support.readers_files import FILES

    FILES["my-etcd.toml"](Path("my-etcd.toml"))
    _onethrone("run --system my-etcd.toml --hosts lab:3 --set serializable=true --faults partition", 1)


def compose_file() -> None:
    """etcd with its data in memory.  The image is an archive beside the results."""
    text = (HERE.parents[1] / "examples/compose/etcd/compose.yaml").read_text()
    text = text.replace("  ports:", "  tmpfs: [/data]\n  ports:").replace("    volumes:", "    x-volumes:")
    Path("etcd.yaml").write_text(re.sub(r"\$\{ETCD_IMAGE.*", str(etcd_archive(Path.cwd())), text))
    _run("--system etcd.yaml --faults kill --seed 1 --time-limit 20", 1)


def compose_guide() -> None:
    """The first command of the guide to Compose files, with an image that needs no registry."""
    shutil.copytree(HERE.parents[1] / "examples/compose/etcd", "examples/compose/etcd")
    with mock.patch.dict(os.environ, ETCD_IMAGE=str(etcd_archive(Path.cwd()))):
        _onethrone("run --system examples/compose/etcd/compose.yaml", 0)


def etcd_archive(folder: Path) -> Path:
    from tests.support import images

    return images.etcd().archive(folder / "etcd.tar")


def lease() -> None:
    shutil.copy(HERE.parents[1] / "examples/leases/etcdctl.toml", ".")
    _onethrone("run --system etcdctl.toml --set lease_s=3 --faults partition,stop --seed 1 --time-limit 30", 1)


def lock_experiment() -> None:
    """A fault at a request, which runs without a lab."""
    shutil.copy(HERE.parent / "plugins/leases/experiments/redis_worker.py", ".")
    shutil.copy(HERE.parent / "plugins/leases/experiments/late-win.toml", "schedule.toml")
    program = "--store redis --candidate 'python3 redis_worker.py late-reply' --lease-time 1.5s"
    _onethrone(f"run {program} --hosts lab:4 --schedule schedule.toml", 1)


def lease_guide() -> None:
    """The first command of the guide to leases."""
    Path("examples/leases").mkdir(parents=True)
    shutil.copy(HERE.parents[1] / "examples/leases/kubernetes_candidate.py", "examples/leases")
    _onethrone(
        "run --store kubernetes --candidate 'python3 examples/leases/kubernetes_candidate.py lease' "
        "--pypi kubernetes==37.0.3 --lease-time 5s --faults partition --time-limit 45",
        1,
    )


def primary() -> None:
    """PostgreSQL with Patroni.  Its primary is isolated, and takes writes that are then lost."""
    _run("--system patroni/stores=1 --max-lost-writes 0 --seed 1 --time-limit 180", 1)


def sentinel() -> None:
    """Redis with Sentinel.  Its primary is isolated, and takes writes that are then lost."""
    _run("--system redis-sentinel --max-lost-writes 0 --seed 1", 1)


def application() -> None:
    """A client program that repeats its writes while the primary is paused, so that Redis stores them twice."""
    shutil.copy(HERE / "retrying_client.py", "client.py")
    Path("app.toml").write_text('command = "python3 client.py"\nrate_per_s = 4\nrules_out = ["duplicate-write"]\n')
    Path("faults.toml").write_text(PAUSE_AND_KILL)
    _run("--system redis-sentinel --application app.toml --schedule faults.toml", 1)


def live_cluster() -> None:
    """A test's faults, with a note and an operation of its own."""
    Path("plan.toml").write_text(FEW_WRITES + FAST_SERVER)
    cluster = Cluster(plan="plan.toml", hosts="lab:3", bug="never-steps-down", seed=1)
    with contextlib.suppress(GuaranteeViolated), cluster:
        with cluster.kill(cluster.followers()[0]), cluster.operation("put", "k"):
            cluster.note("a follower is down")
        cluster.wait_for_convergence()
        with cluster.partition(cluster.leader()), contextlib.suppress(WaitTimeout):
            cluster.wait_for_convergence()
    if cluster.result.valid is not False:
        sys.exit(f"the planted bug was not found: {cluster.result.summary}")


def attached() -> None:
    shutil.copy(USURPER, ".")
    with usurpers(Path.cwd()):
        _onethrone("run --plan plan.toml --faults kill --seed 1 --time-limit 20", 1, ATTACHED)


def kubernetes() -> None:
    """Needs `kubectl` and the test cluster of tests/kubernetes_cluster. All pods lose their data at once."""
    manifests = HERE.parent / "kubernetes_cluster/variants/etcd-empty-dir"
    plan = f"""system = "etcd"
workload.rate_per_s = 4
nemesis.scenarios = ["all-pods-deleted"]
kubernetes = {{ manifests = ["{manifests}"], members = "app=etcd" }}
"""
    _onethrone("run --plan plan.toml --allow-context onethrone-test --seed 1 --time-limit 20", 1, plan)


def outside_plugin() -> None:
    """`examples/plugin`. Any packet exceeds the limit and stops the run early, so the fault comes at once."""
    Path("faults.toml").write_text('[[fault]]\ntype = "forget-neighbors"\ntargets = "all"\nat = "0s"\nfor = "5s"\n')
    with example_plugin():
        _run("--schedule faults.toml --max-packet-rate 0 --seed 1", 1, FAST_SERVER)


def campaign() -> None:
    """Until it has a passing run, which it compresses, and a failing one, which it shrinks."""
    folder = Path("results/latest")
    _onethrone(
        "campaign plan.toml",
        1,
        CAMPAIGN,
        lambda: (
            any(folder.glob("runs/*/*/2*/history.jsonl.gz")) and '"cases"' in (folder / "campaign.jsonl").read_text()
        ),
    )


def campaign_without_plan() -> None:
    """Until it has shrunk the toy's failure on hosts."""
    shutil.copy(USURPER, ".")
    journal = Path("results/latest/campaign.jsonl")
    _onethrone(
        "campaign --system usurper.toml --hosts lab:3 --time-limit 20 --seed 0 --for 1h",
        1,
        interrupt_when=lambda: journal.exists() and '"status":"shrunk"' in journal.read_text(),
    )


RECORDINGS = {
    make.__name__.replace("_", "-"): make
    for make in (
        own_server,
        interrupted,
        real_system,
        tutorial,
        tutorial_lost_writes,
        fast,
        stopped_early,
        scenario,
        probes,
        many_groups,
        changed_members,
        toml_system,
        system_guide,
        compose_file,
        compose_guide,
        lease,
        lock_experiment,
        lease_guide,
        primary,
        sentinel,
        application,
        live_cluster,
        attached,
        kubernetes,
        outside_plugin,
        campaign,
        campaign_without_plan,
    )
}


def _pack(run: Path, file: Path) -> None:
    """Reports, links and hidden files are left out, and so is the path of this checkout."""
    with tarfile.open(file, "w:xz") as archive:
        for path in sorted(run.rglob("*")):
            hidden = any(part.startswith(".") for part in path.relative_to(run).parts)
            if path.is_file() and not (path.is_symlink() or hidden or path.name == "report.html"):
                data = path.read_bytes().replace(os.fsencode(HERE.parents[1]), b"/checkout")
                member = tarfile.TarInfo(str(path.relative_to(run.parent)))
                member.size = len(data)
                archive.addfile(member, io.BytesIO(data))


def main(names: list[str]) -> None:
    for name in names or RECORDINGS:
        if name not in RECORDINGS:
            sys.exit(f"there is no recording {name!r}; there are: {', '.join(RECORDINGS)}")
        with tempfile.TemporaryDirectory(prefix=PREFIX) as folder, contextlib.chdir(folder):
            RECORDINGS[name]()
            _pack(Path("results/latest").resolve(), RECORDED / f"{name}.tar.xz")


if __name__ == "__main__":
    main(sys.argv[1:])
