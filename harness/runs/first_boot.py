"""Completes the description of a Compose file by booting its services once, without faults, in a lab of their own.

    path = complete_file(Path("compose.yaml"), resources, progress)      # a temporary system file

The model.  We read the services' logs until a cluster has elected (`harness.systems.compose.recognition`), and then
inspect its servers.  The result goes into an ordinary system file, which each run copies.  So a rerun, a pack or a
campaign's later runs need no first boot.

The rules:

1.  The result is remembered in the user's cache, by the services' configuration and the digests of their images.
2.  It is not remembered if the cluster elected nobody, or did not show all that its system can.  It may have been slow.
3.  A dry run boots and fetches nothing.  It takes what was last remembered, or else a guess.
"""

from __future__ import annotations

import contextlib
import dataclasses
import hashlib
import os
import platform
import shlex
import time
from collections.abc import Collection, Iterator, Mapping
from contextlib import ExitStack
from pathlib import Path

import msgspec

from onethrone.checker.schema import RunOp
from onethrone.harness import masking
from onethrone.harness.common import files, signals, user_dirs
from onethrone.harness.common.progress import LogFile, Progress
from onethrone.harness.plan import originals
from onethrone.harness.plan.attach import AttachPlan
from onethrone.harness.plan.hosts import HostsPlan
from onethrone.harness.plan.schema import Plan, ensemble_of, system_of
from onethrone.harness.results import version
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.results.recorder import Recorder
from onethrone.harness.results.run_op import run_value
from onethrone.harness.runs import attach, programs
from onethrone.harness.runs.cluster import Cluster, open_cluster
from onethrone.harness.runs.deployment import Deployment
from onethrone.harness.runs.servers.names import nodes_of
from onethrone.harness.systems import notation
from onethrone.harness.systems.attached import RunningServer
from onethrone.harness.systems.compose import document, guess
from onethrone.harness.systems.compose import system as compose
from onethrone.harness.systems.compose.document import Recognized
from onethrone.harness.systems.compose.file import Project
from onethrone.harness.systems.compose.recognition import ServiceLog, decides
from onethrone.harness.systems.images import sources as images
from onethrone.harness.systems.packages.program_cache import UnavailableProgram
from onethrone.harness.systems.services import WithServices
from onethrone.harness.systems.toml_system import schema
from onethrone.harness.systems.toml_system.commands_on_host import PREFIX
from onethrone.harness.systems.toml_system.tables import SystemFile
from onethrone.nemesis.formatting import join_names

ELECTION_S = 75.0
"""Maximum seconds to wait for a cluster of a known system."""
QUIET_S = 30.0
"""Seconds without a new line of any service after which we stop waiting."""
LATE_S = 20.0
"""Maximum seconds to wait for the services that have shown no role and look like no member, once there is a leader."""
AGAIN_S = 2.0
"""Seconds before the servers are inspected once more."""
PERIOD_S = 0.5
"""Seconds between two reads of the logs."""
READ_BYTES_MAX = 1 << 20
"""Maximum number of bytes in one read."""
REMEMBERED_MAX = 200
"""Maximum number of results in the cache."""


class _Remembered(msgspec.Struct, frozen=True):
    digests: list[str]
    keys: Recognized


def complete_file(path: Path, resources: ExitStack, progress: Progress, *, dry_run: bool = False) -> Path:
    """A system file for this Compose file, or for this file that names one.  It lasts until `resources` is closed.

    Raises UsageError, and HarnessError if the lab fails.
    """
    file = schema.read(path)
    project = compose.project_of(file, path)
    if not compose.needs_first_boot(file):
        return path
    members = compose.members_of(file, project)
    memory = user_dirs.cache() / "first-boots" / f"{_fingerprint(file, project)}.json"
    remembered = files.read_record(memory, _Remembered)
    if dry_run and remembered is None:
        return path
    with progress.as_current():
        digests = [] if dry_run else _digests(project, members)
    if remembered is None or not (dry_run or remembered.digests == digests):
        hosts = HostsPlan(make=f"lab:{len(members)}")
        plan = Plan(name=file.name, system=str(_written(path, file, None, resources)), hosts=hosts)
        keys, is_final = _boot(plan, file, project, path, progress)
        remembered = _Remembered(digests, keys)
        if is_final:
            _remember(memory, remembered)
    return _written(path, file, remembered.keys, resources)


