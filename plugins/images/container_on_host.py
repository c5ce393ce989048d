"""Runs a server in a container with crun, and runs other commands in it. Standard library only, Python 3.9.

    python3 container_on_host.py run [ARGV]      starts the container, and exits the way its process 1 does
    python3 container_on_host.py exec ARGV       runs a command in the container, like `docker exec`
    python3 container_on_host.py follow ...      prints a log file that the container writes, like `tail -F`
    python3 container_on_host.py relay           copies the container's output to the log, like `cat`

A container has its own files, processes and hostname, but uses its host's network. Its processes descend from this
program, the *launcher*, so faults find them like those of any other server (`nemesis.injector.server.process_tree`).

    container.json            what to run (`plugins.images.containers`)
    programs/NAME/rootfs      the image, a read-only layer
    container/data            what survives a restart: the writable `layer`, and the `volumes`
    container/fixed           read-only and single-file volumes, which do not count as data
    container/status.json     for the injector (`plugins.images.injector.container`)

Design:

1.  All mounts are in the launcher's own namespace, so they disappear with the last process, however that ends.
2.  The image is not trusted. Its symlinks are resolved inside the image, and its device nodes do not work.
3.  The container's output is a pipe, as in Docker; otherwise `echo > /dev/stdout` would truncate the log. Faults do not
    affect the process that drains the pipe. A terminal is passed through unchanged. `Flood` drops repeated lines, so
    that a server that logs in a loop stays below the size at which the injector kills it.
4.  A program that is missing from the image gives exit status 127 or 126. Any other failure to start is Onethrone's.
5.  A command that was started with `exec` dies with its caller, and with the container.
6.  A container sees what it would see in Docker. docs/compose-files.md lists the main differences, and
    tests/plugins/compose/test_like_docker.py compares the two.
"""

from __future__ import annotations

import binascii
import contextlib
import ctypes
import errno
import fcntl
import json
import os
import re
import resource
import signal
import stat
import sys
import time
from collections.abc import Iterator, Sequence
from typing import Any, NoReturn

PROGRAM, CONFIGURATION, FOLDER = "container_on_host.py", "container.json", "container"
DATA_DIR = f"{FOLDER}/data"
SHARED = "/run/onethrone-shared"
"""The folder for named volumes. All hosts of a lab share it (`harness.hosts.provision.lab_host`)."""
CONTAINERS = f"{SHARED}/containers"
"""The folder in which a lab's resolvers see which containers run (`nemesis.injector.network.resolver`)."""
FAILED, NOT_EXECUTABLE, NOT_FOUND = 125, 126, 127
"""Docker's exit statuses for a container or command that could not be started."""
NOT_STARTED = "the container cannot be started: "
"""The start of the line that explains why a container could not be started."""
HOST_VARIABLES = "ONETHRONE_HOST_VARIABLES"
"""The variable that lists the variables a host shell started with. Any others are passed into the container."""
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
LINKS_MAX = 40
FILE_BYTES_MAX = 16 << 20
"""Maximum number of bytes that are read from one file of the image."""
FLOOD_BYTES = 8 << 20
"""The log size above which lines that repeat too often are dropped."""
REPEATS_MAX, REPEATS_PERIOD_S = 500, 10.0
"""Maximum number of lines that differ only in their digits, in a period of this many seconds."""
CHUNK_BYTES = 1 << 16
FOLLOW_PERIOD_S = 0.02
PREDECESSOR_S = 20.0
"""Maximum seconds to wait for the container's previous launcher to exit."""

DEFAULT_CAPABILITIES = {
    **{"CHOWN": 0, "DAC_OVERRIDE": 1, "FOWNER": 3, "FSETID": 4, "KILL": 5, "SETGID": 6, "SETUID": 7, "SETPCAP": 8},
    **{"NET_BIND_SERVICE": 10, "NET_RAW": 13, "SYS_CHROOT": 18, "AUDIT_WRITE": 29, "SETFCAP": 31},
}
"""Docker's default capabilities with their bit numbers.  MKNOD is left out, because no cgroup guards the devices."""
ALLOWED_CAPABILITIES = {**DEFAULT_CAPABILITIES, "IPC_LOCK": 14}
"""The capabilities that `cap_add` can grant.  Others, such as SYS_NICE, would let a container escape a fault."""


def _calls_with(name: str, arguments: dict[int, int], mask: int = 0xFFFFFFFF) -> dict[str, Any]:
    """Returns a seccomp rule that matches the system call `name` when its arguments have these values, by position.

    Only the bits in `mask` are compared. By default that is the lower half, since the kernel ignores the rest of an
    int.
    """
    masked = {"op": "SCMP_CMP_MASKED_EQ", "value": mask}
    return {"names": [name], "args": [{**masked, "index": at, "valueTwo": value} for at, value in arguments.items()]}


