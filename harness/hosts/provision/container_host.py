"""Creates a lab host as a podman or Docker container from an image's files. Standard library only.

The container engine runs inside the lab's namespaces (see `supervisor`), and keeps all its state in the lab's directory
and tmpfs mounts. So the containers end like any other lab host, and `podman ps` and `docker ps` do not show them.

We find a working engine, runtime and cgroup mode by trial: the first of `ENGINES` that starts n1 is used for all hosts.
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
"""Seconds for all trials and all hosts. Docker first copies the image."""
STEP_DEADLINE_S = 90.0
LIMIT = 16384
"""Maximum number of open files, and of processes, in a container."""
FOLDER = "containers"
"""The folder in the lab's directory that holds the engine's state."""
STORE = "/run/containers"
"""Where `FOLDER` is mounted inside the lab, because engines refuse long paths."""
CGROUPS = "/sys/fs/cgroup"
VOLUMES = {"ssh": "/etc/ssh", "etc/hosts": "/etc/hosts", "state": "/var/lib/onethrone"}
"""Maps paths in a host's folder to their mount points. Syncs reach the disk there, unlike on podman's overlay."""
SSHD = ("/usr/sbin/sshd", "-D", "-E", "/var/log/sshd.log")


class Podman:
    """The podman engine with one runtime. We never try its systemd cgroup manager, since systemd is outside the lab."""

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
        """Does nothing, because podman uses the image's files in place."""

    def start(self, name: str, options: Sequence[str], image: str) -> int:
        """Starts a container that runs sshd, and returns the PID of its first process."""
        private = (
            "--no-hosts",
            f"--pidfile=/run/{name}.pid",
            f"--cgroups={'no-conmon' if self.cgroups else 'disabled'}",
        )
        _run(*self._tool, "run", *options, *private, "--rootfs", f"{image}:O", *SSHD)
        with open(f"/run/{name}.pid", encoding="ascii") as file:
            return int(file.read())


class Docker:
    """The Docker engine, with a private daemon: containers of the machine's daemon would outlive a killed lab."""

    name = "Docker"
    programs = ("docker", "dockerd")
    cgroups = True
    _tool = ("docker", "--host=unix:///run/docker.sock")

    def prepare(self, image: str) -> None:
        """Starts the lab's Docker daemon, and imports the folder `image` into it. Raises OSError."""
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
        """Returns True if the lab's Docker daemon responds to `docker version`."""
        with contextlib.suppress(OSError):
            return bool(_run(*self._tool, "version"))
        return False

    def start(self, name: str, options: Sequence[str], image: str) -> int:
        """Starts a container that runs sshd, and returns the PID of its first process."""
        _run(*self._tool, "run", *options, "onethrone", *SSHD)
        return int(_run(*self._tool, "inspect", "--format={{.State.Pid}}", name))


ENGINES = (Podman("crun", cgroups=False), Podman("crun", cgroups=True), Podman("runc", cgroups=True), Docker())
"""The engines, in the order in which they are tried. Only crun works without cgroups."""

_chosen: dict[str, tuple[Podman | Docker, int]] = {}
"""Maps a lab's directory to the engine that works there, and the PID of n1's first process."""


def installed(path: str | None = None) -> list[Podman | Docker]:
    """Returns the engines whose programs are all found in the search path `path` (default: $PATH)."""
    return [engine for engine in ENGINES if all(shutil.which(program, path=path) for program in engine.programs)]


class NoEngine(OSError):
    """No installed engine can start a container."""


def prepare(directory: str, image: str) -> None:
    """Sets up the lab's mounts, and chooses the first engine that can start host n1. Raises NoEngine if none can."""
    linux.lock_image(image)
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
    """Starts the container of host `n<number>`, connects it to the lab's network, and reports it once sshd listens.

    The container of n1 is already running, because `prepare` started it.
    """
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
    """Returns the cgroup folders of a lab's containers, innermost first. They outlive the lab's namespaces."""
    tops = glob.glob(CGROUPS + _cgroup(directory)) + glob.glob(f"{CGROUPS}/*{_cgroup(directory)}")
    return [folder for top in tops for folder, _, _ in os.walk(top, topdown=False)]


def _cgroup(directory: str) -> str:
    """Returns the name of the parent cgroup for the containers of the lab in `directory`."""
    return "/onethrone-" + hashlib.sha256(os.fsencode(directory)).hexdigest()[:12]


def _start(engine: Podman | Docker, directory: str, name: str, image: str) -> int:
    """Starts the container of host `name`, with volumes but no network, and returns the PID of its first process."""
    programs = f"{directory}/hosts/{name}/{lab_host.PROGRAMS}"
    options = [
        *("--detach", "--network=none", f"--name={name}", f"--hostname={name}"),
        # Faults need these capabilities in addition to the engine's defaults.
        *(f"--cap-add={right}" for right in ("NET_ADMIN", "NET_RAW", "SYS_ADMIN", "SYS_PTRACE")),
        *(_ulimit("nofile", resource.RLIMIT_NOFILE), _ulimit("nproc", resource.RLIMIT_NPROC)),
        *(f"--volume={directory}/hosts/{name}/{here}:{there}" for here, there in VOLUMES.items()),
    ]
    if os.path.isdir(programs):
        options.append(f"--volume={programs}:{linux.SHARED_PROGRAMS}:ro")
    if engine.cgroups:
        options.append(f"--cgroup-parent={_cgroup(directory)}")
    return engine.start(name, options, image)


def _ulimit(name: str, which: int) -> str:
    """Returns the `--ulimit` option for a resource: `LIMIT` if we may set that, and otherwise our own hard limit.

    The engines' defaults are far higher.
    """
    try:
        _run("prlimit", f"--{name}={LIMIT}", "true")
        limit = LIMIT
    except OSError:
        _, limit = resource.getrlimit(which)
    return f"--ulimit={name}={limit}:{limit}"


def _cover_with_tmpfs(path: str) -> None:
    """Mounts an empty tmpfs over `path`."""
    linux.mount("tmpfs", path, "tmpfs", linux.MS_NOSUID | linux.MS_NODEV)


def _run(*command: str) -> str:
    """Runs a command and returns its output. Raises OSError if it fails or times out."""
    home = {**os.environ, "HOME": "/run"}  # podman keeps locks there
    try:
        result = subprocess.run(command, env=home, capture_output=True, text=True, timeout=STEP_DEADLINE_S, check=False)
    except subprocess.TimeoutExpired:
        raise OSError(f"{command[0]} took longer than {STEP_DEADLINE_S:.0f} s") from None
    if result.returncode != 0:
        raise OSError(_last_line(result.stderr))
    return result.stdout


def _last_line(output: str) -> str:
    """Returns the last useful line of a tool's error output, skipping blank lines and hints about --help."""
    lines = [line for line in output.splitlines() if line.strip() and "--help" not in line]
    return lines[-1][-300:] if lines else "no error message"


def _sshd_listens(pid: int) -> bool:
    """Returns True if a socket uses TCP port 22 in the network namespace of process `pid`."""
    with open(f"/proc/{pid}/net/tcp", encoding="ascii") as file:
        return any(line.split()[1].endswith(":0016") for line in file)  # port 22, in hexadecimal
