"""Installs a system's programs on the hosts of a run, and checks them there, before anything starts.

    with installed(cluster.remotes, cluster.privilege, system, "/var/lib/onethrone", progress) as programs:
        programs["n1"].environment                # PATH and PYTHONPATH for everything that the system runs on n1
        provenance(programs)                      # what the history records: versions and hashes

1.  Each host gets the build for its own architecture and Python. It is sent only if the host does not have it yet.
2.  Programs are checked as the user that runs them. One error lists the problems of all hosts.
3.  The history records the origin and the hash of every fetched program, never the program itself.
4.  The plan records the digest of every image from a registry, and the release of every package from PyPI, so a rerun
    gets the same ones even if there are newer ones by then.
5.  Of several new hosts that are alike and need the same programs, only the first is asked and checked.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import shutil
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Annotated, TypeVar

import msgspec

from onethrone.harness import DeadlinePassed, UsageError
from onethrone.harness.hosts.program_store import ProgramStore
from onethrone.harness.hosts.ssh.remote import CONNECTING_AT_ONCE, Remote
from onethrone.harness.results import run_op
from onethrone.harness.systems.interface import Program, ServerSpec, System
from onethrone.harness.systems.oldest_releases import OldestRelease, version_in
from onethrone.harness.systems.packages import program_cache
from onethrone.harness.systems.packages.program_cache import ProgramTree, UnavailableProgram
from onethrone.harness.systems.programs import SOURCES, fetched, requirements_of
from onethrone.harness.util.filesystem.user_dirs import PROGRAM_LINKS
from onethrone.harness.util.process import signals
from onethrone.harness.util.terminal.progress import Progress
from onethrone.nemesis.formatting import join_names
from onethrone.plugins.images import tools
from onethrone.plugins.images.container_on_host import NOT_STARTED
from onethrone.plugins.pypi import pypi

HIDDEN = "The hosts cannot see your local files: lab hosts hide /tmp, /var/tmp, /home and /root."
"""The usual reason why a host lacks a program that the user has."""
_PROBLEMS = {
    "missing": "{name} is not installed",
    "denied": "the user {user} is not allowed to run {detail}",
    "platform": "{name} was built for {detail}",
    "import": "{name} cannot be imported: {detail}",
    "no-user": "the user {user}, who should run the commands, does not exist",
}
VERSION_S = 10.0
"""Maximum seconds for a program to print its version."""
UNRUNNABLE_CODES = (126, 127)
"""The exit codes of a shell, or of the loader, that cannot run or cannot find a program."""

Answer = TypeVar("Answer")


class UnrunnableCommand(UsageError):
    """Servers have exited with one of UNRUNNABLE_CODES.  `last_lines` has each one's own message, by host."""

    def __init__(self, last_lines: Mapping[str, str]) -> None:
        hosts_of: dict[str, list[str]] = {}
        for host, line in last_lines.items():
            hosts_of.setdefault(line[:300], []).append(host)
        problem = "a program or library that the server needs is missing or not executable"
        remedy = f"{HIDDEN}\n  Install it system-wide on the hosts, or list it under [programs] in a system file."
        if any(NOT_STARTED in line for line in hosts_of):
            problem, remedy = "the container cannot run its command", "Check the entrypoint, the command and the user."
        super().__init__(
            "\n".join(
                f"{', '.join(hosts)}: {problem}" + (f": {line}" if line else "") for line, hosts in hosts_of.items()
            ),
            remedy=remedy,
        )


class ProgramRecord(msgspec.Struct, frozen=True, omit_defaults=True):
    """An entry of `programs` in the `run` op.  `source` is one of SOURCES, and `origin` its value.

    The `sha256` of an image is its id.  Its `version` is its digest in the registry, if it came from one.
    """

    name: str
    source: str
    origin: str
    version: str
    sha256: Annotated[str, msgspec.Meta(pattern=r"^[0-9a-f]{64}\Z")]
    hosts: tuple[str, ...] = ()
    original_sha256: str = ""
    """In a rerun, the hash that the same version had in the original run, if it was different."""
    installed: tuple[str, ...] = ()
    """For a program from PyPI, every package in its folder as NAME==VERSION. `sha256` covers them all."""

    @property
    def is_local(self) -> bool:
        """Whether the program exists only on this machine: an upload, or an image that is not from a registry."""
        return self.source == "upload" or (self.source == "image" and not self.version)


