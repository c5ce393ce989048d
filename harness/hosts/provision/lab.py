"""A lab: hosts made of Linux namespaces on this machine, each with its own network, processes, files and real sshd.

    with Lab.up(3) as lab:
        subprocess.run(["ssh", "-F", lab.ssh_config, "n1", "hostname"])

`LabProvisioner` is the lab behind the seam (a `Provisioner`), under the scheme "lab".  This module starts a lab's
supervisor, writes the hosts' files, finds labs among the processes and ends them.  What a host is made of, and why
nothing is left behind, is explained in `supervisor`.
"""

from __future__ import annotations

import contextlib
import json
import os
import secrets
import select
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import IO, Any

import onethrone
from onethrone.harness import HarnessError, Message, Option, UsageError
from onethrone.harness.common.progress import working
from onethrone.harness.common.user_namespace import as_root
from onethrone.harness.hosts.provision import lab_files, power, restrictions, supervisor
from onethrone.harness.hosts.provision.interface import (
    HOSTS_MAX,
    Hosts,
    HostSpec,
    MissingTool,
    PowerCommand,
    RunningHosts,
    parse_count,
)
from onethrone.harness.hosts.provision.linux import PATH

NETWORK = "10.42.0"
UP_DEADLINE_S = 40.0
DOWN_DEADLINE_S = 30.0
DEFAULT_PARENT, PREFIX = Path("/var/tmp"), "onethrone-lab-"
"""Where labs are by default.  Not in /tmp, which may be in memory: a lab's files belong on a real disk."""

_SUPERVISOR = (sys.executable, "-P", "-s", "-S", "-m", supervisor.__name__)
"""The supervisor's program.  It finds the code that is running here, and takes nothing from the current folder."""
_ENVIRONMENT = {"PATH": PATH, "LC_ALL": "C.UTF-8", "PYTHONPATH": str(Path(onethrone.__file__).parents[1])}
TOOLS = (
    MissingTool("ip", "the hosts' network", "iproute2"),
    MissingTool("nsenter", "entering a host's namespaces", "util-linux"),
    MissingTool("unshare", "creating user namespaces", "util-linux"),
    MissingTool("ssh-keygen", "the hosts' SSH keys", "openssh-client"),
)
_TOOLS_WITHOUT_ROOT = (MissingTool("newuidmap", "creating namespaces without root", "uidmap"),)


