"""Finds the secrets that are recognizable by their format alone, such as the password in a URL or a GitHub token.

The patterns for the tokens of well-known services come from the library detect-secrets. We use nothing else of it, so
no secret is ever sent to a service for verification. It has no patterns for the command lines and configuration
languages of databases, so those are our own.

Logs can have millions of lines, and Python's `re` is slow. So each format has a *hint*, which RE2 looks for first.

>>> set(find("dial postgres://me:tiger@db"))
{Found(name='password', value='tiger', start=19)}
"""

from __future__ import annotations

import contextlib
import logging
import re
import sys
import threading
import warnings
from collections.abc import Iterator
from functools import cache
from typing import Any, NamedTuple

import re2  # type: ignore[import-untyped]

from onethrone.harness.util.filesystem import private_files

_IMPORT_MODE_LOCK = threading.Lock()


class Found(NamedTuple):
    """A secret that was found in a text, at the offset `start`."""

    name: str
    value: str
    start: int

    @property
    def end(self) -> int:
        """The offset after the secret's last character."""
        return self.start + len(self.value)


class _Format(NamedTuple):
    """A format of secrets.

    Attributes:
        name: What to call such a secret.
        hint: An RE2 pattern that matches, ignoring case, in every line in which a match of `pattern` begins.
        pattern: A Python pattern, whose group `value` is the secret.
    """

    name: str
    hint: str
    pattern: str


