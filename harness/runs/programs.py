"""Installs a system's programs on the hosts of a run, and checks them there, before anything starts.

    with installed(cluster.remotes, cluster.privilege, system, "/var/lib/onethrone", progress) as programs:
        programs["n1"].environment                # PATH and PYTHONPATH for everything that the system runs on n1
        provenance(programs)                      # what the history records: versions and hashes

1.  Each host gets the build for its own architecture and Python. It is sent only if the host does not have it yet.
2.  Programs are checked as the user that runs them. One error lists the problems of all hosts.
3.  The history records the origin and the hash of every fetched program, never the program itself.
4.  The plan records what each source resolved (`pins_of`), so a rerun gets the same files even if there are newer ones.
5.  Of several new hosts that are alike and need the same programs, only the first is asked and checked.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import shutil
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Annotated

import msgspec

from onethrone.extension import NO_PARTS, Parts
from onethrone.harness import DeadlinePassed, UsageError
from onethrone.harness.hosts.program_store import ProgramStore
from onethrone.harness.hosts.ssh.remote import CONNECTING_AT_ONCE, Remote
from onethrone.harness.results import run_op
from onethrone.harness.systems.interface import Program, ServerSpec, System
from onethrone.harness.systems.oldest_releases import OldestRelease, version_in
from onethrone.harness.systems.packages import program_cache
from onethrone.harness.systems.packages.program_cache import ProgramTree, UnavailableProgram
from onethrone.harness.systems.packages.source import FetchedProgram
from onethrone.harness.systems.programs import find_source, request_for, source_of
from onethrone.harness.systems.sandbox import classes_of
from onethrone.harness.util.filesystem.user_dirs import PROGRAM_LINKS
from onethrone.harness.util.process import signals
from onethrone.harness.util.terminal.progress import Progress
from onethrone.nemesis.formatting import join_names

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


class UnrunnableCommand(UsageError):
    """Servers have exited with one of UNRUNNABLE_CODES.  `last_lines` has each one's own message, by host."""

    def __init__(self, last_lines: Mapping[str, str], specs: Iterable[ServerSpec] = ()) -> None:
        hosts_of: dict[str, list[str]] = {}
        for host, line in last_lines.items():
            hosts_of.setdefault(line[:300], []).append(host)
        problem = "a program or library that the server needs is missing or not executable"
        remedy = f"{HIDDEN}\n  Install it system-wide on the hosts, or list it under [programs] in a system file."
        for spec in specs:
            if spec.sandbox and any(spec.sandbox.start_error in line for line in hosts_of):
                problem = f"the {spec.sandbox.noun} cannot run its command"
                remedy = "Check the entrypoint, the command and the user."
        super().__init__(
            "\n".join(
                f"{', '.join(hosts)}: {problem}" + (f": {line}" if line else "") for line, hosts in hosts_of.items()
            ),
            remedy=remedy,
        )


class ProgramRecord(msgspec.Struct, frozen=True, omit_defaults=True):
    """An entry of `programs` in the `run` op.  `source` and `origin` are those of the `Program`.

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
    """For a tree with several packages, each of them as NAME==VERSION. `sha256` covers them all."""

    @property
    def label(self) -> str:
        """The program's name in a message. An image is known by its origin, such as `redis:7`."""
        source = find_source(self.source)
        return self.origin if source and source.has_digests else self.name

    @property
    def is_local(self) -> bool:
        """Whether the program exists only on this machine: an upload, or an image that is not from a registry."""
        source = find_source(self.source)
        return self.source == "upload" or (source is not None and source.has_digests and not self.version)


