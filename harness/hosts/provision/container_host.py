"""One host made by podman or Docker, of an image's files.  Standard library only.

The engine runs inside the lab's namespaces (see `supervisor`).  It keeps everything in the lab's directory, and
in the lab's own tmpfs mounts.  So containers end as other hosts of a lab do, and `podman ps` or `docker ps` shows
none.

Which engine, runtime and cgroups work here is found by trial: the first of `ENGINES` that starts n1 starts all hosts.
"""

from __future__ import annotations

import contextlib
import glob
import hashlib
import os
import resource
import shutil
import socket
import subprocess
import time
from collections.abc import Sequence

from onethrone.harness.hosts.provision import lab_host, linux

READY_DEADLINE_S = 180.0
"""Seconds for all trials and all hosts.  Docker first copies the image."""
STEP_DEADLINE_S = 90.0
LIMIT = 16384
"""Maximum number of open files, and of processes, in a container."""
FOLDER = "containers"
"""In the lab's directory: all that the engine keeps."""
STORE = "/run/containers"
"""Where that folder is mounted inside the lab: engines refuse long paths."""
CGROUPS = "/sys/fs/cgroup"
VOLUMES = {"ssh": "/etc/ssh", "etc/hosts": "/etc/hosts", "state": "/var/lib/onethrone"}
"""What a container has in the lab's directory, on a disk whose syncs count: an overlay's of podman do not."""
SSHD = ("/usr/sbin/sshd", "-D", "-E", "/var/log/sshd.log")


class Podman:
    """Podman with one runtime.  Its manager `systemd` is never tried: systemd is outside of the lab's namespaces."""

    def __init__(self, runtime: str, *, cgroups: bool) -> None:
        self.name = f"podman with {runtime}" + (" and cgroupfs" if cgroups else "")
        self.programs = ("podman", runtime)
        self.cgroups = cgroups
        private = f"{runtime}{cgroups:d}"  # a failed trial must not be in the way of the next
        self._tool = (
            *("podman", f"--runtime={runtime}", "--cgroup-manager=cgroupfs", "--events-backend=none"),
            *(f"--root={STORE}/{private}/root", f"--runroot={STORE}/{private}/run", f"--tmpdir=/run/libpod-{private}"),
        )

    def prepare(self, image: str) -> None:
        """Nothing: podman uses the image's files where they are."""

    def start(self, name: str, options: Sequence[str], image: str) -> int:
        """Start a container, and return its first process."""
        private = (
            "--no-hosts",
            f"--pidfile=/run/{name}.pid",
            f"--cgroups={'no-conmon' if self.cgroups else 'disabled'}",
        )
        _run(*self._tool, "run", *options, *private, "--rootfs", f"{image}:O", *SSHD)
        with open(f"/run/{name}.pid", encoding="ascii") as file:
            return int(file.read())


class Docker:
    """A daemon of the lab's own: containers of the machine's daemon would outlive a lab that is killed."""

    name = "Docker"
    programs = ("docker", "dockerd")
    cgroups = True
    _tool = ("docker", "--host=unix:///run/docker.sock")

    def prepare(self, image: str) -> None:
        """Start the daemon, and give it the image."""
        if os.path.isdir("/etc/docker"):
            _cover_with_tmpfs("/etc/docker")
        options = ("--bridge=none", "--iptables=false", "--exec-opt=native.cgroupdriver=cgroupfs")
        with open("/run/dockerd.log", "w+", errors="replace") as log:
            daemon = subprocess.Popen(["dockerd", f"--data-root={STORE}/docker", *options], stdout=log, stderr=log)
            until = time.monotonic() + STEP_DEADLINE_S
            while not self._answers():
                if daemon.poll() is not None or time.monotonic() > until:
                    log.seek(0)
                    raise OSError(f"dockerd did not start: {_last_line(log.read())}")
                time.sleep(0.1)
        _run("sh", "-c", 'tar -C "$0" -c . | "$@" import - onethrone', image, *self._tool)

    def _answers(self) -> bool:
        with contextlib.suppress(OSError):
            return bool(_run(*self._tool, "version"))
        return False

    def start(self, name: str, options: Sequence[str], image: str) -> int:
        """Start a container, and return its first process."""
        _run(*self._tool, "run", *options, "onethrone", *SSHD)
        return int(_run(*self._tool, "inspect", "--format={{.State.Pid}}", name))


ENGINES = (Podman("crun", cgroups=False), Podman("crun", cgroups=True), Podman("runc", cgroups=True), Docker())
"""In the order of their trials.  Only crun works without cgroups."""

_chosen: dict[str, tuple[Podman | Docker, int]] = {}
"""By a lab's directory: the engine that passed its trial, and the first process of n1."""


def installed(path: str | None = None) -> list[Podman | Docker]:
    """The engines whose programs this machine has."""
    return [engine for engine in ENGINES if all(shutil.which(program, path=path) for program in engine.programs)]


class NoEngine(OSError):
    """No installed engine can start a container."""