@dataclass
class HostPrograms:
    """The programs that one host needs, and the fetched files (`trees`) that provide them."""

    store: ProgramStore
    programs: Sequence[Program]
    trees: dict[Program, ProgramTree] = field(default_factory=dict)
    environment: dict[str, str] = field(default_factory=dict)
    """The environment variables with which commands find the programs."""
    resolution: pypi.Resolution | None = None
    """The releases that were installed for the programs from PyPI, if there are any."""
    twin: str | None = None
    """An identical host that answers in place of this one. This host has no links until `link_into` is called."""

    @property
    def tree_names(self) -> list[str]:
        """The names of the fetched programs' folders in the host's program store."""
        return [tree.name for tree in self.trees.values()]

    def link_into(self, run_folder: str) -> None:
        """Creates the `programs/NAME` links in the run's folder. Repeat this after a reboot. Raises HostError."""
        if self.trees:
            self.store.link(self.tree_names, self.links(run_folder))

    def links(self, run_folder: str) -> dict[str, str]:
        """Maps the path of each `programs/NAME` link in the run's folder to its target."""
        return {f"{run_folder}/programs/{program.name}": _root(program, tree) for program, tree in self.trees.items()}


def require_files(system: System, hosts: Iterable[str]) -> None:
    """Fetches or builds the servers' files, so that a missing one is reported early. Raises UsageError."""
    for host in hosts:
        system.server(host).read_files()


@contextlib.contextmanager
def installed(
    remotes: Mapping[str, Remote],
    privilege: Mapping[str, str],
    system: System,
    directory: str,
    progress: Progress,
    pins: Sequence[str] = (),
    *,
    resolutions: Sequence[pypi.Resolution] = (),
    alike: bool = False,
    in_pods: bool = False,
) -> Iterator[dict[str, HostPrograms]]:
    """Fetches, uploads and checks the system's programs, and yields them by host for the duration of the block.

    `directory` holds the run folders on each host, and `pins` are the image digests in the plan's `images`.
    `resolutions` are the plan's `packages`. `alike` says that the hosts were just created from the same files, and
    `in_pods` that no upload outlives the run. Raises UnavailableProgram and HostError.
    """
    require_files(system, remotes)
    hosts = {
        host: HostPrograms(ProgramStore(remote, privilege[host], directory), _needed(system.server(host)))
        for host, remote in remotes.items()
    }
    if alike:
        _assign_twins(hosts, system)
    with contextlib.ExitStack() as stack:
        fetching = {host: own for host, own in hosts.items() if any(program.is_fetched for program in own.programs)}
        _fetch(fetching, pins, resolutions, stack)
        _upload(fetching, progress, in_pods=in_pods)
        _check(hosts)
        _check_versions(remotes, hosts, system)
        _check_containers({name: host for name, host in hosts.items() if system.server(name).container})
        yield hosts


@contextlib.contextmanager
def environment_with(
    remote: Remote, privilege: str, programs: Sequence[Program], directory: str
) -> Iterator[dict[str, str]]:
    """Like `installed`, but for a few programs on one host. Yields the environment variables that find them."""
    hosts = {remote.name: HostPrograms(ProgramStore(remote, privilege, directory), programs)}
    with contextlib.ExitStack() as stack:
        if any(program.is_fetched for program in programs):
            _fetch(hosts, (), (), stack)
            _upload(hosts, Progress(quiet=True))
        _check(hosts)
        yield hosts[remote.name].environment


def _needed(server: ServerSpec) -> Sequence[Program]:
    """Returns the programs that a server needs on its host, including the runtime `crun` for a container."""
    programs = list(server.needed_programs)
    if server.container:
        programs.append(tools.for_hosts("crun"))
    return programs


def _assign_twins(hosts: Mapping[str, HostPrograms], system: System) -> None:
    """Sets each host's `twin` to the first earlier host with the same programs and version checks, if there is one.

    The host then reuses its twin's answers instead of being queried itself.
    """
    first_with: dict[object, str] = {}
    for name, host in hosts.items():
        server = system.server(name)
        needs = (tuple(host.programs), tuple(server.version_checks), bool(server.container))
        if (first := first_with.setdefault(needs, name)) != name:
            host.twin = first