DOCKER_SECCOMP_RULES: list[dict[str, Any]] = [
    {"names": ["add_key", "keyctl", "request_key", "syslog", "unshare"]},
    {"names": ["bpf", "io_uring_setup", "perf_event_open", "userfaultfd"]},
    {"names": ["clone3"], "errnoRet": errno.ENOSYS},
    _calls_with("clone", {0: 1 << 28}, mask=1 << 28),  # CLONE_NEWUSER
    _calls_with("socket", {0: 40}),  # AF_VSOCK
]
"""The system calls that Docker refuses although they need no capability."""
FIREWALL_SECCOMP_RULES = [
    # These sockets receive packets before the firewall sees them.
    _calls_with("socket", {0: 17}),  # AF_PACKET
    _calls_with("socket", {0: 44}),  # AF_XDP
    _calls_with("socket", {1: 10}, mask=0xF),  # SOCK_PACKET, whatever its flags
    # These can forge the source address, by which a partition recognizes a packet.
    _calls_with("socket", {0: 2, 2: 255}),  # AF_INET, IPPROTO_RAW
    _calls_with("socket", {0: 10, 2: 255}),  # AF_INET6, IPPROTO_RAW
    _calls_with("setsockopt", {1: 0, 2: 3}),  # IP_HDRINCL
    _calls_with("setsockopt", {1: 0, 2: 19}),  # IP_TRANSPARENT
    _calls_with("setsockopt", {1: 41, 2: 36}),  # IPV6_HDRINCL
    _calls_with("setsockopt", {1: 255, 2: 36}),  # IPV6_HDRINCL, at the level SOL_RAW
    _calls_with("setsockopt", {1: 41, 2: 75}),  # IPV6_TRANSPARENT
]
"""The uses of NET_RAW that would get past a partition.  Other raw sockets, such as that of `ping`, are filtered."""
INIT = "/sbin/docker-init"
IPV6_HOSTS = [
    *("::1\tip6-localhost ip6-loopback", "fe00::0\tip6-localnet", "ff00::0\tip6-mcastprefix"),
    *("ff02::1\tip6-allnodes", "ff02::2\tip6-allrouters"),
]
"""The lines that Docker adds to /etc/hosts.  `localhost` stays IPv4, as it is where Docker turns IPv6 off."""
MASKED = [f"/proc/{name}" for name in ("acpi", "asound", "kcore", "keys", "sched_debug", "scsi", "timer_list")]
READ_ONLY = [f"/proc/{name}" for name in ["bus", "fs", "irq", "sys", "sysrq-trigger"]]

# Faults spare any process whose file lock limit is HELPER_MARK (`nemesis.injector.server.process_tree`).
RLIMIT_LOCKS, HELPER_MARK = 10, 0x6F6E6574
_SIOCGIFADDR, _PR_CAPBSET_READ = 0x8915, 23
_CLONE_NEWNS, _MS_NODEV, _MS_REC, _MS_SLAVE, _PR_SET_CHILD_SUBREAPER = 0x20000, 4, 1 << 14, 1 << 19, 36


class NotStarted(Exception):
    """The container could not be started. The message says why, and `status` is the exit status to use."""

    def __init__(self, message: str, status: int = FAILED) -> None:
        super().__init__(message)
        self.status = status


# ---- the image's files -----------------------------------------------------------------------------------------------


def resolve(root: str, path: str) -> str:
    """Resolves the symlinks in `path` as if `root` were the root directory, and returns the path on the host.

    The result is always inside `root`, and need not exist.
    """
    done: list[str] = []
    pending, links = path.split("/")[::-1], 0
    while pending:
        name = pending.pop()
        if name == "..":
            done = done[:-1]
        elif name not in ("", ".") and not os.path.islink(os.path.join(root, *done, name)):
            done.append(name)
        elif name not in ("", "."):
            links += 1
            if links > LINKS_MAX:
                raise OSError(errno.ELOOP, os.strerror(errno.ELOOP), path)
            target = os.readlink(os.path.join(root, *done, name))
            done = [] if target.startswith("/") else done
            pending += target.split("/")[::-1]
    return os.path.join(root, *done)


def read(root: str, path: str) -> bytes:
    """Returns the content of the regular file at `path` inside `root`, or b"" if there is no such readable file."""
    with contextlib.suppress(OSError):
        if os.path.isfile(real := resolve(root, path)):
            with open(real, "rb") as file:
                return file.read(FILE_BYTES_MAX)
    return b""


def look_up_user(root: str, user: str, group_add: Sequence[str] = ()) -> tuple[dict[str, Any], str]:
    """Looks up `USER[:GROUP]` and the extra groups in the image's /etc/passwd and /etc/group, as Docker does.

    Returns the `user` object of an OCI configuration, and the home directory. Raises NotStarted for an unknown name.
    """

    def table(path: str) -> list[list[str]]:
        """Returns the rows of a file like /etc/passwd that have a numeric ID, padded with empty fields."""
        rows = [[*line.split(":"), *[""] * 6] for line in read(root, path).decode(errors="replace").splitlines()]
        return [row for row in rows if row[2].isdecimal()]

    def find(rows: list[list[str]], key: str, kind: str) -> list[str]:
        """Returns the row with this name or ID. A number or "root" needs no row, and gets a made-up one."""
        row = next((row for row in rows if key in (row[0], row[2])), None)
        if row is None and not key.isdecimal() and key != "root":
            raise NotStarted(f"the image has no {kind} {key}", NOT_EXECUTABLE)
        return row or ["", "", key if key.isdecimal() else "0", "", "", ""]

    (name, _, group), groups = user.partition(":"), table("/etc/group")
    row = find(table("/etc/passwd"), name or "0", "user")
    if group:
        gid = int(find(groups, group, "group")[2])
    else:
        gid = int(row[3]) if row[3].isdecimal() else 0
    others = [] if group or not row[0] else [int(one[2]) for one in groups if row[0] in one[3].split(",")]
    others += [int(find(groups, added, "group")[2]) for added in group_add]
    return {"uid": int(row[2]), "gid": gid, "additionalGids": [gid, *others], "umask": 0o022}, row[5] or "/"


def signal_number(name: str) -> int:
    """Returns the number of a signal that is written like `SIGINT`, `int`, `2` or `SIGRTMIN+3`. Raises NotStarted."""
    base, _, offset = name.upper().removeprefix("SIG").partition("+")
    try:
        return (int(base) if base.isdecimal() else signal.Signals[f"SIG{base}"]) + int(offset or 0)
    except (KeyError, ValueError):
        raise NotStarted(f"unknown stop signal {name}", NOT_EXECUTABLE) from None


# ---- what to run -----------------------------------------------------------------------------------------------------