@dataclass
class HostPrograms:
    """The programs that one host needs, and the fetched files (`trees`) that provide them."""

    store: ProgramStore
    programs: Sequence[Program]
    trees: dict[Program, ProgramTree] = field(default_factory=dict)
    environment: dict[str, str] = field(default_factory=dict)
    """The environment variables with which commands find the programs."""
    fetched: list[FetchedProgram] = field(default_factory=list)
    """The request for each of the `trees`, from which the sources derive their pins."""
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
    pins: Parts = NO_PARTS,
    *,
    alike: bool = False,
    temporary_hosts: bool = False,
) -> Iterator[dict[str, HostPrograms]]:
    """Fetches, uploads and checks the system's programs, and yields them by host for the duration of the block.

    `directory` holds the run folders on each host, and `pins` are the plan's parts. `alike` says that the hosts were
    just created from the same files, and `temporary_hosts` that no upload outlives the run. Raises UnavailableProgram
    and HostError.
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
        fetch(fetching, pins, stack)
        _upload(fetching, progress, temporary_hosts=temporary_hosts)
        _check(hosts)
        _check_versions(remotes, hosts, system)
        _check_sandboxes(hosts, system)
        yield hosts


@contextlib.contextmanager
def environment_with(
    remote: Remote, privilege: str, programs: Sequence[Program], directory: str
) -> Iterator[dict[str, str]]:
    """Like `installed`, but for a few programs on one host. Yields the environment variables that find them."""
    hosts = {remote.name: HostPrograms(ProgramStore(remote, privilege, directory), programs)}
    with contextlib.ExitStack() as stack:
        if any(program.is_fetched for program in programs):
            fetch(hosts, NO_PARTS, stack)
            _upload(hosts, Progress(quiet=True))
        _check(hosts)
        yield hosts[remote.name].environment


def _needed(server: ServerSpec) -> Sequence[Program]:
    """Returns the programs that a server needs on its host, including the runtime of its sandbox."""
    programs = list(server.needed_programs)
    if server.sandbox:
        programs.append(server.sandbox.runtime())
    return programs


def _assign_twins(hosts: Mapping[str, HostPrograms], system: System) -> None:
    """Sets each host's `twin` to the first earlier host with the same programs and version checks, if there is one.

    The host then reuses its twin's answers instead of being queried itself.
    """
    first_with: dict[object, str] = {}
    for name, host in hosts.items():
        server = system.server(name)
        needs = (tuple(host.programs), tuple(server.version_checks), type(server.sandbox))
        if (first := first_with.setdefault(needs, name)) != name:
            host.twin = first


def _ask_each[Answer](hosts: Mapping[str, HostPrograms], ask: Callable[[HostPrograms], Answer]) -> dict[str, Answer]:
    """Calls `ask` for the hosts concurrently, and returns the answers by host name.

    A host that has a `twin`, another host with the same programs, is not asked and gets the twin's answer.
    """
    asked = {name: host for name, host in hosts.items() if host.twin is None}
    answers = dict(zip(asked, signals.thread_map(ask, asked.values(), CONNECTING_AT_ONCE), strict=True))
    return {name: answers[host.twin or name] for name, host in hosts.items()}


def fetch(hosts: Mapping[str, HostPrograms], pins: Parts, stack: contextlib.ExitStack) -> None:
    """Fetches each host's programs for its platform into the local cache, and stores them in its `trees`."""
    platforms = _ask_each(hosts, lambda host: host.store.platform())
    trees: dict[tuple[object, program_cache.HostPlatform], ProgramTree] = {}
    for host, platform in zip(hosts.values(), platforms.values(), strict=True):
        for program in (program for program in host.programs if program.is_fetched):
            source, request = source_of(program), request_for(program, platform, pins, host.programs)
            # An origin is resolved once for all its names, even if its digest changes right now.
            key = (program.origins if source.has_digests else frozenset(request.together), platform)
            if key not in trees:
                trees[key] = stack.enter_context(source.fetched(request))
            host.trees[program] = trees[key]
            host.fetched.append(FetchedProgram(request, trees[key]))


def _upload(hosts: Mapping[str, HostPrograms], progress: Progress, *, temporary_hosts: bool = False) -> None:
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
            if not temporary_hosts:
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


def search_paths(trees: Mapping[Program, ProgramTree]) -> dict[str, list[str]]:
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
        if not _runs_on_host(program):
            continue
        if not program.upload:
            commands += [f"{top}/bin"]
            modules += [top] if _may_be_module(program) else []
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
            programs = {program.name: program for program in group if _runs_on_host(program)}
            lenient = {name: _may_be_module(program) for name, program in programs.items()}
            checked = host.store.check(user, search_paths(host.trees), lenient)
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


