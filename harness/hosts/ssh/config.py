"""What an OpenSSH config says about a host, for a transport that is not OpenSSH's own.

`ssh -G` is asked, because it alone knows Include, Match, canonical names and the defaults of this machine.  Its answer
is not final: OpenSSH expands names, falls back and selects after it.  The rules that follow it (OpenSSH 9.2;
tests/harness/hosts/ssh/test_oracle.py holds each of them against the real `ssh`):

1.  IdentityFile, CertificateFile and GlobalKnownHostsFile are printed as they were written.  OpenSSH expands `~`, then
    `${VARIABLE}` and `%` tokens.  The home directory is the password database's, not $HOME.
2.  Names of known_hosts files are printed on one line without quotes.  A name with a space is recognized by its file.
3.  The host in ProxyJump is in brackets if it consists of digits and dots.  It keeps its capitals, and its tokens are
    expanded for the host behind it.  User, port and the hops before it override the config's own settings for it.
4.  ProxyCommand knows the tokens %h %k %n %p %r, and runs in $SHELL.
5.  What this code does not support is in `only_openssh`, and is refused with the advice `--ssh openssh`.
"""

from __future__ import annotations

import os
import pwd
import re
import shlex
import shutil
import socket
import subprocess
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from onethrone.harness import Message, Option, UsageError

_SSH_G_DEADLINE_S = 20.0

OPENSSH_INSTEAD = Message(
    "To connect with OpenSSH instead, use ", Option("ssh", "openssh"), ' (in a plan: ssh = "openssh" under [hosts]).'
)
"""The advice wherever this code does less than OpenSSH."""

_ONLY_OPENSSH = {
    "bindinterface": "BindInterface",
    "checkhostip": "CheckHostIP",
    "knownhostscommand": "KnownHostsCommand",
    "pkcs11provider": "PKCS11Provider",
    "proxyusefdpass": "ProxyUseFdpass",
    "revokedhostkeys": "RevokedHostKeys",
}
_OFF = ("", "no", "none", "false")
_HOST_KEY_POLICIES = {"accept-new": "accept-new", "false": "no", "no": "no", "off": "no"}
_FAMILIES = {"inet": socket.AF_INET, "inet6": socket.AF_INET6}

Settings = Mapping[str, list[str]]
"""What `ssh -G` prints: by keyword, in lower case, its values."""


@dataclass(frozen=True)
class Jump:
    """The last host of a ProxyJump; `before` are the hops that lead to it."""

    host: str
    user: str = ""
    port: int = 0
    before: str = ""


@dataclass(frozen=True)
class Endpoint:
    """How to reach one host, and how to know that it is the one."""

    name: str
    hostname: str
    port: int
    user: str
    address_family: int
    bind_address: str
    identity_files: tuple[Path, ...]
    certificate_files: tuple[Path, ...]
    identities_only: bool
    agent: str
    """The socket of the agent to ask, "" for none."""
    proxy_command: str
    jump: Jump | None
    known_hosts: tuple[Path, ...]
    known_hosts_new: Path | None
    """Where a new host key is saved; None where OpenSSH has no file to save it in, and refuses it."""
    known_hosts_hashed: bool
    host_key_alias: str
    host_key_policy: str
    """`yes`: a key must be known.  `accept-new`, and `no`: an unknown key is saved."""
    trusts_loopback: bool
    algorithms: Mapping[str, tuple[str, ...]]
    """By keyword of the config, such as `ciphers`: what may be used, the best first."""
    only_openssh: tuple[str, ...]
    """What the config asks for and only OpenSSH supports."""
    ssh_config: Path | None
    """The config that says so; None is the user's own."""

    @property
    def host_key_names(self) -> tuple[str, ...]:
        """The names in known_hosts.  If the first has no key, OpenSSH looks for the bare name of the host."""
        if self.host_key_alias:
            return (self.host_key_alias,)
        return (self.hostname,) if self.port == 22 else (f"[{self.hostname}]:{self.port}", self.hostname)

    @property
    def command(self) -> str:
        """What a person types to log in there."""
        return login_command(self.name, self.ssh_config)


def login_command(name: str, ssh_config: Path | None) -> str:
    """What a person types to log in to this host."""
    return shlex.join(["ssh", *(["-F", str(ssh_config)] if ssh_config else []), name])


def check_name(name: str, ssh_config: Path | None) -> str:
    """The path of `ssh`.  UsageError for what is no name of a host, for a missing config, and without `ssh`."""
    if not name or name.startswith("-") or any(character.isspace() for character in name):
        raise UsageError(f"{name!r} is not a valid host name")
    if ssh_config is not None and not ssh_config.is_file():
        raise UsageError(
            "no such file", where=str(ssh_config), remedy="Specify the OpenSSH config that defines the hosts."
        )
    ssh = shutil.which("ssh")
    if ssh is None:
        raise UsageError("`ssh` is not installed on this machine", remedy="Install it (Debian: openssh-client).")
    return ssh