_QUOTED = re.compile(r"""\\.|'[^']*'|"(?:[^"\\$`]|\\.|\$(?!\())*"|(?<!\S)#[^\n]*""", re.DOTALL)
_BEFORE_PROGRAM = r"(?:(?:exec|env|then|do|else|elif|if|while|until|!|\{|timeout +[\d.]+s?|\w+=[^\s;&|(`]*)[ \t]+)*"
_PROGRAM = re.compile(rf"(?:^|[;&|(`\n])\s*{_BEFORE_PROGRAM}([\w./][\w./+-]*)(?![^\s;&|)`])")
_BUILT_IN = ("cd", "echo", "false", "kill", "printf", "pwd", "test", "true")


class Setup:
    """A container's configuration, merged with that of its image. `base` is the run's folder. Raises OSError."""

    def __init__(self, base: str) -> None:
        self.base, self.folder = base, os.path.join(base, FOLDER)
        self.config = _load(os.path.join(base, CONFIGURATION))
        tree = os.path.realpath(os.path.join(base, "programs", self.config["name"]))
        self.rootfs = os.path.join(tree, "rootfs")
        self.image = _load(os.path.join(tree, "image.json")).get("config") or {}
        self.hostname = self.config["hostname"] or os.uname().nodename
        of_image = dict(entry.partition("=")[::2] for entry in self.image.get("Env") or ())
        self.environment = {"PATH": PATH, "HOSTNAME": self.hostname, **of_image, **self.config["environment"]}
        self.cwd = os.path.join("/", self.config["working_dir"] or self.image.get("WorkingDir") or "")

    def has(self, program: str) -> bool:
        """Returns True if the image contains this program, which is a path or a name on the container's PATH."""
        folders = [""] if "/" in program else self.environment["PATH"].split(":")
        with contextlib.suppress(OSError):
            return any(os.path.isfile(resolve(self.rootfs, os.path.join(self.cwd, at, program))) for at in folders)
        return False

    def is_entrypoint(self, program: str) -> bool:
        """Returns True if `program` stands for the entrypoint: it is the image's name, and no program has that name."""
        return program == self.config["name"] and not self.has(program)

    def arguments(self, argv: Sequence[str]) -> list[str]:
        """Returns the command line of the container's process 1.

        That is `argv`, unless it is empty or begins with the image's name. Then it is the entrypoint, followed by the
        rest of `argv` or by the default command.
        """
        if argv and not self.is_entrypoint(argv[0]):
            return list(argv)
        entrypoint, command = self.config["entrypoint"], argv[1:] or self.config["command"]
        if entrypoint is None:
            entrypoint, command = self.image.get("Entrypoint"), self.image.get("Cmd") if command is None else command
        if entrypoint in (None, [""]):  # [""] is Docker's way to clear an entrypoint
            entrypoint = ()
        return [*entrypoint, *(command or ())]

    def volumes(self) -> list[dict[str, Any]]:
        """Returns the configured volumes and the image's volumes. For the same target, the configured volume wins."""
        of_image = [{"target": target} for target in self.image.get("Volumes") or ()]
        by_target = {_absolute(volume["target"]): volume for volume in [*of_image, *self.config["volumes"]]}
        return [{**by_target[target], "target": target} for target in by_target if target != "/"]

    def etc_files(self) -> dict[str, bytes]:
        """Returns the contents of the files in /etc that Docker generates at each start, by name."""
        names = self.hostname
        if self.config["domainname"]:
            names = f"{self.hostname}.{self.config['domainname']} {self.hostname}"
        lines = [*IPV6_HOSTS, *(f"{address}\t{name}" for name, address in self.config["extra_hosts"])]
        # Scripts take their own address from the last line.
        lines += [f"{address}\t{names}" for address in self.config["addresses"] or _lab_addresses()]
        hosts = [*read("/", "/etc/hosts").splitlines(), *(line.encode() for line in lines)]
        nameserver = self.config["nameserver"]
        return {
            "hostname": f"{self.hostname}\n".encode(),
            "hosts": b"\n".join(hosts) + b"\n",
            "resolv.conf": f"nameserver {nameserver}\n".encode() if nameserver else read("/", "/etc/resolv.conf"),
        }

    def follower(self, folder: str, name: str, offset: int) -> list[str]:
        """Returns the command that follows a file from a byte offset. `folder` is a real path that ends in a slash."""
        return [*launcher(self.base, "follow"), folder, name, str(offset)]

    def shell(self, script: str, verb: str) -> list[str]:
        """Returns the command that runs a shell script so that the image's programs run in the container.

        A simple command needs no shell. Otherwise the image's shell interprets the script, unless the image has no
        shell or the script names a program that only the host has. In that case the host's shell interprets it, and
        each of the image's programs is started through the launcher. `verb` is the launcher's subcommand, `run` or
        `exec`.
        """
        import shlex
        import shutil

        launch, bare = launcher(self.base, verb), _QUOTED.sub(_blanked, script)
        if not script.strip():
            return launch
        words = [match for match in _PROGRAM.finditer(bare) if match[1] not in _BUILT_IN]
        inside = [word for word in words if self.has(word[1]) or self.is_entrypoint(word[1])]
        is_plain = not re.search(r"[;&|<>()*?~\n]", bare.strip()) and not re.search(r"[$`#]|\\\n", script)
        if inside and is_plain and bare[: inside[0].start(1)].strip() in ("", "exec"):
            return [*launch, *shlex.split(script[inside[0].start(1) :])]
        on_host = any(self.is_entrypoint(word[1]) if word in inside else shutil.which(word[1]) for word in words)
        if self.has("sh") and not on_host:
            return [*launch, "sh", "-c", script]
        for word in reversed(inside):
            script = f"{script[: word.start(1)]}{shlex.join(launch)} {script[word.start(1) :]}"
        return ["sh", "-c", script]


