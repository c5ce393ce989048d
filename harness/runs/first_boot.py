"""Completes the description of a Compose file by booting its services once, without faults, in a lab of their own.

    path = complete_file(Path("compose.yaml"), resources, progress, [], options)      # a temporary system file

The model.  We read the services' logs until a cluster has elected (`harness.systems.compose.recognition`), and then
inspect its servers.  The result goes into an ordinary system file, which each run copies.  So a rerun, a pack or a
campaign's later runs need no first boot.

The rules:

1.  The result is remembered in the user's cache, by the services' configuration and the digests of their images.
2.  It is not remembered if the cluster elected nobody, or did not show all that its system can.  It may have been slow.
3.  A dry run boots and fetches nothing.  It takes what was last remembered, or else a guess.
4.  Servers may answer that they wait to be made a cluster.  If nothing in the file does that, each run does,
    with the `init` of their system.  While another service might still do it, we wait.  If the file has a set-up job
    that did not succeed, the command ends with that job's output, since a cluster of ours would not be the user's.
5.  If the likely members elect in a log that we do not know, or are built on a library without known timeouts, we put
    them through a `trial`, and write a system file for the user.  That is a guess, so the command ends there.
6.  The boot has the same timeout as that of a run (`boot_timeout`).  Silence does not end it, since a server may boot
    without a word.  It ends at once if a member has exited and nothing restarts it.
7.  If it fails, the logs of all services are saved in `results/NAME-first-boot/`.
"""

from __future__ import annotations

import contextlib
import dataclasses
import hashlib
import os
import platform
import shlex
import shutil
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import NamedTuple

import msgspec

from onethrone.checker.schema import RunOp
from onethrone.harness import HarnessError, UsageError, joined, masking
from onethrone.harness.common import files, signals, user_dirs
from onethrone.harness.common.progress import LogFile, Progress, Work
from onethrone.harness.plan import originals
from onethrone.harness.plan.attach import AttachPlan
from onethrone.harness.plan.hosts import HostsPlan
from onethrone.harness.plan.schema import Plan, ensemble_of, system_of
from onethrone.harness.results import folder as folders
from onethrone.harness.results import version
from onethrone.harness.results.best_effort import warn
from onethrone.harness.results.monitor import ClusterMonitor
from onethrone.harness.results.recorder import Recorder
from onethrone.harness.results.run_op import run_value
from onethrone.harness.runs import attach, programs
from onethrone.harness.runs.cluster import Cluster, open_cluster
from onethrone.harness.runs.deployment import Deployment
from onethrone.harness.runs.servers.boot_timeout import more_time
from onethrone.harness.runs.servers.dns_names import nodes_of
from onethrone.harness.runs.trial import USUALLY_S, TrialRun
from onethrone.harness.systems import notation
from onethrone.harness.systems.attached import PORTS_MAX, RunningServer
from onethrone.harness.systems.compose import document, guess, knowledge, recognition, variables
from onethrone.harness.systems.compose import file as compose_file
from onethrone.harness.systems.compose import system as compose
from onethrone.harness.systems.compose.document import Recognized
from onethrone.harness.systems.compose.file import Project
from onethrone.harness.systems.compose.proposal import Trial
from onethrone.harness.systems.compose.recognition import ServiceLog, Tier, decides
from onethrone.harness.systems.images import sources as images
from onethrone.harness.systems.packages.program_cache import UnavailableProgram
from onethrone.harness.systems.services import WithServices
from onethrone.harness.systems.toml_system import in_force, schema
from onethrone.harness.systems.toml_system.commands_on_host import PREFIX
from onethrone.harness.systems.toml_system.in_force import Answer
from onethrone.harness.systems.toml_system.tables import AssumedTable, SystemFile
from onethrone.nemesis.formatting import join_names