def _check_sandboxes(hosts: Mapping[str, HostPrograms], system: System) -> None:
    """Raises UsageError if a host cannot start its server's sandbox."""
    sandboxes = {name: sandbox for name in hosts if (sandbox := system.server(name).sandbox)}

    def run_on_each(users: Mapping[str, HostPrograms], script: str) -> dict[str, str]:
        return _ask_each(users, lambda host: host.store.run(script))

    for sandbox_class in classes_of(sandboxes):
        users = {name: hosts[name] for name, sandbox in sandboxes.items() if type(sandbox) is sandbox_class}
        sandbox_class.check_hosts(partial(run_on_each, users))


def _is_label(program: Program) -> bool:
    """Returns True if the program's name only labels an upload or a package, so it need not be a command or module."""
    return bool(program.upload) or program.name.lower() == _package(program).partition("[")[0].lower()


def _package(program: Program) -> str:
    return program.origin if program.is_fetched and not program.upload else ""


def _runs_on_host(program: Program) -> bool:
    return not program.is_data and (not program.is_fetched or source_of(program).has_commands)


def _may_be_module(program: Program) -> bool:
    return source_of(program).has_modules if program.is_fetched else bool(program.debian)


def _problem_and_remedy(program: Program, code: str, detail: str) -> tuple[str, str]:
    """Returns the message and the advice for a program that failed its check. `code` is a key of `_PROBLEMS`."""
    name, package = program.name, _package(program)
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
        f'{upload}\n  To download it instead, see "Programs and releases" in docs/system-files.md.',
    )


# ---- what the history records ----------------------------------------------------------------------------------------


def provenance(hosts: Mapping[str, HostPrograms]) -> list[ProgramRecord]:
    """Returns a record for the history of every fetched program: its origin, version, hash and hosts."""
    hosts_of: dict[ProgramRecord, list[str]] = {}
    for name, host in hosts.items():
        for program, tree in host.trees.items():
            version = source_of(program).version_in(tree, program)
            record = ProgramRecord(
                program.name, program.source, program.origin, version, tree.sha256, installed=tree.packages
            )
            hosts_of.setdefault(record, []).append(name)
    return [msgspec.structs.replace(record, hosts=tuple(names)) for record, names in hosts_of.items()]


def pins_of(hosts: Iterable[HostPrograms], upgraded: Iterable[HostPrograms] = ()) -> Parts:
    """Returns the parts to add to the plan so that a rerun gets the same programs, also in its `upgrade` faults."""
    first = [one for host in hosts for one in host.fetched]
    later = [one for host in upgraded for one in host.fetched]
    sources = {request.program.source: source_of(request.program) for request, _ in (*first, *later)}
    pins = NO_PARTS
    for name, source in sources.items():
        own_first = [one for one in first if one.request.program.source == name]
        own_later = [one for one in later if one.request.program.source == name]
        pins = pins.including(*source.pins(own_first, own_later))
    return pins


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
        source = find_source(record.source)
        if source and source.shares_tree:  # its hash also changes with the versions of the other programs in it
            return record.name, {(other.name, other.version) for other in among if other.sha256 == record.sha256}
        return record.name, "" if source and source.has_digests else record.version

    def original_sha256(record: ProgramRecord) -> str:
        matches = [old for old in originals if release(old, originals) == release(record, records)]
        # The images of several services all have one name, so only their origins tell them apart.
        same_origin = [old for old in matches if old.origin == record.origin]
        hashes = [old.sha256 for old in same_origin or matches]
        return hashes[0] if hashes and record.sha256 not in hashes else ""

    return [msgspec.structs.replace(record, original_sha256=original_sha256(record)) for record in records]


def describe(program: Program) -> str:
    """Returns a phrase for a dry run about how a host gets the program, such as "must already have java"."""
    if program.is_fetched:
        return f"receives {source_of(program).describe(program)}"
    return f"must already have {program.name}" + (f" (Debian package {program.debian})" if program.debian else "")