def _lab_addresses() -> list[str]:
    """Returns this lab host's current IPv4 address in a list. Empty on other hosts, which may have many interfaces."""
    import socket

    if not os.path.isdir(SHARED):
        return []
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock, contextlib.suppress(OSError):
        request = fcntl.ioctl(sock, _SIOCGIFADDR, b"eth0".ljust(40, b"\0"))
        return [socket.inet_ntoa(request[20:24])]
    return []


def _blanked(quoted: re.Match[str]) -> str:
    """Returns filler of the same length as a quoted string, escape or comment, so that no program is found in it."""
    return (" " if quoted[0].startswith(("#", "\\\n")) else "%") * len(quoted[0])


def _absolute(path: str) -> str:
    """Returns the path normalized, with exactly one leading slash."""
    return "/" + os.path.normpath(f"/{path}").lstrip("/")


def _load(path: str) -> Any:
    """Reads a JSON file."""
    with open(path, encoding="utf-8") as file:
        return json.load(file)


def _save(path: str, value: object) -> None:
    """Writes a JSON file atomically."""
    with open(f"{path}.new", "w", encoding="utf-8") as file:
        json.dump(value, file)
    os.replace(f"{path}.new", path)


def _write(files: dict[str, str | None], root: str) -> str:
    """Creates the files below `root`, and returns `root`. Each content is Base64, or None for a folder."""
    for name, content in files.items():
        path = os.path.normpath(os.path.join(root, name))
        os.makedirs(path if content is None else os.path.dirname(path), exist_ok=True)
        if content is not None:
            with open(path, "wb") as file:
                file.write(binascii.a2b_base64(content))
    return root


def launcher(base: str, verb: str) -> list[str]:
    """Returns the command that runs this program with the subcommand `verb`, for the run folder `base`.

    The command imports this file, because Python caches the bytecode of a module but not of a script.
    """
    code = "import sys; sys.path.insert(0, sys.argv[1]); import container_on_host as c; c.main(*sys.argv[1:])"
    return ["python3", "-I", "-S", "-c", code, base, verb]


def layers(base: str, name: str) -> tuple[str, str]:
    """Returns the paths of the container's writable layer, and of the root file system of the image `name`."""
    return f"{base}/{DATA_DIR}/layer", f"{base}/programs/{name}/rootfs"


def added_variables() -> dict[str, str]:
    """Returns the environment variables that a shell on the host added for this command, to pass into the container."""
    known = {*os.environ.get(HOST_VARIABLES, " ".join(os.environ)).split(), HOST_VARIABLES}
    known |= {"PWD", "OLDPWD", "SHLVL", "_", "LC_CTYPE"}  # the shell and Python set these themselves
    return {name: value for name, value in os.environ.items() if name not in known}


# ---- processes and mounts --------------------------------------------------------------------------------------------


def _libc(function: str, *arguments: Any) -> None:
    """Calls a function of the C library, and raises OSError if it fails."""
    if getattr(ctypes.CDLL(None, use_errno=True), function)(*arguments) < 0:
        raise OSError(ctypes.get_errno(), f"{function}: {os.strerror(ctypes.get_errno())}")


def _mount(kind: str, target: str, flags: int = 0, options: str = "") -> None:
    """Mounts a file system of the type `kind` on `target`."""
    _libc("mount", kind.encode(), os.fsencode(target), kind.encode(), ctypes.c_ulong(flags), os.fsencode(options))


def keep_mounts_private() -> None:
    """Moves this process into a new mount namespace, so that its mounts disappear with its last descendant.

    It also covers /sys/fs/cgroup with a tmpfs for crun, because only the machine's real root could use the cgroups.
    """
    _libc("unshare", _CLONE_NEWNS)
    _mount("none", "/", _MS_REC | _MS_SLAVE)
    _mount("tmpfs", "/sys/fs/cgroup")


def _spawn(argv: Sequence[str], streams: dict[int, int], is_helper: bool = False) -> int:
    """Starts a program of the host, and returns its process ID.

    `streams` maps the child's descriptor numbers to the descriptors that replace them. With `is_helper`, the child gets
    its own session, and the mark by which faults know to leave it alone.
    """
    pid = os.fork()
    if pid:
        return pid
    try:
        for number, descriptor in streams.items():
            os.dup2(descriptor, number)
        if is_helper:
            resource.setrlimit(RLIMIT_LOCKS, (HELPER_MARK, resource.getrlimit(RLIMIT_LOCKS)[1]))
            os.setsid()
        # Python or the injector ignores these signals, and the program would inherit that.
        for number in (signal.SIGPIPE, signal.SIGXFSZ, signal.SIGHUP, signal.SIGINT):
            signal.signal(number, signal.SIG_DFL)
        os.execvpe(argv[0], list(argv), {"PATH": f"{os.environ.get('PATH', '')}:{PATH}", "LC_ALL": "C"})
    except OSError as error:
        print(f"{argv[0]}: {error.strerror}", file=sys.stderr, flush=True)
    finally:
        os._exit(FAILED)


def _wait(pid: int) -> int:
    """Waits for a child process, and returns its exit status, or the negated number of the signal that killed it."""
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])


def _stat(pid: int) -> list[bytes]:
    """Returns the fields of /proc/PID/stat that follow the command name."""
    with open(f"/proc/{pid}/stat", "rb") as file:
        return file.read().rpartition(b")")[2].split()


def _identity(pid: int) -> list[int]:
    """Returns the process's ID and start time, which together identify it even if the ID is reused."""
    return [pid, int(_stat(pid)[19])]