JOB_FORMS_S = 75.0
"""Seconds to wait for servers that are no cluster yet, if another service may make one."""
LATE_S = 20.0
"""Maximum seconds to wait for the services that have shown no role and look like no member, once there is a leader."""
FORMS_ITSELF_S = 30.0
"""Seconds to wait for servers that are no cluster yet, if their own scripts or health checks may make one."""
ASK_PERIOD_S = 4.0
"""Seconds between two questions to servers that have elected nobody."""
UNKNOWN_S = 4.0
"""Seconds to wait for a known format, once an unknown line names a leader.  An entrypoint may have printed it."""
AGAIN_S = 2.0
"""Seconds before the servers are inspected once more."""
PERIOD_S = 0.5
"""Seconds between two reads of the logs."""
READ_BYTES_MAX = 1 << 20
"""Maximum number of bytes in one read."""
NAME_MAX = 80
"""Maximum number of characters of the system's name in the name of the folder for its logs."""
REMEMBERED_MAX = 200
"""Maximum number of results in the cache."""


class _Remembered(msgspec.Struct, frozen=True):
    digests: list[str]
    keys: Recognized


class BootOptions(NamedTuple):
    """What a command's options say about a first boot."""

    start_timeout_s: float | None
    results: Path
    """The folder that holds all runs."""


def complete_file(
    path: Path,
    resources: ExitStack,
    progress: Progress,
    settings: Sequence[str],
    check_options: Callable[[Path], BootOptions] | None,
) -> Path:
    """A system file for this Compose file, or for this file that names one.  It lasts until `resources` is closed.

    Args:
        settings: They may change its variables.
        check_options: Called with a system file of guesses, before anything is fetched or booted.  It raises
            UsageError if the command cannot work.  None makes this a dry run.

    Raises UsageError, and HarnessError if the lab fails.
    """
    file, changed = schema.read(path), variables.project_with(path, settings)
    name = variables.label(file.name, changed)
    source = _written(path, name, None, resources, changed) if changed else path
    project = compose.project_of(file, source)
    if not compose.needs_first_boot(file):
        return source
    members = compose.members_of(file, project)
    memory = _memory(file, project)
    remembered = files.read_record(memory, _Remembered)
    if check_options is None:
        return _written(source, name, remembered.keys, resources) if remembered else source
    guessed = _written(source, name, None, resources)
    options = check_options(guessed)
    with progress.as_current():
        digests = _digests(project, members)
    if remembered is None or remembered.digests != digests:
        hosts = HostsPlan(make=f"lab:{len(members)}")
        plan = Plan(name=file.name, system=str(guessed), hosts=hosts)
        plan = plan.with_key("time.start_timeout_s", options.start_timeout_s)
        keys, is_final = _boot(plan, file, project, path, options.results, progress)
        remembered = _Remembered(digests, keys)
        if is_final:
            _remember(memory, remembered)
    return _written(source, name, remembered.keys, resources)


def known_members(path: Path) -> list[str]:
    """The members that the last first boot of this file found, if it is remembered.  Raises UsageError."""
    file = schema.read(path)
    remembered = files.read_record(_memory(file, compose.project_of(file, path)), _Remembered)
    return remembered.keys.members if remembered else []


def _written(
    path: Path, name: str, keys: Recognized | None, resources: ExitStack, changed: Project | None = None
) -> Path:
    """A process loads each path only once, so a new one also makes it see a Compose file that was edited."""
    result = resources.enter_context(files.temporary_folder()) / f"{name}{notation.FILE}"
    copy = result.with_name(Path(changed.copy.header.origin).name) if changed else None
    result.write_bytes(document.completed(path, keys, copy))
    if changed and copy:
        changed.copy.write(copy)
        compose_file.hand_down(changed)
    originals.note(originals.of(path, variables=changed.copy.header.settings if changed else None), result)
    return result


def _memory(file: SystemFile, project: Project) -> Path:
    """Where the result is remembered.  Mounted files count by their sizes and times."""
    mounted = [Path(one.source) for each in project.services.values() for one in each.container.volumes if one.source]
    stats = []
    with contextlib.suppress(OSError):  # the boot says what cannot be read
        for top in mounted:
            paths = [top, *sorted(files.walk(top))] if top.is_dir() else ([top] if top.exists() else [])
            stats += [(path, (status := os.lstat(path)).st_size, status.st_mtime_ns) for path in paths]
    what = [version.full(), file.members, file.system, file.init, file.join, file.in_force, project.services, stats]
    return user_dirs.cache() / "first-boots" / f"{hashlib.sha256(repr(what).encode()).hexdigest()[:32]}.json"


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
            hint = f"If the cluster does not need {join_names(users)}, add `profiles: [unused]` to skip a service."
            raise UnavailableProgram(error.problem, remedy=f"{error.remedy}\n  {hint}".strip()) from None
    return digests