@dataclass
class Lab:
    """A lab that is up.  `hosts` maps names to addresses, `pids` names to the host's process 1 on this machine.

    `pids` is empty for a lab whose directory was deleted.
    """

    directory: Path
    hosts: dict[str, str]
    pids: dict[str, int]
    supervisor_pid: int
    creator: int
    """The process that this lab ends with; 0 for one that is persistent."""
    scheme: str = "lab"
    """Of which kind its hosts are: a key of `supervisor.FACTORIES`."""
    _process: subprocess.Popen[bytes] | None = field(default=None, repr=False)

    @property
    def ssh_config(self) -> Path:
        """A complete OpenSSH config: `ssh -F <this> n1` works for a person as well."""
        return self.directory / "ssh_config"

    @classmethod
    def up(
        cls,
        hosts: int,
        directory: Path | str | None = None,
        *,
        ephemeral: bool = True,
        scheme: str = "lab",
        image: str = "",
        programs: Path | None = None,
    ) -> Lab:
        """Make `hosts` hosts, n1 to nN, keeping their files below `directory` (by default a new one in /var/tmp).

        `image` is the folder that containers and virtual machines are made of.  `programs` is the cache of programs,
        which all hosts but virtual machines then see.  An ephemeral lab ends with this process.  UsageError: the
        directory is taken, or this machine cannot make namespaces; the error says what is missing.  HarnessError: it
        should have worked, and did not.
        """
        if not 1 <= hosts <= HOSTS_MAX:
            raise UsageError(f"a lab cannot have {hosts} hosts", remedy=f"Choose a number from 1 to {HOSTS_MAX}.")
        path = _choose_directory(directory)
        restrictions.require_user_namespace()
        for other in DEFAULT_PARENT.glob(f"{PREFIX}*"):
            if supervisor.is_abandoned(str(other)):
                _sweep(other)
        creator, ready_s = os.getpid() if ephemeral else 0, supervisor.FACTORIES[scheme].READY_DEADLINE_S
        argv = ["serve", str(path), str(hosts), NETWORK, str(creator), scheme, image]
        with tempfile.TemporaryFile() as stderr:
            process = subprocess.Popen(
                as_root(*_SUPERVISOR, *argv),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=stderr,
                # Ctrl-C is for the controller, who still needs its hosts to put everything right.
                start_new_session=True,
                env=_ENVIRONMENT,
            )
            assert process.stdin is not None
            assert process.stdout is not None
            try:
                with process.stdin, process.stdout, working("starting the hosts", at_most_s=ready_s + 10):
                    _read_message(process.stdout, "watching", stderr, path, UP_DEADLINE_S)
                    lab_files.write_files(path, _addresses(hosts), scheme, programs)
                    process.stdin.write(b"go\n")
                    process.stdin.flush()
                    pids = _in_order(_read_message(process.stdout, "hosts", stderr, path, ready_s + 10))
                lab = cls(path, _addresses(hosts), pids, process.pid, creator, scheme, process)
                lab_files.write_ssh_config(lab.ssh_config, lab.hosts, pids, scheme)
            except BaseException:  # Ctrl-C, too: nobody else ends these hosts
                process.terminate()
                try:
                    process.wait(DOWN_DEADLINE_S)
                except subprocess.TimeoutExpired:
                    process.kill()
                    with contextlib.suppress(subprocess.TimeoutExpired):  # it waits for the disk, and is the kernel's
                        process.wait(DOWN_DEADLINE_S)
                raise
        return lab

    @classmethod
    def open(cls, directory: Path | str) -> Lab:
        """The lab that is up in `directory`.  UsageError when there is none."""
        path = Path(directory).resolve()
        try:
            facts = json.loads((path / "lab.json").read_text())
            pids = _in_order(facts["hosts"])
        except (OSError, ValueError, KeyError):
            raise UsageError(
                "no lab is running in this directory",
                where=str(path),
                remedy="Run `onethrone hosts list` to see the running labs.",
            ) from None
        lab = cls(
            path,
            _addresses(len(pids)),
            pids,
            int(facts["supervisor"]),
            int(facts["creator"]),
            facts.get("scheme", "lab"),
        )
        if not _is_supervisor(lab.supervisor_pid, path):
            raise UsageError(
                "the lab in this directory has died",
                where=str(path),
                remedy=f"Run `onethrone hosts down --dir {path}` to remove what is left of it.",
            )
        return lab

    def rename(self, names: Sequence[str]) -> None:
        """Let SSH and the power command know the hosts by these names.  Inside the lab, they stay n1 to nN."""
        (self.directory / power.NAMES).write_text(json.dumps(dict(zip(names, self.hosts, strict=True))))
        lab_files.write_ssh_config(self.ssh_config, self.hosts, self.pids, self.scheme, names)

    def down(self) -> None:
        """End the lab: on return its processes, namespaces and files are gone.  Ending it twice is allowed."""
        end(self.directory, self.supervisor_pid)
        if self._process is not None:
            try:
                self._process.wait(DOWN_DEADLINE_S)
            except subprocess.TimeoutExpired:
                raise HarnessError(
                    f"the lab in {self.directory} did not shut down (process {self.supervisor_pid})"
                ) from None

    def __enter__(self) -> Lab:
        return self

    def __exit__(self, *_: object) -> None:
        self.down()