def _crun(folder: str, program: str = "crun") -> list[str]:
    """Returns the start of a crun command that keeps its state in `folder`, and does not use cgroups."""
    return [program, "--root", f"{folder}/crun", "--cgroup-manager", "disabled"]


def _bind(source: str, target: str, *, read_only: bool) -> dict[str, Any]:
    """Returns the OCI mount entry that bind-mounts `source` on `target`."""
    # A writable folder comes with the mounts below it, such as the small file system that `disk-full` fills.
    options = ["bind", "nodev", "ro"] if read_only else ["rbind", "nodev", "rw"]
    return {"destination": target, "type": "bind", "source": source, "options": options}


def _file_system(kind: str, target: str, *options: str) -> dict[str, Any]:
    """Returns the OCI mount entry for a new file system of the type `kind`, such as proc or tmpfs."""
    return {"destination": target, "type": kind, "source": kind, "options": ["nosuid", *options]}


def _tmpfs(target: str, options: Sequence[str], covered: str) -> dict[str, Any]:
    """Returns the OCI mount entry for a tmpfs with Docker's defaults, except that the default size is 1 GB.

    It gets the mode of `covered`, the folder that the mount hides.
    """
    mode = stat.S_IMODE(os.stat(covered).st_mode) if os.path.isdir(covered) else 0o1777
    values = {"mode": f"{mode:o}", "size": "1g", **dict(option.split("=") for option in options if "=" in option)}
    flags = ["nodev", "exec" if "exec" in options else "noexec", "ro" if "ro" in options else "rw"]
    return _file_system("tmpfs", target, *flags, *(f"{name}={value}" for name, value in values.items()))


def _are_low_ports_open() -> bool:
    """Returns True if unprivileged users may listen on all ports, including those below 1024."""
    with contextlib.suppress(OSError), open("/proc/sys/net/ipv4/ip_unprivileged_port_start", "rb") as file:
        return int(file.readline()) == 0
    return False


def _capabilities(added: Sequence[str], dropped: Sequence[str]) -> dict[str, list[str]]:
    """Returns the capability sets of process 1, given `cap_add` and `cap_drop`.

    A host that is itself a container may not have some of the requested capabilities, and those are left out.
    """
    kept = [] if "ALL" in dropped else [name for name in DEFAULT_CAPABILITIES if name not in dropped]
    prctl = ctypes.CDLL(None).prctl
    granted = [
        f"CAP_{name}"
        for name, bit in ALLOWED_CAPABILITIES.items()
        if name in (*kept, *added) and prctl(_PR_CAPBSET_READ, ctypes.c_ulong(bit)) == 1
    ]
    # Docker opens the low ports to every user with a sysctl, and so does a lab.  On other hosts we change no sysctl.
    for_every_user = [] if _are_low_ports_open() else ["CAP_NET_BIND_SERVICE"]
    return {
        **dict.fromkeys(("bounding", "effective", "permitted"), sorted({*granted, *for_every_user})),
        **dict.fromkeys(("inheritable", "ambient"), for_every_user),
    }


def _limits(wanted: dict[str, list[int]]) -> Iterator[dict[str, Any]]:
    """Yields the OCI entries for these ulimits, capped at the host's hard limits, which nobody in a lab can raise."""
    for name, pair in {"nofile": [-1, -1], **wanted}.items():
        if hasattr(resource, kind := f"RLIMIT_{name.upper()}"):
            highest = resource.getrlimit(getattr(resource, kind))[1] % 2**64
            soft, hard = (min(value % 2**64, highest) for value in pair)
            yield {"type": kind, "soft": min(soft, hard), "hard": hard}


# ---- one start of the container --------------------------------------------------------------------------------------