def _remember(memory: Path, remembered: _Remembered) -> None:
    with contextlib.suppress(OSError):  # then the next run boots again
        memory.parent.mkdir(parents=True, exist_ok=True)
        files.write_atomically(memory, msgspec.json.encode(remembered))
        for old in sorted(memory.parent.iterdir(), key=os.path.getmtime)[:-REMEMBERED_MAX]:
            old.unlink()


# ---- the boot --------------------------------------------------------------------------------------------------------


def _boot(
    plan: Plan, file: SystemFile, project: Project, path: Path, results: Path, progress: Progress
) -> tuple[Recognized, bool]:
    """What the services show, and whether it may be remembered (rule 2)."""
    progress.announce(f"booting the services in {Path(file.compose).name} once to identify them")
    named = [each for each in compose.formats() if file.system in ("", each.name)]
    formats = [each for each in compose.formats() if any(each is one or decides(each, one) for one in named)]
    logs = {name: ServiceLog(name, formats) for name in guess.in_order(project.services)}
    with (
        progress.working("waiting for the first boot") as work,
        _deployed(plan, results, work) as lab,
        document.blaming_old_releases(logs),
    ):
        if file.in_force.command and file.sources("leads"):
            return Recognized(list(file.members), file.system, _own_settings(lab, file, project, path)), True
        trial, began = _trial(lab, file, project), time.monotonic()
        if waiting := _watch(lab, logs, file, project, trial):
            return _to_form(lab, waiting, logs, file, project, path), True
        if _is_unknown_election(trial, logs) or _lacks_only_a_deadline(trial, logs, file):
            _propose(lab, trial, time.monotonic() - began, logs, path, project, progress)
        failed = [name for name in logs if lab.has_failed(name)]
        completed = [name for name in logs if lab.is_gone(name) and name not in failed]
        timeout = lab.describe_timeout()
        tier = document.checked_tier(file, path, logs, failed, project.services.values(), completed, timeout)
        names = [log.name for log in (*tier.voters, *tier.observers)]
        keys = _recognized(lab, tier, logs, file, project)
        if keys.lacks_something:  # a server that has just joined may not have answered yet
            time.sleep(AGAIN_S)
            keys = _recognized(lab, tier, logs, file, project)
        document.require_settings(keys, file, path, logs, failed)
        document.require_coordinators(tier, keys, path, logs, failed)
        # A service that has failed may have been one more member.  With another image it is none, like a dashboard.
        image = {name: one.container.image for name, one in project.services.items()}
        lacks_member = not {image[name] for name in failed}.isdisjoint(image[name] for name in names)
        return keys, tier.is_settled and not (lacks_member or keys.lacks_something)


def _trial(lab: _Lab, file: SystemFile, project: Project) -> Trial:
    members = {lab.hosts[name]: project.services[name] for name in compose.members_of(file, project)}
    return Trial(members, nodes_of(lab.cluster, ""))


def _is_unknown_election(trial: Trial, logs: Mapping[str, ServiceLog]) -> bool:
    """Whether one of the likely members says that it leads, and no format reads a role in their logs."""
    return not any(logs[one.name].role for one in trial.members.values()) and bool(trial.leaders()[-1])


def _lacks_only_a_deadline(trial: Trial, logs: Mapping[str, ServiceLog], file: SystemFile) -> bool:
    """Whether the user's own servers are built on a library, of which we know the log and no timeouts."""
    tier = document.chosen_tier(file, logs)
    if tier is None or "convergence" in file.guarantees or compose.described_by(file, tier.format.name):
        return False
    is_own = [one.name for one in trial.members.values() if one.built_from] == guess.in_order(tier.members)
    return is_own and not knowledge.of(tier.format.name).inspect and bool(trial.leaders()[-1])