def running() -> list[Lab]:
    """The labs that are up on this machine and can be seen by this user, found among the processes, not in a file."""
    pids = [int(entry.name) for entry in Path("/proc").iterdir() if entry.name.isdigit()]
    # A supervisor's descendants are forks, with the same command line.
    processes = {pid: path for pid in pids if (path := _supervisor_directory(pid)) is not None}
    labs = []
    for pid, path in processes.items():
        with contextlib.suppress(UsageError):
            if (lab := Lab.open(path)).supervisor_pid == pid:
                labs.append(lab)
                continue
        with contextlib.suppress(OSError, ValueError):  # it has ended, or is another user's
            labs += _without_files(pid, processes)
    return sorted(labs, key=lambda lab: str(lab.directory))


def _without_files(pid: int, processes: Mapping[int, Path]) -> list[Lab]:
    """The lab of this process, if it is a supervisor whose directory was deleted.  Its hosts are unreachable."""
    path = processes[pid]
    if processes.get(_parent(Path(f"/proc/{pid}"))) == path:
        return []
    # As the supervisor sees it: it may have a file system of its own.
    with contextlib.suppress(FileNotFoundError, KeyError):
        if int(json.loads(Path(f"/proc/{pid}/root{path}/lab.json").read_text())["supervisor"]) == pid:
            return []
    if not any(_parent(Path(f"/proc/{other}")) == pid for other in processes if processes[other] == path):
        return []  # it has no hosts: it is about to make its directory, or has just removed it
    _, hosts, _, creator, scheme, *_ = _supervisor_arguments(pid)
    return [Lab(path, _addresses(int(hosts)), {}, pid, int(creator), scheme)]


def end(directory: Path, supervisor_pid: int | None = None) -> None:
    """End the lab in `directory`, or remove what is left of one whose processes were killed."""
    if supervisor_pid is None:
        try:
            supervisor_pid = int(json.loads((directory / "lab.json").read_text())["supervisor"])
        except OSError:
            supervisor_pid = None
        except (ValueError, KeyError, TypeError):
            problem = "lab.json in this directory does not describe a lab, so nothing was removed"
            raise UsageError(
                problem, where=str(directory), remedy="Run `onethrone hosts list` to see the running labs."
            ) from None
    if supervisor_pid is not None and _is_supervisor(supervisor_pid, directory):
        with contextlib.suppress(ProcessLookupError):
            os.kill(supervisor_pid, signal.SIGTERM)
        until = time.monotonic() + DOWN_DEADLINE_S
        while _is_supervisor(supervisor_pid, directory) and time.monotonic() < until:
            time.sleep(0.005)
    if (directory / "lab.json").exists():
        _sweep(directory)
    if (directory / "lab.json").exists():
        raise HarnessError(
            f"cannot remove the lab in {directory}", remedy="Another user created it. Remove it as that user."
        )


def _sweep(directory: Path) -> None:
    # Files of a lab made without root belong to sub-ids, which only its user namespace may remove.
    command = as_root(*_SUPERVISOR, "sweep", str(directory))
    with contextlib.suppress(subprocess.TimeoutExpired):  # its marker goes last, so the next sweep continues
        subprocess.run(command, timeout=DOWN_DEADLINE_S, check=False, env=_ENVIRONMENT)