def _ask_each(hosts: Mapping[str, HostPrograms], ask: Callable[[HostPrograms], Answer]) -> dict[str, Answer]:
    """Calls `ask` for the hosts concurrently, and returns the answers by host name.

    A host that has a `twin`, another host with the same programs, is not asked and gets the twin's answer.
    """
    asked = {name: host for name, host in hosts.items() if host.twin is None}
    answers = dict(zip(asked, signals.thread_map(ask, asked.values(), CONNECTING_AT_ONCE), strict=True))
    return {name: answers[host.twin or name] for name, host in hosts.items()}


def _fetch(
    hosts: Mapping[str, HostPrograms],
    pins: Sequence[str],
    resolutions: Sequence[pypi.Resolution],
    stack: contextlib.ExitStack,
) -> None:
    """Fetches each host's programs for its platform into the local cache, and stores them in its `trees`."""
    platforms = _ask_each(hosts, lambda host: host.store.platform())
    trees: dict[tuple[object, program_cache.Platform], ProgramTree] = {}
    for host, platform in zip(hosts.values(), platforms.values(), strict=True):
        requirements = tuple(requirements_of(host.programs))
        for program in (program for program in host.programs if program.is_fetched):
            # One image for all its names, even if its tag moves now, and one tree for all packages from PyPI.
            key = (requirements if program.pypi else program.image or program, platform)
            if key not in trees:
                fetching = fetched(program, platform, pins, beside=host.programs, resolutions=resolutions)
                trees[key] = stack.enter_context(fetching)
            host.trees[program] = trees[key]
            if program.pypi:
                host.resolution = pypi.Resolution.of(requirements, platform, trees[key].packages)


def _upload(hosts: Mapping[str, HostPrograms], progress: Progress, *, in_pods: bool = False) -> None:
    """Uploads the fetched programs that each host does not have yet, showing progress, and links them there."""

    def missing(host: HostPrograms) -> list[ProgramTree]:
        trees = {tree.name: tree for tree in host.trees.values()}
        absent = host.store.missing(list(trees))
        return [tree for name, tree in trees.items() if name in absent]

    needed = _ask_each(hosts, missing)
    # Asking also prepares a host's store for the upload, so no twin can do that for it.
    unprepared = [host for name, host in hosts.items() if host.twin and needed[name]]
    signals.thread_map(missing, unprepared, CONNECTING_AT_ONCE)
    archives = {tree: program_cache.archive(tree) for trees in needed.values() for tree in trees}
    with progress.working("uploading programs") as work:
        work.total = sum(archives[tree].stat().st_size for trees in needed.values() for tree in trees)
        if receivers := [name for name, trees in needed.items() if trees]:
            notice = f"uploading {work.total / 1e6:.0f} MB of programs to {join_names(receivers)}"
            if not in_pods:
                path = hosts[receivers[0]].store.path
                notice += f"; they stay in {path} for later runs, until `onethrone heal` removes them"
            progress.announce(notice)

        # One part of each upload at a time, so that Ctrl-C does not wait for whole uploads.
        with contextlib.ExitStack() as stack:
            uploads = [
                stack.enter_context(contextlib.closing(hosts[name].store.upload(tree.name, archives[tree])))
                for name, trees in needed.items()
                for tree in trees
            ]
            while uploads:
                sent = signals.thread_map(lambda upload: next(upload, 0), uploads, CONNECTING_AT_ONCE)
                uploads = [upload for upload, size in zip(uploads, sent, strict=True) if size]
                work.count(sum(sent))
    _ask_each(hosts, lambda host: host.store.link(host.tree_names, {}))


def _root(program: Program, tree: ProgramTree) -> str:
    """Returns the path on a host of a program's uploaded file or folder, or else of its package's files."""
    return f"{PROGRAM_LINKS}/{tree.name}" + (f"/{program.name}" if program.upload else "")