def resolve(name: str, ssh_config: Path | None = None, jump: Jump | None = None) -> Endpoint:
    """What `ssh -F ssh_config name` would use; without a file, the user's own config.

    As a jump host, what `jump` says about it comes before the config.  UsageError when the file is missing, or OpenSSH
    does not accept it (with OpenSSH's message, which names the line).
    """
    return _endpoint(name, read_settings(name, ssh_config, jump), ssh_config)


def read_settings(name: str, ssh_config: Path | None = None, jump: Jump | None = None) -> Settings:
    """What `ssh -G` says.  Raises UsageError as `resolve` does."""
    options = ["-F", str(ssh_config)] if ssh_config else []
    if jump is not None:
        options += ["-l", jump.user] if jump.user else []
        options += ["-p", str(jump.port)] if jump.port else []
        options += ["-J", jump.before] if jump.before else []
    return _run_ssh_g([check_name(name, ssh_config), "-G", *options, "--", name], ssh_config)


def _run_ssh_g(command: list[str], ssh_config: Path | None) -> Settings:
    where = str(ssh_config or "~/.ssh/config")
    try:
        result = subprocess.run(
            command, capture_output=True, timeout=_SSH_G_DEADLINE_S, check=False, stdin=subprocess.DEVNULL
        )
    except subprocess.TimeoutExpired:
        raise UsageError(
            f"`{shlex.join(command)}` timed out after {_SSH_G_DEADLINE_S:.0f} s",
            where=where,
            remedy="A `Match exec` command or a DNS lookup may be hanging. Try running the command by hand.",
        ) from None
    if result.returncode != 0:
        stderr = result.stderr.decode(errors="replace").strip()
        raise UsageError(stderr or f"`{shlex.join(command)}` failed", where=where)
    settings: dict[str, list[str]] = {}
    # A config may hold any bytes, such as a path in Latin-1; as file names they come out as they went in.
    for line in os.fsdecode(result.stdout).split("\n"):
        keyword, _, value = line.partition(" ")
        settings.setdefault(keyword.lower(), []).append(value)
    return settings


def _endpoint(name: str, settings: Settings, ssh_config: Path | None) -> Endpoint:
    def first(keyword: str) -> str:
        value = settings.get(keyword, [""])[0]
        return "" if value.lower() == "none" else value

    def comma_list(keyword: str) -> tuple[str, ...]:
        return tuple(word for word in first(keyword).split(",") if word)

    hostname, port, user = first("hostname") or name, int(first("port") or 22), first("user")
    alias = first("hostkeyalias")
    only_openssh = [
        display_name for keyword, display_name in _ONLY_OPENSSH.items() if first(keyword).lower() not in _OFF
    ]
    if first("pubkeyauthentication") in ("no", "false") or (
        (methods := comma_list("preferredauthentications")) and "publickey" not in methods
    ):
        only_openssh.append("logging in without a public key")

    requested_name = settings.get("host", [name])[0]
    tokens = {"h": hostname, "n": requested_name, "p": str(port), "r": user, "k": alias or requested_name}
    file_tokens = tokens | _machine_tokens()

    def paths(keyword: str) -> Iterator[Path]:
        for text in settings.get(keyword, []):
            if text.lower() == "none":
                continue
            if "%C" in text.replace("%%", ""):  # a hash whose parts differ among OpenSSH's versions
                only_openssh.append(f"%C in {keyword}")
            else:
                yield Path(expand(expand_home(text), file_tokens, variables=True))

    user_files = split_files(first("userknownhostsfile"))
    global_files = [Path(expand_home(str(path))) for path in split_files(first("globalknownhostsfile"))]
    proxy_jump = first("proxyjump")
    jump = parse_jump(proxy_jump, tokens) if proxy_jump else None
    if jump is not None and _needs_quoting(jump):
        only_openssh.append(f"ProxyJump {proxy_jump} (with special shell characters)")
    command = first("proxycommand")
    if command == "-":
        only_openssh.append("ProxyCommand -")
    return Endpoint(
        name=name,
        hostname=hostname,
        port=port,
        user=user,
        address_family=_FAMILIES.get(first("addressfamily"), socket.AF_UNSPEC),
        bind_address=first("bindaddress"),
        identity_files=tuple(paths("identityfile")),
        certificate_files=tuple(paths("certificatefile")),
        identities_only=first("identitiesonly") == "yes",
        agent=_agent(settings),
        proxy_command=expand(command, tokens),
        jump=jump,
        known_hosts=(*user_files, *global_files),
        known_hosts_new=user_files[0] if user_files else None,
        known_hosts_hashed=first("hashknownhosts") == "yes",
        host_key_alias=alias,
        host_key_policy=_HOST_KEY_POLICIES.get(first("stricthostkeychecking"), "yes"),
        trusts_loopback=first("nohostauthenticationforlocalhost") == "yes",
        algorithms={
            keyword: comma_list(keyword)
            for keyword in ("kexalgorithms", "ciphers", "macs", "hostkeyalgorithms", "pubkeyacceptedalgorithms")
        },
        only_openssh=tuple(only_openssh),
        ssh_config=ssh_config,
    )