_URL_USER = r":(?:\\{0,7}/){2}[\w.%+@-]{0,99}:(?!\d{1,5}[/,;?#\\])"
"""The start of a URL up to its password. JSON may escape the slashes. A port is not a password."""
_HEADER = r"""\\*["']?[:=] *[\["'\\]*"""
"""What follows the name of an HTTP header in a request, in JSON, and in the maps that Go and Python print."""
_IN_TUPLE = r"""\\*["'], ?b?\\*["']"""
"""What follows the name of a header in a tuple, such as those of Python's `getheaders()`."""
_COOKIE = r"""[\w.-]{1,99}=[^\s"'\\;,\]]{1,4000}"""
_FORMATS = (
    _Format("private_key", "PRIVATE KEY", rf"(?P<value>{private_files.KEY_BLOCK})"),
    _Format("password", r"/[^\s/]*:\S+@", rf"""{_URL_USER}(?P<value>[^\s"'/]{{1,999}})@"""),
    _Format("password", r"/[^\s/]*:\S+@", rf"{_URL_USER}(?P<value>[\w+/=]{{1,999}})@"),  # Base64, with slashes
    _Format("password", "%3A%2F%2F", r"(?i)%3A%2F%2F[\w.-]{0,99}%3A(?P<value>(?:(?!%2F)[\w.~%-]){1,999})%40"),
    _Format("password", r"@tcp\(", r"""(?<![\w.-])[\w.-]{1,99}:(?P<value>[^\s"'/]{1,999})@tcp\("""),
    _Format(
        "password",
        "-u(ser)?[ =]",
        r"""(?<!\S)(?:-u|--user)[ =]["']?(?P<user>[\w.@-]+):(?!(?P=user)\b|\d{1,5}\b)(?P<value>[^\s"']+)""",
    ),
    _Format("password", "-cli ", r"""-cli [^\n|;&]{0,200}?(?<= )-a ["']?(?P<value>[^\s"']+)"""),
    # Redis: Sentinel's password for a primary, and a user in an ACL.
    _Format("password", "auth-pass ", r"""\bauth-pass +\S+ +["']?(?P<value>[^\s"'$%\\][^\s"'\\]{0,999})"""),
    _Format("password", "sentinel-pass ", r"""(?i)\bsentinel +sentinel-pass +["']?(?P<value>[^\s"']+)"""),
    _Format("password", " on >", r"""(?i)\b(?:set)?user \S+ on >(?P<value>[^\s"'$][^\s"']{0,999})"""),
    # SQL, and the clients of MySQL and MongoDB.
    _Format("password", "(password|by) +'", r"(?:\bPASSWORD|(?i:\bidentified by)) +'(?P<value>[^\s']{1,999})'"),
    _Format(
        "password",
        "(mysql|mariadb).* -p",
        r"""\b(?:mysql|mariadb)[\w-]* [^\n|;&]{0,200}?(?<= )-p["']?(?P<value>[^\s"'$]{1,999})""",
    ),
    _Format(
        "password", "mongo.* -p ", r"""\bmongo(?:sh)? [^\n|;&]{0,200}?(?<= )-p ["']?(?P<value>[^\s"';-][^\s"';]*)"""
    ),
    _Format("password", "jdbc:oracle:", r"""jdbc:oracle:\w+:\w{1,99}/(?P<value>[^\s"'@]{1,999})@"""),
    # What Vault prints when it is initialized.
    _Format("unseal_key", "(Unseal|Recovery) Key", r"\b(?:Unseal|Recovery) Key \d+: (?P<value>[\w+/=]{12,})"),
    # The users in a JAAS file of ZooKeeper or Kafka.
    _Format(
        "password",
        r'user_\w+="',
        r'(?<!\S)user_(?!name\b|id\b|agent\b)\w+="(?P<value>[^\s"]{1,999})"(?=;|\s+user_\w+=")',
    ),
    # The default value of a shell variable.
    _Format("password", "(PASSWORD|SECRET):-", r"""\$\{\w{0,60}(?:PASSWORD|SECRET):-(?P<value>[^\s"'$}]{1,999})\}"""),
    # HTTP. A query parameter called `key` may also name a record, so it counts only if a part of it looks random.
    _Format("token", "-Token:", r"(?i)\bX-\w{1,30}-Token: *(?P<value>[\w+/=.~-]{4,})"),
    _Format(
        "token", "Authorization", rf"(?i)Authorization{_HEADER}(?:Bearer|Basic|Token) +(?P<value>[\w+/=.~-]{{8,}})"
    ),
    _Format("token", "Authorization", rf"(?i)Authorization{_IN_TUPLE}(?:Bearer|Basic|Token) +(?P<value>[\w+/=.~-]+)"),
    _Format(
        "token",
        r"X-\w+-(Token|Key)['\"\\]",
        rf"(?i)\bX-(?:\w{{1,30}}-Token|Api-Key){_IN_TUPLE}(?=[\w+/=.~-]{{0,99}}\d)(?P<value>[\w+/=.~-]{{8,}})",
    ),
    _Format("token", "Bearer ", r"\b[Bb]earer (?=[\w+/.~-]{0,99}\d)(?P<value>[\w+/=.~-]{16,})"),
    _Format("cookie", "Cookie", rf"(?i)\bCookie(?:{_HEADER}|{_IN_TUPLE})(?P<value>{_COOKIE}(?:; ?{_COOKIE})*)"),
    _Format("token", r"://[\w.~-]+@", r"(?:https?|nats)://(?P<value>[\w.~-]{16,999})@"),
    _Format(
        "key",
        r"(\?|&|u0026)(key|auth|code)=",
        r"(?:[?&]|\\u0026)(?:key|auth|code)="
        r"(?=[\w.~-]{0,99}?(?<![^\W_])(?=[^\W_]{0,99}\d)(?=\d{0,99}[A-Za-z])[^\W_]{10})(?P<value>[\w%+=.~-]{12,})",
    ),
    _Format(
        "signature",
        "sig(nature)?=",
        r"(?i)(?:[?&]|\\u0026)(?:(?:X-Amz-|X-Goog-)?Signature|sig)=(?P<value>[\w%+/=-]+)",
    ),
    _Format("webhook", r"hooks\.slack\.com", r"hooks\.slack\.com/services/\w+/\w+/(?P<value>\w+)"),
    _Format("webhook", "/api/webhooks/", r"discord(?:app)?\.com/api/webhooks/\d+/(?P<value>[\w-]+)"),
)
_OTHER_TOKENS = (r"(?:hv[sb]\.|github_pat_|sk-ant-|sk-proj-|pypi-AgE|AIza)[\w-]{16,}", r"npm_[A-Za-z0-9]{36}")
"""Further tokens with a known prefix: those of Vault, GitHub, Anthropic, OpenAI, PyPI, Google and npm."""