def _written(path: Path, file: SystemFile, keys: Recognized | None, resources: ExitStack) -> Path:
    """A process loads each path only once, so a new one also makes it see a Compose file that was edited."""
    result = resources.enter_context(files.temporary_folder()) / f"{file.name}{notation.FILE}"
    result.write_bytes(document.completed(path, keys))
    originals.note(originals.of(path), result)
    return result


def _fingerprint(file: SystemFile, project: Project) -> str:
    """Mounted files count by their sizes and times."""
    mounted = [Path(one.source) for each in project.services.values() for one in each.container.volumes if one.source]
    stats = []
    with contextlib.suppress(OSError):  # the boot says what cannot be read
        for top in mounted:
            paths = [top, *sorted(files.walk(top))] if top.is_dir() else ([top] if top.exists() else [])
            stats += [(path, (status := os.lstat(path)).st_size, status.st_mtime_ns) for path in paths]
    what = [version.full(), file.members, file.system, file.init, file.join, project.services, stats]
    return hashlib.sha256(repr(what).encode()).hexdigest()[:32]


def _digests(project: Project, members: Collection[str]) -> list[str]:
    digests = []
    for image, build in sorted({one.container.image: one.container.build for one in project.services.values()}.items()):
        try:
            with images.fetched(image, platform.machine(), build=build) as tree:
                digests.append(tree.sha256)
        except UnavailableProgram as error:
            users = [name for name, one in project.services.items() if one.container.image == image]
            if not set(users).isdisjoint(members):
                raise
            hint = f"If the cluster does not need {join_names(users)}, `profiles: [unused]` leaves a service out."
            raise UnavailableProgram(error.problem, remedy=f"{error.remedy}\n  {hint}".strip()) from None
    return digests


def _remember(memory: Path, remembered: _Remembered) -> None:
    with contextlib.suppress(OSError):  # then the next run boots again
        memory.parent.mkdir(parents=True, exist_ok=True)
        files.write_atomically(memory, msgspec.json.encode(remembered))
        for old in sorted(memory.parent.iterdir(), key=os.path.getmtime)[:-REMEMBERED_MAX]:
            old.unlink()


# ---- the boot --------------------------------------------------------------------------------------------------------


def _boot(plan: Plan, file: SystemFile, project: Project, path: Path, progress: Progress) -> tuple[Recognized, bool]:
    """What the services show, and whether it may be remembered (rule 2)."""
    progress.log(f"booting the services of {Path(file.compose).name} once, to see what they are")
    named = [each for each in compose.formats() if file.system in ("", each.name)]
    formats = [each for each in compose.formats() if any(each is one or decides(each, one) for one in named)]
    with (
        progress.working("the first boot", at_most_s=ELECTION_S + plan.time.start_s),
        _deployed(plan, Progress(quiet=True)) as lab,
    ):
        logs = {name: ServiceLog(name, formats) for name in guess.in_order(lab.hosts)}
        _watch(lab, logs, file, project)
        failed = [name for name in logs if lab.has_failed(name)]
        completed = [name for name in logs if lab.is_gone(name) and name not in failed]
        tier = document.checked_tier(file, path, logs, failed, project.services.values(), completed)
        names = [log.name for log in (*tier.voters, *tier.observers)]
        servers = dict(zip(names, signals.thread_map(lab.server, names), strict=True))
        keys = document.recognized(tier, logs, servers)
        if keys.lacks_something:  # a server that has just joined may not have answered yet
            time.sleep(AGAIN_S)
            keys = document.recognized(tier, logs, servers)
        # A service that has failed may have been one more member.  With another image it is none, like a dashboard.
        image = {name: one.container.image for name, one in project.services.items()}
        lacks_member = not {image[name] for name in failed}.isdisjoint(image[name] for name in names)
        return keys, tier.is_settled and not (lacks_member or keys.lacks_something)