def _search_paths(trees: Mapping[Program, ProgramTree]) -> dict[str, list[str]]:
    """Returns the folders to prepend to PATH and PYTHONPATH on a host, so that these programs are found."""

    def copies_elsewhere(program: Program) -> int:
        others = {tree.path for tree in trees.values()} - {trees[program].path}
        names = (f"bin/{program.name}", program.name, f"{program.name}.py")
        return len([other for other in others if any((other / name).exists() for name in names)])

    commands, modules = [], []
    # A package may bring its own copy of another program as a dependency, which must not hide the requested release.
    for program in sorted(trees, key=copies_elsewhere, reverse=True):
        tree = trees[program]
        top, root = f"{PROGRAM_LINKS}/{tree.name}", _root(program, tree)
        if program.image or program.is_data:
            continue
        if not program.upload:
            commands += [f"{top}/bin"]
            modules += [top] if program.pypi else []
        elif (tree.path / program.name).is_dir():
            commands += [f"{root}/bin", root]
            modules += [top] if (tree.path / program.name / "__init__.py").exists() else [root]
        else:
            commands += [top]
            modules += [top] if any(tree.path.glob("*.py")) else []
    return {"PATH": list(dict.fromkeys(commands)), "PYTHONPATH": list(dict.fromkeys(modules))}


def _check(hosts: Mapping[str, HostPrograms]) -> None:
    """Checks that each host can run its programs, and sets its `environment`. Raises UnavailableProgram."""

    def problems_on(host: HostPrograms) -> list[tuple[str, str]]:
        problems = []
        for user, group in itertools.groupby(host.programs, lambda program: program.user):
            programs = {program.name: program for program in group if not (program.image or program.is_data)}
            lenient = {name: bool(program.pypi or program.debian) for name, program in programs.items()}
            checked = host.store.check(user, _search_paths(host.trees), lenient)
            host.environment = checked.environment
            for name, (code, detail) in checked.problems.items():
                if name in programs and code in _PROBLEMS and not (code == "missing" and _is_label(programs[name])):
                    problems.append(_problem_and_remedy(programs[name], code, detail[:300]))
        return problems

    by_problem: dict[tuple[str, str], list[str]] = {}
    for name, problems in _ask_each(hosts, problems_on).items():
        if twin := hosts[name].twin:
            hosts[name].environment = hosts[twin].environment
        for problem in problems:
            by_problem.setdefault(problem, []).append(name)
    if by_problem:
        lines = [f"{', '.join(dict.fromkeys(names))}: {problem}" for (problem, _), names in by_problem.items()]
        remedies = dict.fromkeys(remedy for _, remedy in by_problem if remedy)
        raise UnavailableProgram("\n".join(lines), remedy="\n  ".join(remedies))


def _check_versions(remotes: Mapping[str, Remote], hosts: Mapping[str, HostPrograms], system: System) -> None:
    """Raises UsageError if an installed or uploaded program reports a version older than the system supports."""
    asked = [name for name, host in hosts.items() if host.twin is None]
    checks = [(host, oldest) for host in asked for oldest in system.server(host).version_checks]

    def output_of(check: tuple[str, OldestRelease]) -> str:
        host, oldest = check
        variables = [f"{name}={value}" for name, value in hosts[host].environment.items()]
        command = ["env", *variables, "sh", "-c", oldest.command]
        try:
            return remotes[host].run(command, deadline_s=VERSION_S, check=False, idempotent=True).text
        except DeadlinePassed:  # a wrapper that ignores its arguments may still start a good server
            return ""

    for (host, oldest), output in zip(checks, signals.thread_map(output_of, checks, CONNECTING_AT_ONCE), strict=True):
        oldest.require(version_in(output), where=host)


def _check_containers(hosts: Mapping[str, HostPrograms]) -> None:
    """Raises UsageError if any of these hosts cannot start containers."""
    reasons = _ask_each(hosts, lambda host: host.store.why_no_containers())
    if unable := {name: why for name, why in reasons.items() if why}:
        raise UsageError(
            f"{', '.join(unable)}: cannot start containers: {next(iter(unable.values()))}",
            remedy="Use a lab, or hosts with Linux 5.11 or later on which root has SYS_ADMIN.\n  "
            "The hosts' files must not be on an overlay themselves: inside Docker, make /var/tmp a volume.",
        )


def _is_label(program: Program) -> bool:
    """Returns True if the program's name only labels an upload or a package, so it need not be a command or module."""
    return bool(program.upload) or program.name.lower() in (
        program.conda.lower(),
        program.pypi.partition("[")[0].lower(),
    )