def _needs_quoting(jump: Jump) -> bool:
    return any(word != shlex.quote(word) for word in (jump.host, jump.user, *jump.before.split(",")) if word)


def _agent(settings: Settings) -> str:
    value = settings.get("identityagent", ["SSH_AUTH_SOCK"])[0]
    if value.lower() == "none":
        return ""
    if value == "SSH_AUTH_SOCK" or value.startswith("$"):
        return os.environ.get(value.lstrip("$"), "")
    return value


# --- what OpenSSH does after `ssh -G` ---------------------------------------------------------------------------------


def parse_jump(text: str, tokens: Mapping[str, str]) -> Jump:
    """The last hop of a ProxyJump as `ssh -G` prints it, such as `a,me@[192.0.2.1]:2222`, with its tokens expanded."""
    before, _, last = text.rpartition(",")
    user, _, host_port = last.removeprefix("ssh://").rpartition("@")
    if host_port.startswith("["):
        host, _, port = host_port[1:].partition("]")
        port = port.removeprefix(":")
    else:
        host, _, port = host_port.partition(":")
    port = port.rstrip("/")
    if not host or (port and not port.isdecimal()):
        raise UsageError(
            f"ProxyJump {text} does not name a valid host", remedy="Write [user@]host[:port], with commas between hops."
        )
    return Jump(expand(host, tokens), expand(user, tokens), int(port or 0), expand(before, tokens))


def split_files(text: str) -> list[Path]:
    """The files in a line of `ssh -G`, which writes names with spaces without quotes.

    Of several readings the one with the longest name that exists holds.  Otherwise a word that starts neither with `/`
    nor with `~` continues the name before it.
    """
    words = text.split(" ") if text else []
    paths: list[Path] = []
    while words:
        length = next((n for n in range(len(words), 0, -1) if os.path.isfile(" ".join(words[:n]))), 0)
        if not length:
            length = next((n for n in range(1, len(words)) if words[n].startswith(("/", "~"))), len(words))
        paths.append(Path(" ".join(words[:length])))
        del words[:length]
    return paths


def expand(text: str, tokens: Mapping[str, str], *, variables: bool = False) -> str:
    """`%` tokens, and with `variables` also `${NAME}`, in one pass.  UsageError where OpenSSH gives up too."""

    def value(match: re.Match[str]) -> str:
        if match["token"] is not None:
            if match["token"] == "%":
                return "%"
            if match["token"] not in tokens:
                raise UsageError(
                    f"{text}: OpenSSH does not support %{match['token']} here", remedy="Write %% for a % sign."
                )
            return tokens[match["token"]]
        if not variables:
            return match[0]
        if not match["closed"]:
            raise UsageError(f"{text}: a }} is missing")
        if match["name"] not in os.environ:
            raise UsageError(
                f"{text}: the environment variable {match['name']} is not set", remedy=f"Export {match['name']} first."
            )
        return os.environ[match["name"]]

    return re.sub(r"%(?P<token>.?)|\$\{(?P<name>[^}]*)(?P<closed>\}?)", value, text, flags=re.DOTALL)


def expand_home(text: str) -> str:
    """`~` and `~user` at the beginning of a path: the home directory in the password database.  Raises UsageError."""
    if not text.startswith("~"):
        return text
    user, _, rest = text[1:].partition("/")
    try:
        home = pwd.getpwnam(user).pw_dir if user else _me().pw_dir
    except KeyError:
        raise UsageError(f"{text}: unknown user {user}") from None
    return os.path.join(home, rest.lstrip("/"))


def _me() -> pwd.struct_passwd:
    return pwd.getpwuid(os.getuid())


def _machine_tokens() -> dict[str, str]:
    here = socket.gethostname()
    me = _me()
    return {"L": here.partition(".")[0], "i": str(me.pw_uid), "l": here, "d": me.pw_dir, "u": me.pw_name}
