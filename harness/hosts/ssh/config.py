"""Reads a host's settings from an OpenSSH config, so that paramiko can connect the way OpenSSH would.

We run `ssh -G`, because only OpenSSH knows Include, Match, canonical names and this machine's defaults. Its output is
not final: OpenSSH still expands names and applies fallbacks afterward. We reproduce those steps (OpenSSH 9.2), and
tests/harness/hosts/ssh/test_oracle.py compares each with the real `ssh`:

1.  IdentityFile, CertificateFile and GlobalKnownHostsFile are printed as written. OpenSSH expands `~`, and then
    `${VARIABLE}` and `%` tokens. The home directory comes from the password database, not from $HOME.
2.  known_hosts files are printed on one line, without quotes. We recognize a name with a space because the file exists.
3.  A ProxyJump host that consists of digits and dots is printed in brackets. It keeps its case, and its tokens are
    expanded for the target host. Its user, port and earlier hops override the config's settings for the jump host.
4.  ProxyCommand supports the tokens %h %k %n %p %r, and runs in $SHELL.
5.  Options that we do not support are listed in `only_openssh`. Connecting then fails with the advice `--ssh openssh`.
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
"""The advice for any SSH feature that only OpenSSH supports."""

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
"""The output of `ssh -G`: maps each lowercase keyword to its values."""


@dataclass(frozen=True)
class Jump:
    """The last host of a ProxyJump; `before` are the hops that lead to it."""

    host: str
    user: str = ""
    port: int = 0
    before: str = ""


@dataclass(frozen=True)
class SshEndpoint:
    """The resolved SSH settings of one host: how to reach it, verify its host key, and log in."""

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
    """The path of the SSH agent's socket, or "" if no agent is used."""
    proxy_command: str
    jump: Jump | None
    known_hosts: tuple[Path, ...]
    known_hosts_new: Path | None
    """The file in which to save a new host key. If None, an unknown key is refused, as in OpenSSH."""
    known_hosts_hashed: bool
    host_key_alias: str
    host_key_policy: str
    """StrictHostKeyChecking: `yes` refuses an unknown key, while `accept-new` and `no` save it."""
    trusts_loopback: bool
    algorithms: Mapping[str, tuple[str, ...]]
    """The allowed algorithms in order of preference, by config keyword such as `ciphers`."""
    only_openssh: tuple[str, ...]
    """The options in the config that only OpenSSH supports."""
    ssh_config: Path | None
    """The config file that these settings came from, or None for the user's default config."""

    @property
    def host_key_names(self) -> tuple[str, ...]:
        """The names to look up in known_hosts. With a nonstandard port, the bare host name follows as a fallback."""
        if self.host_key_alias:
            return (self.host_key_alias,)
        return (self.hostname,) if self.port == 22 else (f"[{self.hostname}]:{self.port}", self.hostname)

    @property
    def command(self) -> str:
        """The `ssh` command line with which a user can log in to this host."""
        return login_command(self.name, self.ssh_config)


def login_command(name: str, ssh_config: Path | None) -> str:
    """Returns the `ssh` command line with which a user can log in to the host."""
    options = ["-F", str(ssh_config)] if ssh_config else []
    return shlex.join(["ssh", *options, name])


def check_name(name: str, ssh_config: Path | None) -> str:
    """Validates the host name and the config file, and returns the path of the `ssh` program.

    Raises UsageError if the name is invalid, the config is missing, or `ssh` is not installed.
    """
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


def resolve(name: str, ssh_config: Path | None = None, jump: Jump | None = None) -> SshEndpoint:
    """Returns the settings that `ssh -F ssh_config name` would use. Without a file, the user's default config applies.

    For a jump host, the user, port and earlier hops in `jump` override the config. Raises UsageError if the file is
    missing or OpenSSH rejects it; the error quotes OpenSSH's message, which names the line.
    """
    return _endpoint(name, read_settings(name, ssh_config, jump), ssh_config)


def read_settings(name: str, ssh_config: Path | None = None, jump: Jump | None = None) -> Settings:
    """Returns the raw settings that `ssh -G` prints for a host. Arguments and errors are as for `resolve`."""
    options = ["-F", str(ssh_config)] if ssh_config else []
    if jump is not None:
        if jump.user:
            options += ["-l", jump.user]
        if jump.port:
            options += ["-p", str(jump.port)]
        if jump.before:
            options += ["-J", jump.before]
    return _run_ssh_g([check_name(name, ssh_config), "-G", *options, "--", name], ssh_config)


def _run_ssh_g(command: list[str], ssh_config: Path | None) -> Settings:
    """Runs an `ssh -G` command and parses its output. Raises UsageError if it fails or times out."""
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
    # A config may contain any bytes, such as a path in Latin-1. `fsdecode` preserves them for use in file names.
    for line in os.fsdecode(result.stdout).split("\n"):
        keyword, _, value = line.partition(" ")
        settings.setdefault(keyword.lower(), []).append(value)
    return settings


def _endpoint(name: str, settings: Settings, ssh_config: Path | None) -> SshEndpoint:
    """Builds an `SshEndpoint` from the output of `ssh -G`, expanding paths and tokens as OpenSSH does."""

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
    methods = comma_list("preferredauthentications")
    if first("pubkeyauthentication") in ("no", "false") or (methods and "publickey" not in methods):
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
    return SshEndpoint(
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
    """Returns True if the jump host, its user or an earlier hop contains characters that are special to the shell."""
    return any(word != shlex.quote(word) for word in (jump.host, jump.user, *jump.before.split(",")) if word)


def _agent(settings: Settings) -> str:
    """Returns the path of the agent socket that IdentityAgent or $SSH_AUTH_SOCK selects, or "" if there is none."""
    value = settings.get("identityagent", ["SSH_AUTH_SOCK"])[0]
    if value.lower() == "none":
        return ""
    if value == "SSH_AUTH_SOCK" or value.startswith("$"):
        return os.environ.get(value.lstrip("$"), "")
    return value


# --- what OpenSSH does after `ssh -G` ---------------------------------------------------------------------------------


def parse_jump(text: str, tokens: Mapping[str, str]) -> Jump:
    """Parses a ProxyJump value such as `a,me@[192.0.2.1]:2222`, and returns its last hop with `%` tokens expanded."""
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
    """Splits a line of `ssh -G` into file paths, which may contain spaces but are not quoted.

    The longest sequence of words that names an existing file wins. Otherwise, a word continues the previous path unless
    it starts with `/` or `~`.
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
    """Expands `%` tokens in `text` in one pass, and with `variables` also `${NAME}` from the environment.

    Raises UsageError for an unknown token, an unset variable or a missing brace, as OpenSSH does.
    """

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
    """Replaces a leading `~` or `~user` with the home directory from the password database. Raises UsageError."""
    if not text.startswith("~"):
        return text
    user, _, rest = text[1:].partition("/")
    try:
        home = pwd.getpwnam(user).pw_dir if user else _current_user().pw_dir
    except KeyError:
        raise UsageError(f"{text}: unknown user {user}") from None
    return os.path.join(home, rest.lstrip("/"))


def _current_user() -> pwd.struct_passwd:
    """Returns the password database entry of the user who runs this process."""
    return pwd.getpwuid(os.getuid())


def _machine_tokens() -> dict[str, str]:
    """Returns the values of OpenSSH's `%` tokens for the local machine and user."""
    here = socket.gethostname()
    me = _current_user()
    return {"L": here.partition(".")[0], "i": str(me.pw_uid), "l": here, "d": me.pw_dir, "u": me.pw_name}