def _problem_and_remedy(program: Program, code: str, detail: str) -> tuple[str, str]:
    """Returns the message and the advice for a program that failed its check. `code` is a key of `_PROBLEMS`."""
    name, package = program.name, program.conda or program.pypi
    problem = _PROBLEMS[code].format(name=name, user=program.user, detail=detail)
    if code == "platform":
        return problem, f"Build {name} for the hosts."
    if code == "import":
        return problem, "Add the missing dependency to [programs]."
    if code not in ("missing", "denied"):
        return problem, "Create the user, or change `user`."
    if package:
        return (
            f"the package {package} does not provide {name}",
            "Use the name of a command or Python module that the package installs.",
        )
    if program.debian and code == "missing":
        return problem, f"Install it on the hosts, as root: apt-get install {program.debian}"
    command = os.path.basename(name)
    upload = f'{command} = {{ upload = "{shutil.which(name) or f"path/to/{command}"}" }}'
    return (
        problem,
        f"{HIDDEN}\n  Install {command} system-wide on the hosts, or list it in a system file: [programs] "
        f'{upload}\n  If it is on conda-forge, use {{ conda = "PACKAGE" }} to download it.',
    )


# ---- what the history records ----------------------------------------------------------------------------------------


def provenance(hosts: Mapping[str, HostPrograms]) -> list[ProgramRecord]:
    """Returns a record for the history of every fetched program: its origin, version, hash and hosts."""
    hosts_of: dict[ProgramRecord, list[str]] = {}
    for name, host in hosts.items():
        for program, tree in host.trees.items():
            source = next(source for source in SOURCES if getattr(program, source))
            origin = getattr(program, source)
            version = pypi.version_in(tree, origin) if program.pypi else tree.version or program.version
            record = ProgramRecord(program.name, source, origin, version, tree.sha256, installed=tree.packages)
            hosts_of.setdefault(record, []).append(name)
    return [msgspec.structs.replace(record, hosts=tuple(names)) for record, names in hosts_of.items()]


def pins(hosts: Mapping[str, HostPrograms]) -> tuple[str, ...]:
    """Returns `TAG@DIGEST` for each image tag that a registry resolved, for the plan's `images`."""
    images = {(program.image, tree.version) for host in hosts.values() for program, tree in host.trees.items()}
    return tuple(sorted(f"{image}@{digest}" for image, digest in images if image and digest and "@" not in image))


def resolutions_of(hosts: Iterable[HostPrograms]) -> tuple[pypi.Resolution, ...]:
    """Returns the releases from PyPI that were installed on these hosts, for the plan's `packages`."""
    return tuple(dict.fromkeys(host.resolution for host in hosts if host.resolution))


def recorded(run: Path) -> list[ProgramRecord]:
    """Returns the programs that a run's history lists, or [] if the folder has no readable history."""
    try:
        return msgspec.convert(run_op.fields_of(run).get("programs"), list[ProgramRecord])
    except msgspec.ValidationError:
        return []


def with_original_hashes(records: Sequence[ProgramRecord], original_run: Path) -> list[ProgramRecord]:
    """Returns the records with `original_sha256` set wherever the same version had another hash in `original_run`."""
    originals = recorded(original_run)

    def release(record: ProgramRecord, among: Sequence[ProgramRecord]) -> object:
        if record.source == "pypi":  # its hash also changes with the versions of the programs that share its tree
            return record.name, {(other.name, other.version) for other in among if other.sha256 == record.sha256}
        return record.name, "" if record.source == "image" else record.version

    def original_sha256(record: ProgramRecord) -> str:
        hashes = [old.sha256 for old in originals if release(old, originals) == release(record, records)]
        return hashes[0] if hashes and record.sha256 not in hashes else ""

    return [msgspec.structs.replace(record, original_sha256=original_sha256(record)) for record in records]


def describe(program: Program) -> str:
    """Returns a phrase for a dry run about how a host gets the program, such as "must already have java"."""
    if program.upload:
        return f"receives {program.name}, uploaded from {program.upload}"
    if program.image:
        return f"receives the image {program.image}"
    if program.is_fetched:
        package = f"{program.conda or program.pypi} {program.version}".strip()
        return f"receives {program.name} from the {'conda-forge' if program.conda else 'PyPI'} package {package}"
    return f"must already have {program.name}" + (f" (Debian package {program.debian})" if program.debian else "")