def _propose(
    lab: _Lab,
    trial: Trial,
    boot_s: float,
    logs: Mapping[str, ServiceLog],
    path: Path,
    project: Project,
    progress: Progress,
) -> None:
    """Rule 5.  Raises UsageError, which names the file, unless there is nothing to propose."""
    names = [one.name for one in trial.members.values()]
    progress.announce(
        f"Onethrone does not recognize the software on {join_names(names)}; killing each server once to see what "
        "they log"
    )
    servers = dict(zip(names, signals.thread_map(lab.server, names), strict=True))
    ports = knowledge.common_ports({name: one for name, one in servers.items() if isinstance(one, RunningServer)})
    with progress.working("killing and restarting each member", usually_s=USUALLY_S):
        run = TrialRun(trial, lab.cluster, lab.deployment, lambda host: lab.new_lines(trial.members[host].name))
        run.run(patience_s=2 * boot_s, restart_s=max(map(lab.deployment.order.uptime_s, trial.members)))
    timeout, has_reader = lab.deployment.order.timeout, any(logs[name].role for name in names)
    options = ["--start-timeout", f"{timeout.step_s:g}"] if timeout.is_from_user else []
    document.propose(trial, path, ports, project.copy.header.settings, options, has_reader=has_reader)


def _recognized(
    lab: _Lab, tier: Tier, logs: Mapping[str, ServiceLog], file: SystemFile, project: Project
) -> Recognized:
    """Ask the tier's servers for their settings.  One that turns out to have no vote only observes."""
    described = compose.described_by(file, tier.format.name)
    if described is None:
        names = [log.name for log in (*tier.voters, *tier.observers)]
        servers = dict(zip(names, signals.thread_map(lab.server, names), strict=True))
        return document.recognized(tier, logs, document.inspected(tier, servers, project.services.values()))
    if recognition.is_sharded(tier.format):
        return _one_shard(lab, tier, logs, file, described)
    answers = lab.ask(described, tier.members, tier.coordinators)
    observers = [log for log in tier.voters if not answers[log.name].votes]
    voters = [log for log in tier.voters if log not in observers]
    if len(voters) >= tier.members_min and not file.members:
        tier = dataclasses.replace(tier, voters=voters, observers=[*tier.observers, *observers])
    elif observers:
        answers[observers[0].name] = Answer(no_deadlines=f"{observers[0].name} has no vote, so it cannot be a member")
    return document.recognized(tier, logs, in_force.combined(described, answers, lab.aliases(project)))


def _one_shard(
    lab: _Lab, tier: Tier, logs: Mapping[str, ServiceLog], file: SystemFile, described: SystemFile
) -> Recognized:
    """The shard that the file names, or else the largest.  The servers of the others decide.  Raises UsageError."""
    answers = lab.ask(described, [name for name, log in logs.items() if log.format is tier.format])
    if why := next(filter(None, (one.no_deadlines for one in answers.values())), ""):
        raise UsageError(f"the logs show {tier}, but its shards could not be determined: {why}", where=file.compose)
    shards = in_force.shards({name: one for name, one in answers.items() if one.shard})
    fitting = [shard for shard in shards if len(shard) >= tier.members_min and {*file.members} in (set(), {*shard})]
    if not fitting:
        raise UsageError(
            "a run tests one shard and its replicas, but no shard fits; the shards are "
            f"{'; '.join(map(join_names, shards))}",
            where=file.compose,
            remedy="List the servers of one shard as `members`."
            if file.members
            else "Add a replica to one of the shards.",
        )
    own, others = fitting[0], [name for shard in shards if shard is not fitting[0] for name in shard]
    answers = {name: answers[name] for name in own} | {
        name: Answer(client_port=answers[name].client_port, decides=True) for name in others
    }
    shard = Tier(tier.format, [logs[name] for name in file.members or own])
    return document.recognized(shard, logs, in_force.combined(described, answers))