class LabProvisioner:
    """See `interface.Provisioner`."""

    scheme = "lab"
    tools: tuple[MissingTool, ...] = (*TOOLS, MissingTool("sshd", "SSH logins to the hosts", "openssh-server"))

    def __init__(self) -> None:
        self._labs: dict[Path, Lab] = {}
        """The labs of this process, whose supervisors are its children and have to be waited for."""

    def parse(self, text: str) -> HostSpec:
        """ "lab:5" is five hosts, n1 to n5."""
        return HostSpec(self.scheme, tuple(f"n{number}" for number in range(1, parse_count(text) + 1)))

    def missing_tools(self) -> Sequence[MissingTool]:
        """The programs that a lab needs, and this machine does not have."""
        tools = self.tools if os.geteuid() == 0 else (*self.tools, *_TOOLS_WITHOUT_ROOT)
        return [tool for tool in tools if shutil.which(tool.tool, path=PATH) is None]

    def up(self, spec: HostSpec, directory: Path | None = None, *, persistent: bool = False) -> Hosts:
        """Make a lab; see `Lab.up` for the errors."""
        lab = Lab.up(
            len(spec.names),
            directory,
            ephemeral=not persistent,
            scheme=self.scheme,
            image=self.image(spec),
            programs=_program_cache(),
        )
        self._labs[lab.directory] = lab
        if spec.names != tuple(lab.hosts):
            lab.rename(spec.names)
        return replace(_hosts(lab), alike=True)

    def image(self, spec: HostSpec) -> str:
        """The folder that the hosts are made of; empty for those of this machine's own files.  Raises UsageError."""
        return ""

    def down(self, directory: Path) -> bool:
        """End the lab in `directory`, or remove what is left of one whose processes were killed."""
        path = directory.resolve()
        lab = self._labs.pop(path, None)
        if lab is not None:
            lab.down()
            return True
        has_marker = (path / "lab.json").exists()
        if has_marker:
            end(path)
        without_files = [lab for lab in running() if lab.directory == path and not lab.pids]
        for lab in without_files:
            lab.down()
        return has_marker or bool(without_files)

    def list(self) -> Sequence[RunningHosts]:
        """The labs that are up, each with the processes that made it for themselves or are logged in to its hosts."""
        return [
            RunningHosts(
                lab.directory, _hosts(lab), lab.creator, tuple(f"process {pid} ({_command_line(pid)})" for pid in users)
            )
            for lab in running()
            if lab.scheme == self.scheme
            for users in [sorted({*filter(None, [lab.creator]), *_logged_in(lab)})]
        ]


PROVISIONER = LabProvisioner()


def _program_cache() -> Path | None:
    """The cache of programs, unless there can be none, or its disk forbids running them."""
    from onethrone.harness.common import user_dirs  # a `Lab` itself needs only the standard library

    try:
        cache = user_dirs.programs().absolute()
        cache.parent.mkdir(0o700, parents=True, exist_ok=True)
        cache.mkdir(exist_ok=True)
        return None if os.statvfs(cache).f_flag & os.ST_NOEXEC else cache
    except (OSError, UsageError):
        return None


def _hosts(lab: Lab) -> Hosts:
    # Without root, most of their processes belong to other users, which only the lab's own root may signal.
    inside = next(iter(lab.pids.values()), lab.supervisor_pid)
    entry = () if os.geteuid() == 0 else ("nsenter", "-U", "-t", str(inside))
    command = (*entry, sys.executable, "-P", "-s", "-S", "-m", power.__name__, str(lab.directory))
    capabilities = ("freeze", "power") if lab.scheme == "vms" else ("freeze",)
    addresses = dict(zip(power.names_in(lab.directory) or lab.hosts, lab.hosts.values(), strict=True))
    return Hosts(tuple(addresses), lab.ssh_config, addresses, lab.directory, PowerCommand(command, capabilities))


def _logged_in(lab: Lab) -> Iterator[int]:
    """The processes that have an SSH connection to a host of this lab: the parents of their ProxyCommands."""
    login_names = {lab_files.LOGIN.format(pid=pid).encode() for pid in lab.pids.values()}
    for entry in Path("/proc").iterdir():
        if entry.name.isdigit():
            with contextlib.suppress(OSError):  # it has ended
                argv = (entry / "cmdline").read_bytes().split(b"\0")
                if login_names.intersection(argv):
                    yield _parent(entry)


def _parent(process: Path) -> int:
    # The second field, the name, is in brackets and may contain any of these.
    return int((process / "stat").read_text().rpartition(")")[2].split()[1])


def _command_line(pid: int) -> str:
    """A process's command line, as far as it helps to recognise it."""
    try:
        argv = Path(f"/proc/{pid}/cmdline").read_bytes().rstrip(b"\0").split(b"\0")
    except OSError:
        return "already exited"
    name = os.path.basename(os.fsdecode(argv[0]))
    return " ".join([name, *map(os.fsdecode, argv[1:])])[:120]