class ContainerLauncher:
    """Starts a container once, and waits for it to exit. Its methods raise NotStarted and OSError."""

    def __init__(self, setup: Setup) -> None:
        self._setup, self._folder = setup, setup.folder
        self._root = f"{setup.folder}/root"
        self._status: dict[str, Any] = {}
        self._streams: dict[int, int] = {}

    def run(self, argv: Sequence[str]) -> int:
        """Runs the container until process 1 exits. Returns the exit status, or the negated number of the signal."""
        self._await_predecessor()
        self._hold_names()
        relay = self._relay_output()
        self._mount_root()
        _save(f"{self._folder}/config.json", self._bundle(argv))
        _libc("prctl", _PR_SET_CHILD_SUBREAPER, *map(ctypes.c_ulong, (1, 0, 0, 0)))
        self._call("rm", "-rf", f"{self._folder}/crun")
        self._crun("create", "--no-new-keyring", "--bundle", self._folder, "--pid-file", f"{self._folder}/pid")
        pid = _load(f"{self._folder}/pid")
        init = _identity(pid)
        self._crun("start")
        stop_signal = self._setup.config["stop_signal"] or self._setup.image.get("StopSignal") or "SIGTERM"
        self._report(init=init, stop_signal=signal_number(stop_signal), path=os.environ.get("PATH", ""))
        for descriptor in set(self._streams.values()):
            os.close(descriptor)
        status = _wait(pid)
        if relay:
            _wait(relay)
        return status

    def _report(self, **fields: Any) -> None:
        """Adds the fields to status.json, which the injector reads."""
        self._status.update(fields)
        _save(f"{self._folder}/status.json", self._status)

    def _await_predecessor(self) -> None:
        """Waits for the previous launcher to exit, then locks the container's folder and resets status.json."""
        os.makedirs(self._root, exist_ok=True)
        os.chmod(self._folder, 0o700)  # a container can leave setuid programs in there
        lock, until = os.open(self._folder, os.O_RDONLY), time.monotonic() + PREDECESSOR_S
        while time.monotonic() < until:
            with contextlib.suppress(BlockingIOError):
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)  # never closed, so it is held until we exit
                self._report()
                return
            time.sleep(0.01)
        raise NotStarted("the container is already running; `start` can run only one of the image's programs at a time")

    def _hold_names(self) -> None:
        """Tells the lab's resolvers that the container runs, by a lock that lasts until we exit, however we do."""
        if host := self._setup.config["dns_host"]:
            os.makedirs(CONTAINERS, exist_ok=True)
            # It is locked before it gets its name, or a resolver would take a starting container for a stopped one.
            partial = f"{CONTAINERS}/.{host}"
            fcntl.flock(os.open(partial, os.O_CREAT | os.O_RDONLY, 0o644), fcntl.LOCK_EX)
            os.replace(partial, f"{CONTAINERS}/{host}")

    def _relay_output(self) -> int:
        """Starts a helper that copies the container's output from a pipe to our log file, and returns its process ID.

        Without the pipe, `echo > /dev/stdout` in the container would truncate the log. Returns 0, and starts nothing,
        if our output does not go to exactly one regular file.
        """
        numbers = [number for number in (1, 2) if stat.S_ISREG(os.fstat(number).st_mode)]
        if not numbers or not os.path.sameopenfile(numbers[0], numbers[-1]):
            return 0
        reading, writing = os.pipe()
        os.fchmod(writing, 0o666)  # for whichever user opens /dev/stdout again
        argv = [sys.executable, "-BIS", os.path.abspath(__file__), "relay"]
        relay = _spawn(argv, {0: reading, 1: numbers[0]}, is_helper=True)
        os.close(reading)
        self._streams = dict.fromkeys(numbers, writing)
        self._report(relay=_identity(relay))
        return relay

    def _call(self, *argv: str) -> None:
        """Runs a program of the host. If it fails, raises NotStarted with the first line of its standard error."""
        reading, writing = os.pipe()
        pid = _spawn(argv, {2: writing})
        os.close(writing)
        with open(reading, errors="replace") as errors:
            message = errors.read()
        if _wait(pid):
            raise NotStarted(message.partition("\n")[0] or f"{argv[0]} failed")

    def _crun(self, *arguments: str) -> None:
        """Runs a crun subcommand on the container, and raises NotStarted if it fails.

        crun's standard error becomes the container's, so crun's own errors are read from a log file.
        """
        log = f"{self._folder}/crun.log"
        open(log, "w").close()
        options = ["--log", f"file:{log}", "--log-format", "json"]
        if status := _wait(_spawn([*_crun(self._folder), *options, *arguments, "server"], self._streams)):
            with open(log, errors="replace") as lines:
                message = [f"crun ended with status {status}", *re.findall(r'"msg":"(.*?)","level"', lines.read())][-1]
            if "executable file" in message and "not found" in message:
                raise NotStarted(message, NOT_FOUND)
            raise NotStarted(message, NOT_EXECUTABLE if "executable" in message else FAILED)

    def _mount_root(self) -> None:
        """Mounts the container's root file system: an overlay of the writable layer on the image.

        It first changes to the container's folder, and enters a new mount namespace.
        """
        os.chdir(self._folder)  # use relative paths: mount options cannot contain a comma, but this path may
        for name in ("data/layer", "data/work", "data/volumes", "fixed"):
            os.makedirs(name, exist_ok=True)
        keep_mounts_private()
        lower = re.sub(r"[,:\\]", r"\\\g<0>", self._setup.rootfs)
        _mount("overlay", self._root, _MS_NODEV, f"lowerdir={lower},upperdir=data/layer,workdir=data/work,userxattr")
        with contextlib.suppress(OSError):  # it exists already, or the disk is full
            os.close(os.open(f"{self._root}/.dockerenv", os.O_CREAT | os.O_EXCL, 0o755))

    def _bundle(self, argv: Sequence[str]) -> dict[str, Any]:
        """Returns the container's `config.json` (OCI runtime specification), and creates the volumes that it mounts."""
        setup, arguments = self._setup, self._setup.arguments(argv)
        if not arguments:
            raise NotStarted("the image has no default command, and no command was given", NOT_FOUND)
        config = setup.config
        user, home = look_up_user(self._root, config["user"] or setup.image.get("User") or "", config["group_add"])
        environment = {"HOME": home, **setup.environment, **added_variables()}
        mounts = [*self._usual_mounts(), *(self._volume(volume, user) for volume in setup.volumes())]
        os.makedirs(resolve(self._root, setup.cwd), exist_ok=True)
        process = {
            "args": [INIT, "--", *arguments] if config["init"] else arguments,
            "env": [f"{name}={value}" for name, value in environment.items()],
            "cwd": setup.cwd,
            "user": user,
            "rlimits": list(_limits(config["ulimits"])),
            "capabilities": _capabilities(config["cap_add"], config["cap_drop"]),
            "noNewPrivileges": config["no_new_privileges"],
        }
        linux = {
            "namespaces": [{"type": kind} for kind in ("mount", "pid", "uts", "ipc")],
            "maskedPaths": [*MASKED, "/sys/firmware"],
            "readonlyPaths": READ_ONLY,
            "seccomp": {
                "defaultAction": "SCMP_ACT_ALLOW",
                "flags": ["SECCOMP_FILTER_FLAG_SPEC_ALLOW"],
                "syscalls": [
                    {**rule, "action": "SCMP_ACT_ERRNO"} for rule in (*DOCKER_SECCOMP_RULES, *FIREWALL_SECCOMP_RULES)
                ],
            },
        }
        return {
            "ociVersion": "1.0.2",
            "root": {"path": self._root, "readonly": config["read_only"]},
            "hostname": setup.hostname,
            **({"domainname": config["domainname"]} if config["domainname"] else {}),
            "process": process,
            "mounts": sorted(mounts, key=lambda mount: mount["destination"].count("/")),
            "linux": linux,
        }

    def _usual_mounts(self) -> list[dict[str, Any]]:
        """Writes the generated files for /etc, and returns the mounts that every container has, such as /proc."""
        config, etc_files = self._setup.config, self._setup.etc_files()
        for name, content in etc_files.items():
            with open(f"{name}.new", "wb") as file:  # the last start may have changed the old file's owner or mode
                file.write(content)
            os.replace(f"{name}.new", name)
        return [
            _file_system("proc", "/proc", "noexec", "nodev"),
            _file_system("tmpfs", "/dev", "mode=755", "size=64m"),
            _file_system("devpts", "/dev/pts", "noexec", "newinstance", "ptmxmode=0666", "mode=0620"),
            _file_system("tmpfs", "/dev/shm", "noexec", "nodev", "mode=1777", f"size={config['shm_size'] or '64m'}"),
            _file_system("mqueue", "/dev/mqueue", "noexec", "nodev"),
            _file_system("sysfs", "/sys", "noexec", "nodev", "ro"),
            *(_bind(f"{self._folder}/{name}", f"/etc/{name}", read_only=config["read_only"]) for name in etc_files),
        ]

    def _volume(self, volume: dict[str, Any], user: dict[str, Any]) -> dict[str, Any]:
        """Returns the OCI mount entry for a volume. Creates the volume at the first start and after a wipe."""
        target, read_only = volume["target"], bool(volume.get("read_only"))
        if not os.path.exists(real := resolve(self._root, target)):
            target = real[len(self._root) :]  # crun does not create what a link leads to
        if volume.get("tmpfs"):
            return _tmpfs(target, volume["tmpfs_options"], real)
        source = volume.get("upload") and os.path.realpath(f"{self._setup.base}/programs/{volume['upload']}")
        name = target[1:].replace("%", "%25").replace("/", "%2F")[-200:]
        if volume.get("files"):
            source = _write(volume["files"], f"{self._folder}/sources/{name}")
        is_data = not (read_only or os.path.isfile(source or resolve(self._root, target)))
        own = f"{self._folder}/{'data/volumes' if is_data else 'fixed'}/{name}"
        shared = volume.get("name") and f"{SHARED}/volume-{volume['name'].replace('/', '%2F')[-200:]}"
        path = os.path.join(self._setup.base, shared or volume.get("host_path") or own)
        if volume.get("nocopy"):
            os.makedirs(path, exist_ok=True)
        elif not os.path.exists(path):
            self._create(path, source or resolve(self._root, target), volume.get("attributes"), user)
        elif shared and "attributes" not in volume and _is_unused(path) and os.path.isdir(resolve(self._root, target)):
            # The container that came first had nothing there.  Docker fills an empty volume from any image.
            self._call("cp", "-a", "--no-preserve=xattr", "--", f"{resolve(self._root, target)}/.", path)
        return _bind(os.path.realpath(path), target, read_only=read_only)

    def _create(self, path: str, source: str, attributes: dict[str, list[int]] | None, user: dict[str, Any]) -> None:
        """Creates a volume at `path` atomically, as a copy of `source` or else as an empty folder.

        For files that the user supplied, `attributes` maps paths to a mode, UID and GID, where -1 stands for the
        container's `user`. It is None for files from the image, and empty if the user's source does not exist.
        """
        partial = f"{path}.{os.uname().nodename}.tmp"
        self._call("rm", "-rf", partial)
        os.makedirs(os.path.dirname(path), exist_ok=True)
        if os.path.exists(source) and (attributes is None or attributes):
            self._call("cp", "-a", "--no-preserve=xattr", "--", source, partial)
        else:
            os.mkdir(partial, 0o755)
        if attributes is not None:
            self._call("chown", "-hR", f"{user['uid']}:{user['gid']}", partial)
        for name, (mode, uid, gid) in (attributes or {}).items():
            if os.path.exists(file := resolve(partial, name) if name != "." else partial):
                with contextlib.suppress(OSError):  # a lab has only 65,536 ids
                    os.chown(file, uid, gid)
                os.chmod(file, mode)
        try:
            os.rename(partial, path)
        except OSError:
            if not os.path.exists(path):  # otherwise another host created this shared volume first
                raise