def _own_settings(lab: _Lab, file: SystemFile, project: Project, path: Path) -> AssumedTable:
    """Run the file's own `[in_force]` until it works: no log shows when its servers are up.  Raises UsageError."""
    began_s, order = time.monotonic(), lab.deployment.order
    while (assumed := in_force.combined(file, lab.ask(file, file.members), lab.aliases(project))).no_deadlines:
        _refuse_exited_members(lab, file, project)
        if order.time_left_s(began_s) <= 0:
            problem = "\n".join([assumed.no_deadlines, *order.quote_errors(lab.hosts[name] for name in file.members)])
            remedy = joined(" ", ["Fix the command under [in_force].", more_time(order.waited_s(began_s))])
            raise UsageError(problem, where=str(path), remedy=remedy)
        time.sleep(AGAIN_S)
    return msgspec.structs.replace(assumed, unformed=False)


def _unformed(
    lab: _Lab, logs: Mapping[str, ServiceLog], file: SystemFile, project: Project, at_s: float
) -> Tier | None:
    """Rule 4: the servers that wait to be made a cluster, if nothing in the file can be expected to do that."""
    running = [logs[name] for name in file.members or logs if not lab.is_gone(name)]
    for tier in [] if file.init else recognition.by_format(running):
        members = [project.services[name] for name in tier.members]
        others = [one for one in project.services.values() if one not in members and not lab.is_gone(one.name)]
        patience_s = FORMS_ITSELF_S if any(guess.may_form(one, members) for one in members) else 0.0
        patience_s = JOB_FORMS_S if any(guess.may_form(one, members) for one in others) else patience_s
        described = compose.described_by(file, tier.format.name)
        if described is None or at_s < patience_s or not _all_have_logged(tier, logs, project):
            continue
        answers = lab.ask(described, tier.members)
        waiting = [log for log in tier.voters if answers[log.name].unformed]
        if len(waiting) == sum(answers[name].votes for name in tier.members) >= tier.members_min:
            return Tier(tier.format, waiting)
    return None


def _setup_jobs(lab: _Lab, tier: Tier, project: Project) -> list[str]:
    """The services that should make a cluster of these servers."""
    members, order = [project.services[name] for name in tier.members], lab.deployment.order
    return [
        name
        for name, one in project.services.items()
        if guess.is_setup_job(one, members, has_exited=order.has_exited(lab.hosts[name]))
    ]


def _is_being_formed(lab: _Lab, logs: Mapping[str, ServiceLog], project: Project) -> bool:
    """Whether a set-up job still runs.  It may sleep for a long time, while nothing is logged."""
    tiers = recognition.by_format(logs.values())
    return not all(lab.is_gone(name) for tier in tiers for name in _setup_jobs(lab, tier, project))


def _all_have_logged(tier: Tier, logs: Mapping[str, ServiceLog], project: Project) -> bool:
    """A service with a member's image that has logged nothing may be one more member, which starts late."""
    image = {name: one.container.image for name, one in project.services.items()}
    return all(log.lines for name, log in logs.items() if image[name] in map(image.get, tier.members))


def _to_form(
    lab: _Lab, tier: Tier, logs: Mapping[str, ServiceLog], file: SystemFile, project: Project, path: Path
) -> Recognized:
    """The keys for servers that each run has to make a cluster of.  Raises UsageError if it could not, or must not."""
    if jobs := _setup_jobs(lab, tier, project):
        for name in jobs:
            for line in lab.new_lines(name):
                logs[name].feed(line)
        outcomes = {name: lab.deployment.order.outcome(lab.hosts[name]) for name in jobs}
        error = document.setup_error(tier, path, outcomes, logs)
        if lab.timed_out_after_s:
            remedy = joined("\n  ", [error.texts["remedy"], more_time(lab.timed_out_after_s)])
            error = UsageError(error.texts["message"], where=error.texts["where"], remedy=remedy)
        raise error
    keys, described = _recognized(lab, tier, logs, file, project), compose.described_by(file, tier.format.name)
    if keys.assumed.no_deadlines or not (described and described.init):
        raise document.unformed_error(tier, path, keys.assumed.no_deadlines)
    return keys