@dataclasses.dataclass
class _Lab:
    """The services of a first boot.  `hosts` and `paths`, which are those of their logs, are by service."""

    cluster: Cluster
    deployment: Deployment
    hosts: Mapping[str, str]
    paths: Mapping[str, str]
    offsets: dict[str, int] = dataclasses.field(default_factory=dict)

    def new_lines(self, name: str) -> list[str]:
        """The whole lines that a service has logged since the last call.  Raises HostError."""
        host, offset = self.hosts[name], self.offsets.get(name, 0)
        script = f"tail -c +{offset + 1} {shlex.quote(self.paths[name])} 2>/dev/null | head -c {READ_BYTES_MAX}"
        data = self.cluster.remotes[host].run(script, idempotent=True).stdout
        data = data[: data.rfind(b"\n") + 1] or (data if len(data) == READ_BYTES_MAX else b"")
        self.offsets[name] = offset + len(data)
        lines = masking.masked(data.decode(errors="replace")).splitlines()
        return [line for line in lines if not line.startswith(PREFIX)]

    def is_gone(self, name: str) -> bool:
        return self.deployment.order.is_gone(self.hosts[name])

    def has_failed(self, name: str) -> bool:
        host = self.hosts[name]
        return self.deployment.order.has_failed(host) or (host in self.cluster.servers and self.is_gone(name))

    def server(self, name: str) -> RunningServer | str:
        """The process that serves in a service's container, or why there is none."""
        host = self.hosts[name]
        process = attach.find_server(
            self.cluster.remotes[host], self.cluster.privilege[host], AttachPlan(log=self.paths[name])
        )
        return process if isinstance(process, str) else dataclasses.replace(process, host=name)


@contextlib.contextmanager
def _deployed(plan: Plan, progress: Progress) -> Iterator[_Lab]:
    """All services, started as in a run.  Nothing that they report is kept."""
    directory = f"{plan.hosts.directory}/first-boot"
    with ExitStack() as stack:
        folder = stack.enter_context(files.temporary_folder())
        stack.enter_context(LogFile(folder / "controller.log"))  # or Python prints the warnings
        cluster = stack.enter_context(open_cluster(plan, progress))
        ensemble = ensemble_of(plan, nodes_of(cluster, directory))
        system = system_of(plan, ensemble)
        whole = WithServices(system, cluster.services)
        installed = programs.installed(cluster.remotes, cluster.privilege, whole, plan.hosts.directory, progress)
        cluster = dataclasses.replace(cluster, capabilities={}, programs=stack.enter_context(installed))
        recorder = stack.enter_context(contextlib.closing(Recorder(folder / "history.jsonl")))
        run = msgspec.convert(
            recorder.note("controller", "info", "run", run_value("", 0, system, ensemble)).value, RunOp
        )
        monitor = ClusterMonitor(recorder, cluster.servers, (), progress)
        deployment = stack.enter_context(Deployment(plan, cluster, system, directory, run, monitor))
        deployment.set_names(plan.time.start_s)
        deployment.start_servers(plan.time.start_s)
        deployment.init(plan.time.start_s)
        specs = {host: whole.server(host) for host in cluster.remotes}
        hosts = {spec.startup.name: host for host, spec in specs.items()}
        yield _Lab(cluster, deployment, hosts, {name: specs[host].command.output for name, host in hosts.items()})


def _watch(lab: _Lab, logs: Mapping[str, ServiceLog], file: SystemFile, project: Project) -> None:
    """Read the logs until a cluster has elected and the other services have had their time, or until it is hopeless."""
    began = last_line = time.monotonic()
    settled: float | None = None
    while True:
        running = [log for log in logs.values() if not lab.is_gone(log.name)]
        for log, lines in zip(logs.values(), signals.thread_map(lab.new_lines, logs), strict=True):
            last_line = time.monotonic() if lines else last_line
            for line in lines:
                log.feed(line)
        now, tier = time.monotonic(), document.chosen_tier(file, logs, project.services.values())
        missing = document.awaited(file, tier, logs, project.services.values()) if tier else []
        is_awaited = any(log.name in missing for log in running)
        if not running or now - began > ELECTION_S or (now - last_line > QUIET_S and not is_awaited):
            return
        if tier and tier.is_settled and not is_awaited:
            settled = settled or now
            if now - settled > LATE_S or all(log.role for log in running):
                return
        time.sleep(PERIOD_S)
