"""Three real sshds, keys, certificates and agents, and what became of a try to log in, as the servers saw it.

`main` has host keys of three types, `gate` is a jump host, `signed` shows a host certificate and takes certificates
alone.  A config is tried by OpenSSH itself, which is the oracle, or by one of our transports.
"""

from __future__ import annotations

import contextlib
import getpass
import os
import pwd
import re
import socket
import subprocess
import sys
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from paramiko import HostKeys

from onethrone.harness import HarnessError, UsageError
from onethrone.harness.hosts.ssh import SshTransport
from onethrone.harness.hosts.ssh.remote import Remote
from tests.support.sshd import DEADLINE_S, PORT, Sshd, make_key

_SSHD = ("LogLevel DEBUG", "MaxAuthTries 6", "MaxStartups 100")
_PASS_FD = """
import socket, sys
sock = socket.create_connection((sys.argv[1], int(sys.argv[2])))
socket.send_fds(socket.socket(fileno=1), [b"x"], [sock.fileno()])
"""


def listens(path: Path) -> bool:
    """An agent's socket is there a moment before it takes connections."""
    with socket.socket(socket.AF_UNIX) as sock:
        return sock.connect_ex(str(path)) == 0


@dataclass(frozen=True)
class Seen:
    """What became of a try.  The trail: each server that let us in, its host key's algorithm, user, from where, key."""

    connected: bool
    trail: tuple[str, ...] = ()
    saved: tuple[str, ...] = ()
    """The known_hosts file afterwards; of a hashed name only that it is one."""
    output: str = field(default="", compare=False)