@dataclasses.dataclass
class _Lab:
    """The services of a first boot.  `hosts` and `paths`, which are those of their logs, are by service."""

    cluster: Cluster
    deployment: Deployment
    hosts: Mapping[str, str]
    paths: Mapping[str, str]
    work: Work
    """It shows the user how much time is left."""
    offsets: dict[str, int] = dataclasses.field(default_factory=dict)
    timed_out_after_s: float = 0.0
    """How long we waited for an election, if that was in vain."""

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

    def describe_timeout(self) -> document.Timeout | None:
        """What an error should say if no election came in time."""
        if not self.timed_out_after_s:
            return None
        order = self.deployment.order
        details = [*order.quote_errors(self.hosts.values()), *order.hints()]
        return document.Timeout(self.timed_out_after_s, details, more_time(self.timed_out_after_s))

    def ask(
        self, described: SystemFile, members: Collection[str], coordinators: Collection[str] = ()
    ) -> dict[str, Answer]:
        """Run a file's `[in_force]` on the hosts of these members, and of the other services if it wants that."""
        others = [name for name in self.hosts if name not in members and not self.is_gone(name)]
        run = self.deployment.installation.directory

        def on_host(name: str) -> in_force.Run:
            env = {"ONETHRONE_RUN": run, "ONETHRONE_ROLE": "member" if name in members else "service"}
            env |= {"ONETHRONE_SERVICE": name, "ONETHRONE_MEMBERS": " ".join(members)}
            return partial(attach.run_script, self.cluster, self.hosts[name], os.path.dirname(run), env)

        hosts = {name: on_host(name) for name in (*members, *(others if described.in_force.services else ()))}
        proxies = [name for name in others if described.replication and name not in coordinators]
        env = {
            "ONETHRONE_COORDINATORS": " ".join(coordinators),
            "ONETHRONE_SERVICES": " ".join(self._endpoints(proxies)),
        }
        return in_force.ask(described, hosts, env)

    def _endpoints(self, names: Collection[str]) -> list[str]:
        """Each NAME:PORT at which these services listen."""
        servers = [one for one in signals.thread_map(self.server, names) if isinstance(one, RunningServer)]
        return [f"{one.host}:{port}" for one in servers for port in sorted(one.listens)[:PORTS_MAX]]

    def aliases(self, project: Project) -> dict[str, list[str]]:
        """The further names and the addresses of each service."""
        addresses = self.cluster.addresses
        return {name: [*project.services[name].aliases, *addresses[host]] for name, host in self.hosts.items()}

    def server(self, name: str) -> RunningServer | str:
        """The process that serves in a service's container, or why there is none."""
        host = self.hosts[name]
        process = attach.find_server(
            self.cluster.remotes[host], self.cluster.privilege[host], AttachPlan(log=self.paths[name])
        )
        return process if isinstance(process, str) else dataclasses.replace(process, host=name)


@contextlib.contextmanager
def _deployed(plan: Plan, results: Path, work: Work) -> Iterator[_Lab]:
    """All services, started as in a run.  Their logs are saved in `results` only after an error."""
    directory, progress = f"{plan.hosts.directory}/first-boot", Progress(quiet=True)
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
        specs = {host: whole.server(host) for host in cluster.remotes}
        hosts = {spec.startup.name: host for host, spec in specs.items()}
        paths = {name: specs[host].command.output for name, host in hosts.items()}
        lab, timeout = _Lab(cluster, deployment, hosts, paths, work), deployment.order.timeout
        work.limit(max([timeout.step_s, *timeout.health_budgets_s.values()]))
        try:
            deployment.set_names(plan.time.request_s)
            deployment.start_servers(plan.time.request_s)
            deployment.init()
            yield lab
        except (UsageError, HarnessError, KeyboardInterrupt):
            if (saved := _save_logs(lab, plan, folder / "controller.log", results)) is None:
                raise
            with folders.named_in_errors(saved):
                raise


