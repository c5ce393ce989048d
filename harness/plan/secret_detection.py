r"""Guesses which values in settings, commands and files are secrets.

The receiver of a pack has to supply each value that is found here.  So these rules are stricter than those for a
Compose file's variables (`compose.secrets`), and leave `key = "leader"` or `--initial-cluster-token c1` alone.

A value is a secret if:

1.  its name says so, as `password` and `api_key` do;
2.  its name only hints at it, as `key` and `auth` do, and it looks random or like a login;
3.  its form says so: a private key, the password in a URL, or a token with a well-known prefix.

A path, a switch, or a reference such as `{password}` or `$PASSWORD` is never one.

>>> [(found.name, found.value) for found in find("thingd --requirepass tiger --key leader pg://me:lion@db")]
[('requirepass', 'tiger'), ('password', 'lion')]
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple
from urllib.parse import unquote

from onethrone.plugins.compose import secrets
from onethrone.plugins.system_files import sources

_DEFAULTS = "admin changeme default example guest mysql password postgres redis replicator root secret test token user"
WELL_KNOWN = frozenset(_DEFAULTS.split())
"""Default passwords.  They protect nothing, and are ordinary words in logs."""

_SECRET_NAME = re.compile(
    r"passw(or)?d|passphrase|secret"
    r"|((?<!by)(?<!com)pass|pwd|(?<![a-z])(pw|psk|pin)|token|credentials?|creds|cookie|masterauth"
    r"|(api|access|private|encrypt(ion)?|gossip|licen[cs]e|master|signing|auth|shared|unseal|account)[_.-]?key)"
    r"([_.-]?\d+)?$",
    re.IGNORECASE,
)
_HARMLESS_NAME = re.compile(
    r"(cluster|fenc(e|ing)|initial|next|last|page|lease|lock)[_.-]?token$|^(old)?pwd$|^pgpass$"
    r"|[_.-](file|path|dir|name|type|mode|method|encryption|policy|length|timeout|ttl|env|command|s|ms)$|file$"
    r"|[_.-](shares|threshold|count|size|version|port|host|user)$",
    re.IGNORECASE,
)
_HINTING_NAME = re.compile(r"key|auth|token|cred|salt|priv|encrypt|jwt|bearer|webhook|licen[cs]e", re.IGNORECASE)
_SWITCH = re.compile(r"true|false|yes|no|on|off|none|null|required|optional|simple|jwt|[01]?|\*+", re.IGNORECASE)
_REFERENCE = re.compile(r"\{[a-z][a-z0-9_]*\}|\$+\{.*\}|\$+\(.*\)|\$+[A-Z_][A-Z0-9_]*|<left-out .*>")
_FILE_NAME = re.compile(r"[\w./{}-]+\.(key|pem|crt|txt|csv|json|ya?ml|conf|env|creds|jks|p12)")
_LOGIN = re.compile(r"[\w.-]+:(?!//|\d{1,5}$)\S{4,}")

_NAME = r"(?P<name>[A-Za-z_][\w.-]{0,60}+)"
_QUOTED = r"""(?P<quote>["'])(?P<value>(?:\\.|(?!(?P=quote))[^\\\n]){1,999})(?P=quote)"""
_BARE = r"""(?P<value>[^\s"'`;&,$({\[<\\%|>=#-][^\s"'`;&,)}]{0,999}+)"""
_TO_END_OF_WORD = r"""(?P<value>[^\s"'`$({\[<\\%|>=#:&*-]\S{0,999}?)(?=[,;]?(?:\s|$))"""
_LINE = r"^[ \t]*+(?:- |export |--?)?"
_QUOTED_PAIR = re.compile(rf"""(?<![\w.-])-{{0,2}}{_NAME}(?:["']?[ \t]*+=>?|["'][ \t]*+:|:)[ \t]*+{_QUOTED}""")
_PAIRS = (
    _QUOTED_PAIR,
    re.compile(rf"(?:{_LINE}|(?<!\S)--?){_NAME}[ \t]++{_QUOTED}", re.MULTILINE),
    re.compile(rf"{_LINE}{_NAME}(?:[ \t]*+[=:][ \t]*+|[ \t]++(?=\S+[ \t]*$)){_TO_END_OF_WORD}", re.MULTILINE),
    re.compile(rf"(?<![\w.-])-{{0,2}}{_NAME}=(?={_BARE})"),
    re.compile(rf"(?<!\S)--?{_NAME}[ \t]++{_BARE}"),
    re.compile(rf"(?<!\$)[{{,][ \t]*+{_NAME}:[ \t]*+{_BARE}"),
    re.compile(rf"{_LINE}{_NAME}:[ \t]*+[>|][+-]?\n[ \t]++(?P<value>\S{{1,999}}+)$", re.MULTILINE),
    re.compile(rf"<{_NAME}>(?P<value>[^\s<]{{1,999}}+)</"),
    re.compile(rf"""\bname=["']{_NAME}["'][ \t]++value={_QUOTED}"""),
)
"""The ways in which command lines, INI, YAML, JSON and XML give a name its value."""
_FORMS = (
    ("private_key", re.compile(rf"(?P<value>{sources.KEY_BLOCK})")),
    ("password", re.compile(r"""://[\w.%+-]{0,99}:(?P<value>[^\s"'/]{1,999})@""")),
    ("password", re.compile(r"""(?<![\w.-])[\w.-]{1,99}:(?P<value>[^\s"'/]{1,999})@tcp\(""")),
    (
        "password",
        re.compile(r"""(?<!\S)(?:-u|--user)[ =]["']?(?P<user>[\w.@-]+):(?!(?P=user)\b|\d{1,5}\b)(?P<value>[^\s"']+)"""),
    ),
    ("password", re.compile(r"""-cli [^\n|;&]{0,200}?(?<= )-a ["']?(?P<value>[^\s"']+)""")),
    # Redis: Sentinel's password for a primary, and a user in an ACL.
    ("password", re.compile(r"""\bauth-pass +\S+ +["']?(?P<value>[^\s"'$%\\][^\s"'\\]{0,999})""")),
    ("password", re.compile(r"""(?i)\bsentinel +sentinel-pass +["']?(?P<value>[^\s"']+)""")),
    ("password", re.compile(r"""(?i)\b(?:set)?user \S+ on >(?P<value>[^\s"'$][^\s"']{0,999})""")),
    # SQL, and MySQL's clients.
    ("password", re.compile(r"(?:\bPASSWORD|(?i:\bidentified by)) +'(?P<value>[^\s']{1,999})'")),
    ("password", re.compile(r"""\b(?:mysql|mariadb)[\w-]* [^\n|;&]{0,200}?(?<= )-p["']?(?P<value>[^\s"'$]{1,999})""")),
    # The users in a JAAS file of ZooKeeper or Kafka.
    ("password", re.compile(r'(?<!\S)user_(?!name\b|id\b|agent\b)\w+="(?P<value>[^\s"]{1,999})"(?=;|\s+user_\w+=")')),
    ("password", re.compile(r"""\bmongo(?:sh)? [^\n|;&]{0,200}?(?<= )-p ["']?(?P<value>[^\s"';-][^\s"';]*)""")),
    # The default value of a shell or Compose variable.
    ("password", re.compile(r"""\$\{\w{0,60}(?:PASSWORD|SECRET):-(?P<value>[^\s"'$}]{1,999})\}""")),
    ("token", re.compile(r"(?i)\bX-\w{1,30}-Token: *(?P<value>[\w+/=.~-]{4,})")),
    ("webhook", re.compile(r"hooks\.slack\.com/services/\w+/\w+/(?P<value>\w+)")),
    ("signature", re.compile(r"(?i)[?&](?:X-(?:Amz|Goog)-Signature|sig)=(?P<value>[\w%+/=-]+)")),
    ("token", re.compile(r"(?:https?|nats)://(?P<value>[\w.~-]{16,999})@")),
    ("token", re.compile(r"Authorization: *(?:Bearer|Basic) +(?P<value>[\w+/=.~-]{8,})", re.IGNORECASE)),
    (
        "token",
        re.compile(r"\b(?P<value>(?:gh[pousr]_|glpat-|xox[bpa]-|hv[sb]\.|[sr]k_live_)[\w-]{16,}|AKIA[A-Z0-9]{16})"),
    ),
    ("token", re.compile(r"\b(?P<value>eyJ[\w-]{8,999}+\.[\w-]{8,}+\.[\w-]{8,})")),
)
"""Patterns for secrets that are recognizable by their form alone, each with the name that the secret gets."""


class Found(NamedTuple):
    """A secret that was found in a text, at the offset `start`."""

    name: str
    value: str
    start: int


def is_secret(name: str, value: str) -> bool:
    """Returns True if the name implies a secret, or hints at one and the value looks random or like a login.

    >>> [is_secret(*pair) for pair in [("db_pass", "x"), ("key", "leader"), ("key", "Xk29fLq0aZ"), ("token_ttl", "5s")]]
    [True, False, True, False]
    """
    if _HARMLESS_NAME.search(name) or _is_never_secret(value):
        return False
    if _SECRET_NAME.search(name):
        return True
    is_random = secrets.has_key(value) and not re.search(r"\s|://", value)
    is_login = name.lower().endswith("auth") and _LOGIN.fullmatch(value)
    return bool(_HINTING_NAME.search(name) and (is_random or is_login))


def is_secret_number(name: str, value: int) -> bool:
    """Returns True if a numeric setting is a secret, such as a PIN. Most are counts, even if called `token`."""
    return value > 1 and bool(re.search(r"(^|_)(pass(word|code)?|pin|secret)$", name))


def _is_never_secret(value: str) -> bool:
    """Returns True if the value is a switch such as "on", a placeholder or variable, a file name or a path."""
    value = value.strip()
    return any(pattern.fullmatch(value) for pattern in (_SWITCH, _REFERENCE, _FILE_NAME)) or secrets.is_path(value)


def find(text: str, *, is_code: bool = False) -> list[Found]:
    """Returns the secrets in a command or a file's text, in order and without overlaps.

    In source code (`is_code`), an assignment counts only if its value is quoted: `password = read()` has no secret.
    """
    found = [
        Found(name, match["value"], match.start("value"))
        for name, pattern in _FORMS
        for match in pattern.finditer(text)
        if not (_is_never_secret(match["value"]) or _has_reference(match["value"]) or match["value"].isspace())
    ]
    pair_patterns = [_QUOTED_PAIR] if is_code else list(_PAIRS)
    for pattern in pair_patterns:
        literals = (match for match in pattern.finditer(text) if _is_literal(match, is_code))
        pairs = (Found(match["name"], match["value"], match.start("value")) for match in literals)
        found += [pair for pair in pairs if is_secret(pair.name, pair.value)]
    result: list[Found] = []
    for secret in sorted(found, key=lambda secret: (secret.start, -len(secret.value))):
        if not result or secret.start >= result[-1].start + len(result[-1].value):
            result.append(secret)
    return result


def _has_reference(value: str) -> bool:
    """Returns True if the value contains a placeholder, a shell expansion or a left-out marker, or is a variable."""
    return bool(re.search(r"\{[\w.]*\}|\$[{(]|^\$\w+$|^%\w$|<left-out\b", value))


def _is_literal(match: re.Match[str], is_code: bool) -> bool:
    """Returns True if a matched name-value pair has a literal value, and not an expression or part of a message."""
    value, is_quoted = match["value"], "quote" in match.re.groupindex
    if _has_reference(value) or (is_code and re.search(r"\s|^\W*$", value)):
        return False
    if not is_quoted and re.match(r"[\w.]+[(\[]", value):
        return False
    # Candidates keep their fencing token in a variable of this name.
    return match["name"].lower() != "token" or (len(value) >= 8 and not value.isdigit())


def in_secret_file(path: Path) -> Iterator[tuple[str, str]]:
    """Yields the name and value of each secret in a key or credentials file, so that they can be masked in logs."""
    text = sources.PUBLIC_KEY.sub("", sources.text_of(path))
    own_name = Path(unquote(path.name)).name  # that of a run's copy is a percent-encoded path
    yield from ((own_name, line) for line in key_lines(text))
    yield from ((found.name, found.value) for found in find(text) if found.name != "private_key")
    lines = [line.strip() for line in text.splitlines() if line.strip() and not line.lstrip().startswith("#")]
    is_one_value = len(lines) == 1 and (not own_name.startswith(".") or _SECRET_NAME.search(own_name))
    for line in lines:
        if pair := re.fullmatch(r"""(?:export )?([\w.-]{1,60}) *= *(["']?)([^=].*?)\2""", line):
            name, _, value = pair.groups()
            is_random = secrets.has_key(value) and not secrets.is_harmless(name, value, ())
            if is_secret(name, value) or (is_random and not re.search(r"\s|://", value)):
                yield name, value
        elif path.name.endswith("pgpass"):
            yield "password", line.rpartition(":")[2]
        elif is_one_value or (" " not in line and secrets.has_key(line)):
            yield own_name, line


def key_lines(text: str) -> Iterator[str]:
    """Yields the Base64 lines of each private key in a text, even if a log has put a prefix on each line."""
    for block in re.findall(sources.KEY_BLOCK, text):
        yield from re.findall(r"(?m)([A-Za-z0-9+/=]{16,})[\"' \r]*$", block.replace("\\n", "\n"))