def prepare(directory: str, image: str) -> None:
    """See `harness.hosts.provision.supervisor.HostFactory`."""
    linux.hold(image)
    linux.mount("proc", "/proc", "proc", linux.MS_NOSUID | linux.MS_NODEV | linux.MS_NOEXEC)
    for path in ("/run", "/dev/shm"):  # where engines would leave something on this machine
        _cover_with_tmpfs(path)
    for folder in (os.path.join(directory, FOLDER), STORE):
        os.mkdir(folder)
    linux.mount(os.path.join(directory, FOLDER), STORE, None, linux.MS_BIND)
    failures = []
    for engine in installed():
        if not engine.cgroups:
            _cover_with_tmpfs(CGROUPS)  # crun refuses some layouts, even if it is to use none
        try:
            engine.prepare(image)
            _chosen[directory] = engine, _start(engine, directory, "n1", image)
            return
        except OSError as error:
            failures.append(f"{engine.name}: {error}")
        if not engine.cgroups:
            linux.detach(CGROUPS)
    raise NoEngine(f"cannot start a container on this machine ({'; '.join(failures)})")


def make(directory: str, number: int, network: str, report: socket.socket, image: str) -> None:
    """Make host `n<number>` of the files in `image`; returns when its sshd has been started."""
    name, (engine, first) = f"n{number}", _chosen[directory]
    pid = first if number == 1 else _start(engine, directory, name, image)
    linux.ip([f"link add eth0 netns {pid} address 02:00:0a:2a:00:{number:02x} type veth peer name {name}"])
    linux.ip([f"addr add {network}.{number}/24 dev eth0", "link set eth0 up"], inside=pid)
    until = time.monotonic() + STEP_DEADLINE_S
    while not _sshd_listens(pid):
        if time.monotonic() > until:
            raise OSError(f"the container's sshd was not listening after {STEP_DEADLINE_S:.0f} s")
        time.sleep(0.005)
    linux.report_ready(report, name, pid)


def cgroups_of(directory: str) -> list[str]:
    """The cgroups of a lab's containers, innermost first.  No namespace takes these with it."""
    tops = glob.glob(CGROUPS + _cgroup(directory)) + glob.glob(f"{CGROUPS}/*{_cgroup(directory)}")
    return [folder for top in tops for folder, _, _ in os.walk(top, topdown=False)]


def _cgroup(directory: str) -> str:
    return "/onethrone-" + hashlib.sha256(os.fsencode(directory)).hexdigest()[:12]


def _start(engine: Podman | Docker, directory: str, name: str, image: str) -> int:
    programs = f"{directory}/hosts/{name}/{lab_host.PROGRAMS}"
    options = [
        *("--detach", "--network=none", f"--name={name}", f"--hostname={name}"),
        # A fault may need network rules and mounts, but no other right that an engine does not give.
        *(f"--cap-add={right}" for right in ("NET_ADMIN", "NET_RAW", "SYS_ADMIN", "SYS_PTRACE")),
        *(_ulimit("nofile", resource.RLIMIT_NOFILE), _ulimit("nproc", resource.RLIMIT_NPROC)),
        *(f"--volume={directory}/hosts/{name}/{here}:{there}" for here, there in VOLUMES.items()),
        *([f"--volume={programs}:{linux.SHARED_PROGRAMS}:ro"] if os.path.isdir(programs) else []),
        *([f"--cgroup-parent={_cgroup(directory)}"] if engine.cgroups else []),
    ]
    return engine.start(name, options, image)


def _ulimit(name: str, which: int) -> str:
    """The option for `LIMIT` if a trial may set it, otherwise for our own limit.  An engine's default is far higher."""
    try:
        _run("prlimit", f"--{name}={LIMIT}", "true")
        limit = LIMIT
    except OSError:
        _, limit = resource.getrlimit(which)
    return f"--ulimit={name}={limit}:{limit}"


def _cover_with_tmpfs(path: str) -> None:
    linux.mount("tmpfs", path, "tmpfs", linux.MS_NOSUID | linux.MS_NODEV)


def _run(*command: str) -> str:
    """The command's output.  Raises OSError."""
    home = {**os.environ, "HOME": "/run"}  # podman keeps locks there
    try:
        result = subprocess.run(command, env=home, capture_output=True, text=True, timeout=STEP_DEADLINE_S, check=False)
    except subprocess.TimeoutExpired:
        raise OSError(f"{command[0]} took longer than {STEP_DEADLINE_S:.0f} s") from None
    if result.returncode != 0:
        raise OSError(_last_line(result.stderr))
    return result.stdout


def _last_line(output: str) -> str:
    lines = [line for line in output.splitlines() if line.strip() and "--help" not in line]
    return lines[-1][-300:] if lines else "no error message"


def _sshd_listens(pid: int) -> bool:
    with open(f"/proc/{pid}/net/tcp", encoding="ascii") as file:
        return any(line.split()[1].endswith(":0016") for line in file)