class World:
    """The servers and files.  Everything lies below `directory`."""

    def __init__(self, directory: Path, stack: contextlib.ExitStack) -> None:
        self.directory = directory
        self.stack = stack
        self.keys = directory / "my keys"
        self.keys.mkdir()
        self.values = {"dir": str(directory), "keys": str(self.keys), "port": str(PORT), "me": getpass.getuser()}
        self.values["python"] = sys.executable
        (directory / "pass_fd.py").write_text(_PASS_FD)
        self.values["home"] = "~/" + os.path.relpath(directory, pwd.getpwuid(os.getuid()).pw_dir)
        self._make_keys()
        self.servers = {
            "main": self._serve("main", f"HostKey {directory}/host_ecdsa", f"HostKey {directory}/host_rsa"),
            "gate": self._serve("gate", "PubkeyAcceptedAlgorithms ssh-ed25519,ecdsa-sha2-nistp256,rsa-sha2-256"),
            "signed": self._serve(
                "signed",
                f"HostKey {directory}/host_signed",
                f"HostCertificate {directory}/host_signed-cert.pub",
                f"TrustedUserCAKeys {directory}/ca.pub",
                "AuthorizedKeysFile none",
            ),
        }
        for name, server in self.servers.items():
            self.values[name] = server.address
            self.values[f"{name}_key"] = " ".join((server.directory / "host_key.pub").read_text().split()[:2])
        self.values["signed_key"] = self.values["host_signed"]  # the first that its sshd_config names
        self.values["hashed"] = HostKeys.hash_host("[{main}]:{port}".format_map(self.values))
        self.values["other_bad"] = self.values["other"][:-8]
        (self.keys / "included").write_text(self.fill("Host t\n HostName {main}\n"))
        (directory / "known_by_command").write_text(self.fill("[{main}]:{port} {main_key}\n"))
        self.values["net"] = self.values["main"].rpartition(".")[0]
        self.values["part"] = self.values["net"].rpartition(".")[0]
        self._start_agents()

    def _serve(self, name: str, *settings: str) -> Sshd:
        path = self.directory / name
        path.mkdir()
        allowed = f"AuthorizedKeysFile {self.directory}/authorized_keys"
        return self.stack.enter_context(Sshd(path, *_SSHD, *settings, allowed))

    def _make_keys(self) -> None:
        here = self.directory
        for name in (
            "host_ecdsa",
            "host_rsa",
            "host_signed",
            "ca",
            "right",
            "pem",
            "ecdsa",
            "locked",
            "open",
            "id",
            "other",
        ):
            kind = {"host_ecdsa": "ecdsa", "ecdsa": "ecdsa", "host_rsa": "rsa", "pem": "rsa"}.get(name, "ed25519")
            self._keygen(
                "-t",
                kind,
                *(["-b", "2048"] if kind == "rsa" else []),
                "-N",
                "secret" if name == "locked" else "",
                "-f",
                str(here / name),
            )
            self.values[name] = " ".join((here / f"{name}.pub").read_text().split()[:2])
        self._keygen("-p", "-N", "", "-m", "PEM", "-f", str(here / "pem"))
        self._keygen("-s", str(here / "ca"), "-I", "host", "-h", "-n", "signed.lan", str(here / "host_signed.pub"))
        for name in ("right", "pem", "ecdsa", "locked", "open"):
            with (here / "authorized_keys").open("a") as file:
                file.write(self.values[name] + "\n")
        (here / "open").chmod(0o644)
        me = self.values["me"]
        # id: its certificate lies beside it as well as elsewhere; id2: only elsewhere; id3: for somebody else.
        for name, principal in (("id", me), ("id2", me), ("id3", "somebody")):
            if name != "id":
                self._keygen("-t", "ed25519", "-N", "", "-f", str(here / name))
            self._keygen("-s", str(here / "ca"), "-I", name, "-n", principal, str(here / f"{name}.pub"))
        for name in ("ecdsa", "pem"):
            self._keygen("-s", str(here / "ca"), "-I", name, "-n", me, str(here / f"{name}.pub"))
            (here / f"{name}-cert.pub").rename(here / f"signed_{name}.pub")
        (here / "id2-cert.pub").rename(here / "signed2.pub")
        (here / "id3-cert.pub").rename(here / "signed3.pub")
        copies = [f"by-t-{PORT}-{me}", f"uid-{os.getuid()}-{me}", "50%", "aliased"]
        for target in (*(here / name for name in copies), self.keys / "right", here / "pem.gone"):
            target.write_bytes((here / ("pem" if target.name == "pem.gone" else "right")).read_bytes())
            target.chmod(0o600)
        for latin, key in ((b"m\xfcller", "right"), (b"d\xfcrer", "other")):
            path = here / os.fsdecode(latin)
            path.write_bytes((here / key).read_bytes())
            path.chmod(0o600)
        (self.keys / "only.pub").write_bytes((here / "right.pub").read_bytes())

    def _start_agents(self) -> None:
        """`crowded` holds nine keys, the right one last; `certified` a key with its certificate; `plain` one key."""
        self._keygen("-t", "ed25519", "-N", "", "-f", str(self.directory / "held"))
        self._keygen(
            "-s", str(self.directory / "ca"), "-I", "held", "-n", self.values["me"], str(self.directory / "held.pub")
        )
        unknown_keys = []
        for number in range(8):
            make_key(self.directory / f"unknown{number}")
            unknown_keys.append(f"unknown{number}")
        for name, held in {
            "crowded": [*unknown_keys, "right"],
            "certified": ["held"],
            "plain": ["id2"],
        }.items():
            path = self.keys / f"{name} agent"
            process = subprocess.Popen(
                ["ssh-agent", "-D", "-a", str(path)], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
            )
            self.stack.callback(process.wait, DEADLINE_S)
            self.stack.callback(process.kill)
            until = time.monotonic() + DEADLINE_S
            while not listens(path):
                assert time.monotonic() < until, "the agent did not start"
                time.sleep(0.01)
            for key in held:
                subprocess.run(
                    ["ssh-add", "-q", str(self.directory / key)],
                    check=True,
                    timeout=DEADLINE_S,
                    stdin=subprocess.DEVNULL,
                    env=os.environ | {"SSH_AUTH_SOCK": str(path)},
                )
        for removed in ("held", "held-cert.pub"):
            (self.directory / removed).unlink()

    @staticmethod
    def _keygen(*argv: str) -> None:
        command = ["ssh-keygen", "-q", *argv]
        subprocess.run(command, check=True, timeout=DEADLINE_S, stdin=subprocess.DEVNULL, capture_output=True)

    # --- tries --------------------------------------------------------------------------------------------------------

    def fill(self, template: str) -> str:
        """The template with our values for its {names}; its other braces stay."""
        return re.sub(r"\{(\w+)\}", lambda match: self.values.get(match[1], match[0]), template)

    def write(self, config: bytes, known: str) -> Path:
        """Write the config, and both known_hosts files with these lines."""
        path = self.directory / "config"
        path.write_bytes(config)
        for file in (self.directory / "known_hosts", self.keys / "known hosts"):
            file.write_bytes(known.encode("latin-1"))
        return path

    def oracle(self, config: Path, name: str, environment: Mapping[str, str]) -> Seen:
        """What OpenSSH makes of it."""
        offsets = self._log_offsets()
        done = subprocess.run(
            ["ssh", "-F", str(config), "-o", "BatchMode=yes", "-o", "ConnectTimeout=20", "-T", name, "echo in"],
            capture_output=True,
            timeout=DEADLINE_S,
            check=False,
            stdin=subprocess.DEVNULL,
            env=environment,
        )
        return self._seen(done.stdout == b"in\n", offsets, done.stderr.decode(errors="replace"))

    def ours(self, config: Path, name: str, transport: SshTransport) -> Seen:
        """What one of our transports makes of it."""
        offsets = self._log_offsets()
        try:
            with Remote(name, config, ssh=transport, connect_deadline_s=DEADLINE_S) as remote:
                return self._seen(remote.run("echo in").text == "in", offsets, "")
        except (HarnessError, UsageError) as error:
            return self._seen(False, offsets, str(error))

    def _log_offsets(self) -> dict[str, int]:
        return {name: (server.directory / "sshd.log").stat().st_size for name, server in self.servers.items()}

    def _seen(self, connected: bool, offsets: Mapping[str, int], output: str) -> Seen:
        known = (self.directory / "known_hosts").read_bytes().decode("latin-1")
        saved = tuple(re.sub(r"^\|1\|\S+", "|hashed|", line) for line in known.splitlines())
        if not connected:
            return Seen(False, (), saved, output)
        trail = []
        for name, server in self.servers.items():
            with (server.directory / "sshd.log").open(errors="replace") as log:
                log.seek(offsets[name])
                new = log.read()
            # OpenSSH asks for a certificate of the key where it can, and without its authority takes the key in it.
            algorithms = re.findall(r"kex: host key algorithm: (\S+?)(?:-cert-v01@openssh.com)?\s", new)
            for algorithm, (user, path, key) in zip(
                algorithms,
                re.findall(r"Accepted publickey for (\S+) from (\S+) port \d+ ssh2: ([^\r\n]*)", new),
                strict=False,
            ):
                trail.append(f"{name} {algorithm} {user} {path} {key}")
        return Seen(connected, tuple(trail), saved, output)