def find(text: str) -> Iterator[Found]:
    """Yields the secrets in a text, in no particular order. They may overlap, or be placeholders."""
    data = one_byte_each(text)
    for index in _hint_set().Match(data) or ():
        if index < len(_FORMATS):
            name, _, pattern = _FORMATS[index]
            yield from (Found(name, match["value"], match.start("value")) for match in re.finditer(pattern, text))
        else:
            tokens = (Found("token", match[0].decode(), match.start()) for match in _tokens().finditer(data))
            # One of Amazon's prefixes, ACCA, also occurs in digests.
            yield from (token for token in tokens if not re.fullmatch("[0-9A-F]+", token.value))


def hints() -> list[str]:
    """Returns RE2 patterns of which at least one matches in every line in which `find` finds a secret."""
    return [*(f"(?i:{each.hint})" for each in _FORMATS), _token_pattern()]


def one_byte_each(text: str) -> bytes:
    """Encodes a text for RE2 so that offsets stay the same. Characters outside of ASCII become question marks."""
    return text.encode("ascii", errors="replace")


def compile_re2(pattern: str) -> Any:
    """Compiles a pattern with RE2, for searching bytes in any encoding."""
    return re2.compile(pattern.encode(), _re2_options())


def _re2_options() -> Any:
    options = re2.Options()
    options.encoding = re2.Options.Encoding.LATIN1
    options.never_capture = True
    options.log_errors = False
    options.max_mem = 64 << 20  # only a limit: with too little memory, RE2 falls back to a far slower search
    return options


@cache
def _hint_set() -> Any:
    """Returns an RE2 set, which tells in one pass which of the `hints` match."""
    hint_set = re2.Set.SearchSet(_re2_options())
    for hint in hints():
        hint_set.Add(hint.encode())
    hint_set.Compile()
    return hint_set


@cache
def _tokens() -> Any:
    return compile_re2(_token_pattern())


@cache
def _token_pattern() -> str:
    """Returns an RE2 pattern for the tokens of well-known services."""
    show_warning = warnings.showwarning
    with _lazy_imports_in("detect_secrets"):  # it would import an HTTP client and more, which takes 80 ms
        from detect_secrets.plugins import (
            aws,
            discord,
            github_token,
            gitlab_token,
            jwt,
            mailchimp,
            openai,
            sendgrid,
            slack,
            square_oauth,
            stripe,
            twilio,
        )

    if warnings.showwarning is not show_warning:  # the library sends all warnings to the log, which would hide them
        logging.captureWarnings(False)

    # The library's other patterns match more than the secret itself, or also match ids, digests and addresses.
    patterns = [
        aws.AWSKeyDetector.denylist[0],
        slack.SlackDetector.denylist[0],
        *github_token.GitHubTokenDetector.denylist,
        *gitlab_token.GitLabTokenDetector.denylist,
        *jwt.JwtTokenDetector.denylist,
        *mailchimp.MailchimpDetector.denylist,
        *openai.OpenAIDetector.denylist,
        *sendgrid.SendGridDetector.denylist,
        *square_oauth.SquareOAuthDetector.denylist,
        *stripe.StripeDetector.denylist,
    ]
    # RE2 has no lookahead, and counts only to 1,000. We mask to the end of the word anyway, as tokens grow longer.
    texts = [re.sub(r",\d{4}\}", ",}", pattern.pattern.removesuffix(r"(?!\w)")) for pattern in patterns]
    # These have a prefix of only one or two letters. Inside a word, they match ids, and make RE2 far slower.
    short_prefixes = [*discord.DiscordBotTokenDetector.denylist, *twilio.TwilioKeyDetector.denylist]
    texts += [rf"\b{pattern.pattern}" for pattern in short_prefixes]
    return rf"(?:{'|'.join([*texts, *_OTHER_TOKENS])})[\w-]*"


@contextlib.contextmanager
def _lazy_imports_in(package: str) -> Iterator[None]:
    """Makes the package's modules that the block imports put off their own imports until first use (PEP 810)."""
    with _IMPORT_MODE_LOCK:
        mode, import_filter = sys.get_lazy_imports(), sys.get_lazy_imports_filter()
        # The mode applies to all threads, so the filter has to be in place for as long as the mode is.
        sys.set_lazy_imports_filter(lambda importer, *_: str(importer).partition(".")[0] == package)
        sys.set_lazy_imports("all")
        try:
            yield
        finally:
            sys.set_lazy_imports(mode)
            sys.set_lazy_imports_filter(import_filter)