def _save_logs(lab: _Lab, plan: Plan, controller_log: Path, results: Path) -> Path | None:
    """Rule 7.  Returns the new folder, or None if it cannot be written, which must not hide why the boot failed."""
    try:
        folder = folders.create(results, f"{plan.name[:NAME_MAX]}-first-boot")
        by_host = {host: folder.host(host) for host in lab.hosts.values()}
        for problem in lab.deployment.files.collect(by_host, plan.time.collect_s):
            warn(problem)
        lab.deployment.own_errors.collect()  # it writes their tracebacks to the controller's log
        shutil.copyfile(controller_log, folder.log)
        folder.link_by_name()
    except (OSError, UsageError) as error:
        warn(f"cannot save the logs of the first boot: {error}")
        return None
    return folder.path


def _refuse_exited_members(lab: _Lab, file: SystemFile, project: Project) -> None:
    """Rule 6.  Raises SetupFailed.

    Unless the file names them, the members are only a guess.  So a failed service counts only if it is one of several
    copies, and if they are the only copies in the file or at least half of them have failed.
    """
    order = lab.deployment.order
    order.refuse_failed()
    exited = [name for name in file.members if lab.is_gone(name)]
    likely, groups = set(compose.members_of(file, project)), guess.replicas(project.services.values(), ())
    for copies in [] if file.members else groups:
        failed = [name for name in copies if order.has_crashed(lab.hosts[name])]
        if likely.issuperset(copies) and (len(groups) == 1 or 2 * len(failed) >= len(copies)):
            exited += failed
    if exited:
        raise order.exit_error(lab.hosts[exited[0]])


def _read_logs(lab: _Lab, logs: Mapping[str, ServiceLog], project: Project, trial: Trial) -> None:
    for log, lines in zip(logs.values(), signals.thread_map(lab.new_lines, logs), strict=True):
        for line in lines:
            log.feed(line)
            if lab.hosts[log.name] in trial.members and (not log.role or project.services[log.name].built_from):
                trial.feed(lab.hosts[log.name], line)


def _watch(lab: _Lab, logs: Mapping[str, ServiceLog], file: SystemFile, project: Project, trial: Trial) -> Tier | None:
    """Read the logs until a cluster has elected and the other services have had their time, or until it is hopeless.

    Returns the servers that wait to be made a cluster, if that is why none has elected.
    """
    began = asked = up_since = time.monotonic()
    order, recognized = lab.deployment.order, 0
    settled: float | None = None
    unknown: float | None = None
    while True:
        running = [log for log in logs.values() if not lab.is_gone(log.name)]
        _read_logs(lab, logs, project, trial)
        _refuse_exited_members(lab, file, project)
        now, tier = time.monotonic(), document.chosen_tier(file, logs, project.services.values())
        booted = [name for name, log in logs.items() if log.lines and order.has_booted(lab.hosts[name])]
        missing = document.awaited(file, tier, logs, project.services.values(), booted) if tier else []
        is_awaited = any(log.name in missing for log in running)
        if (count := sum(log.format is not None for log in logs.values())) > recognized:
            up_since, recognized = now, count  # nothing could form a cluster of servers that were not up yet
        lab.work.limit(left_s := order.time_left_s(began))
        if left_s <= 0:
            lab.timed_out_after_s = order.waited_s(began)
        is_over = not running or lab.timed_out_after_s > 0
        is_time_to_ask = now - asked > ASK_PERIOD_S and not _is_being_formed(lab, logs, project)
        if (is_over or is_time_to_ask) and not (tier and tier.is_settled):
            if waiting := _unformed(lab, logs, file, project, JOB_FORMS_S if is_over else now - up_since):
                return waiting
            asked = time.monotonic()
        is_unknown = trial.has_epochs or not any(logs[one.name].format for one in trial.members.values())
        unknown = (unknown or now) if is_unknown and _is_unknown_election(trial, logs) else None
        if is_over or (unknown and now - unknown > UNKNOWN_S and all(map(trial.has_logged, trial.members))):
            return None
        if tier and tier.is_settled and not is_awaited:
            settled = settled or now
            if now - settled > LATE_S or all(log.role for log in running):
                return None
        time.sleep(PERIOD_S)