def _in_order(pids: dict[str, int]) -> dict[str, int]:
    return {f"n{number}": int(pids[f"n{number}"]) for number in range(1, len(pids) + 1)}


def _addresses(hosts: int) -> dict[str, str]:
    return {f"n{number}": f"{NETWORK}.{number}" for number in range(1, hosts + 1)}


def _supervisor_directory(pid: int) -> Path | None:
    """The directory of the lab that this process is the supervisor of; None when it is not one, or has ended."""
    arguments = _supervisor_arguments(pid)
    return Path(arguments[0]) if arguments else None


def _supervisor_arguments(pid: int) -> list[str]:
    """The arguments after `serve` in a supervisor's command line; none for any other process."""
    try:
        argv = Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")
    except OSError:
        return []
    module = supervisor.__name__.encode()
    positions = [at for at, argument in enumerate(argv) if argument == b"serve" and argv[at - 1] == module]
    return list(map(os.fsdecode, argv[positions[0] + 1 :])) if positions and not argv[0].endswith(b"unshare") else []


def _is_supervisor(pid: int, directory: Path) -> bool:
    return _supervisor_directory(pid) == directory


# --- before the first process -----------------------------------------------------------------------------------------


def _choose_directory(directory: Path | str | None) -> Path:
    """A directory for the lab that is missing or empty.  The supervisor creates it."""
    if directory is None:
        return DEFAULT_PARENT / f"{PREFIX}{secrets.token_hex(6)}"
    path = Path(os.path.realpath(directory))
    if any(character.isspace() or character in ":,\"'%$\\" for character in str(path)):
        remedy = "Choose a path without spaces, quotes, or any of these characters: : , % $ \\"
        raise UsageError("this path cannot be used in an OpenSSH config", where=str(path), remedy=remedy)
    if Path("/var/lib") in (path, *path.parents):
        raise UsageError(
            "a lab cannot be created under /var/lib, because that directory is visible to its hosts", where=str(path)
        )
    try:
        entry = next(path.iterdir(), None) if path.exists() else None
    except OSError as error:
        problem = f"cannot create a lab in this directory: {error.strerror}"
        raise UsageError(problem, where=str(path), remedy="Choose another --dir.") from None
    if entry is not None:
        is_lab = (path / "lab.json").exists()
        remedy = f"Run `onethrone hosts down --dir {path}` to remove it." if is_lab else "Choose another --dir."
        problem = (
            "this directory already contains a lab"
            if is_lab
            else f"the directory is not empty: it contains {entry.name}"
        )
        raise UsageError(problem, where=str(path), remedy=remedy)
    return path


def _read_message(stdout: IO[bytes], key: str, stderr: IO[bytes], path: Path, deadline_s: float) -> Any:
    """The value of `key` in the supervisor's next message.  Any other message is the reason why there is no lab."""
    ready, _, _ = select.select([stdout], [], [], deadline_s)
    line = stdout.readline() if ready else b""
    answer = json.loads(line) if line else {}
    if key in answer:
        return answer[key]
    if answer.get("taken"):
        raise UsageError(
            f"cannot create a lab in this directory: {answer['error']}", where=str(path), remedy="Choose another --dir."
        )
    if answer.get("no_engine"):
        remedy = Message("Install podman and crun, or use ", Option("hosts", "lab:5"), ", which needs neither.")
        raise UsageError(answer["error"], remedy=remedy)
    stderr.seek(0)
    output = stderr.read().decode(errors="replace").strip()
    with contextlib.suppress(OSError):
        output += (path / "lab.log").read_text(errors="replace").strip()
    raise _startup_error(answer.get("error") or output or f"no response within {deadline_s:.0f} s")


# --- when it does not work --------------------------------------------------------------------------------------------


def _startup_error(message: str) -> Exception:
    """The error for a lab that did not start.  `message` quotes the kernel or a tool, such as `unshare`."""
    if "ermission" in message or "not permitted" in message or restrictions.are_in_force():
        return restrictions.refusal(message)
    return HarnessError(f"the lab did not start: {message}")