def _is_unused(folder: str) -> bool:
    """Returns True if the folder is empty, and still has the owner and mode that root's `mkdir` gave it."""
    status = os.stat(folder)
    return (status.st_uid, status.st_gid, status.st_mode) == (0, 0, stat.S_IFDIR | 0o755) and not os.listdir(folder)


def run(base: str, argv: Sequence[str]) -> int:
    """Runs the container, and returns its exit status or the negated number of the signal that killed it.

    If it cannot be started, this prints why. The status is then 127 or 126 if the image does not have what was asked
    for. For any other failure it is 125, and the reason is also saved in status.json.
    """
    os.umask(0o022)
    try:
        return ContainerLauncher(Setup(base)).run(argv)
    except (NotStarted, OSError, ValueError, TypeError, AttributeError) as error:  # an image.json may hold anything
        status = error.status if isinstance(error, NotStarted) else FAILED
        print(f"{NOT_STARTED}{error}", file=sys.stderr, flush=True)
        if status == FAILED:
            os.makedirs(os.path.join(base, FOLDER), exist_ok=True)
            _save(os.path.join(base, FOLDER, "status.json"), {"failed": str(error)})
        return status


# ---- other commands in the container ---------------------------------------------------------------------------------


def _running(base: str) -> dict[str, Any]:
    """Returns the content of status.json. Raises OSError or KeyError if the container is not running."""
    status: dict[str, Any] = _load(os.path.join(base, FOLDER, "status.json"))
    if _identity(status["init"][0]) != status["init"]:
        raise ProcessLookupError
    return status


def execute(base: str, argv: Sequence[str]) -> int:
    """Runs a command in the running container, like `docker exec`, and returns its exit status.

    The command must die with this process, but crun gives it a session of its own. So a forked watcher kills the
    command when this process dies.
    """
    try:
        os.environ["PATH"] = _running(base)["path"]
    except (OSError, KeyError):
        print("the container is not running", file=sys.stderr)
        return FAILED
    caller, alive = os.pipe()
    if watcher := os.fork():
        return _wait(watcher)
    os.close(alive)
    os.setsid()
    return _watch(os.path.join(base, FOLDER), argv, caller)


def _watch(folder: str, argv: Sequence[str], caller: int) -> int:
    """Runs the command with `crun exec`, and returns its exit status. Kills it if the pipe `caller` is closed first.

    This process outlives crun, and crun outlives the command, because a container cannot exit while one of its
    processes has not been reaped.
    """
    import select

    keep_mounts_private()
    bundle, pid_file = _load(f"{folder}/config.json"), f"{folder}/crun/exec-{os.getpid()}"
    process = bundle["process"]
    variables = dict(entry.split("=", 1) for entry in process["env"])
    environment = [f"{name}={value}" for name, value in {**variables, **added_variables()}.items()]
    cwd = os.path.join(os.path.dirname(folder), "data")  # a system file's working directory, if the container has it
    cwd = cwd if any(mount["destination"] == cwd for mount in bundle["mounts"]) else process["cwd"]
    _save(f"{pid_file}.json", {**process, "cwd": cwd, "args": list(argv), "env": environment})
    ended, on_signal = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
    signal.set_wakeup_fd(on_signal)
    signal.signal(signal.SIGCHLD, lambda *_: None)
    options = ["--process", f"{pid_file}.json", "--pid-file", pid_file]
    crun = _spawn([*_crun(folder), "exec", *options, "server"], {}, is_helper=True)
    readable = select.select([ended, caller], [], [])[0]
    while ended not in readable:
        with contextlib.suppress(OSError, ValueError):
            os.killpg(os.getpgid(_load(pid_file)), signal.SIGKILL)
        readable = select.select([ended], [], [], 0.02)[0]
    for path in (pid_file, f"{pid_file}.json"):
        with contextlib.suppress(OSError):
            os.unlink(path)
    return _wait(crun)


def follow(base: str, argv: Sequence[str]) -> int:
    """Prints a growing file forever, like `tail -F`. `argv` is the folder, the file's name, and the starting offset.

    Unlike `tail`, it does not follow a symlink out of the folder, which would let a container expose any file of the
    host.
    """
    folder, path, offset, inode = argv[0], argv[0] + argv[1], int(argv[2]), None
    while True:
        with contextlib.suppress(OSError), contextlib.ExitStack() as stack:
            stack.callback(os.close, held := os.open(path, os.O_PATH))
            link, status = f"/proc/self/fd/{held}", os.fstat(held)
            if os.readlink(link).startswith(folder) and stat.S_ISREG(status.st_mode):
                offset = offset if inode in (None, status.st_ino) and offset <= status.st_size else 0
                inode, file = status.st_ino, stack.enter_context(open(link, "rb"))
                while chunk := os.pread(file.fileno(), 1 << 16, offset):
                    offset += os.write(1, chunk)
        time.sleep(FOLLOW_PERIOD_S)


class Flood:
    """Drops log lines that repeat too often. A rare line, such as a role change, always passes."""

    def __init__(self) -> None:
        self._partial = b""
        self._counts: dict[bytes, int] = {}
        self._until = 0.0

    def thinned(self, chunk: bytes) -> bytes:
        """Takes the next chunk of output, and returns the complete lines to keep. An empty chunk flushes the rest."""
        if time.monotonic() > self._until:
            self._counts, self._until = {}, time.monotonic() + REPEATS_PERIOD_S
        *lines, self._partial = (self._partial + chunk).split(b"\n")
        kept = []
        for line in lines:
            shape = line.translate(None, b"0123456789")
            count = self._counts[shape] = self._counts.get(shape, 0) + 1
            if count <= REPEATS_MAX:
                kept.append(line + b"\n")
            if count == REPEATS_MAX:
                kept.append(b"(Onethrone suppresses repeats of the previous line for up to %d s)\n" % REPEATS_PERIOD_S)
        if not chunk or len(self._partial) > CHUNK_BYTES:
            kept.append(self._partial)
            self._partial = b""
        return b"".join(kept)


def copy_output(base: str, argv: Sequence[str]) -> int:
    """Copies the container's output from standard input to the log, dropping floods.

    It keeps draining the pipe even if the log cannot be written, so that the container never blocks.
    """
    flood, is_open = Flood(), True
    while is_open:
        chunk, size = os.read(0, CHUNK_BYTES), os.fstat(1).st_size
        is_open = bool(chunk)
        if size > FLOOD_BYTES:
            chunk = flood.thinned(chunk)
        with contextlib.suppress(OSError):
            while chunk:
                chunk = chunk[os.write(1, chunk) :]
    return 0


def main(base: str, verb: str, *argv: str) -> NoReturn:
    """Runs the subcommand `verb`, and exits with its status, or dies of the signal that killed its command."""
    status = {"run": run, "exec": execute, "follow": follow, "relay": copy_output}[verb](base, argv)
    sys.stderr.flush()
    if status < 0:  # die of the same signal
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        with contextlib.suppress(OSError):
            signal.signal(-status, signal.SIG_DFL)
        os.kill(os.getpid(), -status)
    os._exit(status if status >= 0 else 128 - status)


if __name__ == "__main__":
    main(os.path.dirname(os.path.abspath(__file__)), *sys.argv[1:])
