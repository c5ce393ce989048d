"""The controller: it plans a run, executes it on hosts, and reports on it. Start at `runs.run.run_on_hosts`.

    cli                   the command line
    campaign, reproduce   many runs; shrinking and packing a failure
    runs                  one run on hosts
    simulator, replay     the built-in server without hosts
    plan                  what a run is going to do
    systems, workloads    the system under test, and its clients
    hosts                 creates hosts, and talks to them
    results, report       a run's folder, and its HTML page
    util                  files, processes and the terminal

This module defines the errors, for bad input and for failures of Onethrone itself.

An error says what is wrong, where, and what to do about it, so that nobody needs a traceback. A violated guarantee is
never an error: it is a verdict, with exit code 1. Plug-ins import the errors as `onethrone.errors`.

An error stores the options that it mentions as `Option` objects, separately from its text. They are written as
command-line flags, unless a front end such as the Python API asks for its own spelling. This avoids a search and
replace in the text, which may quote a server or a user.

>>> error = UsageError("no hosts are given", remedy=Message("Give ", Option("hosts", "lab:5"), "."))
>>> error.remedy
'Give --hosts lab:5.'
>>> error.spell(as_keyword)
>>> error.remedy
'Give hosts="lab:5".'
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any

from onethrone.harness.util.masking import masked

LINE_MAX = 1000
"""Maximum number of characters in a line of an error."""
HEAD = 400
"""Number of characters that remain at each end of a longer line."""


def _printable(text: str) -> str:
    """Returns the text with secrets masked, surrogates replaced, and very long lines shortened.

    Surrogates come from paths that are not UTF-8. A line can be very long because it quotes a file or a server.
    """
    lines = re.sub("[\ud800-\udfff]", "\ufffd", masked(text)).split("\n")
    return "\n".join(line if len(line) <= LINE_MAX else f"{line[:HEAD]} ... {line[-HEAD:]}" for line in lines)


def describe_unexpected(error: BaseException) -> str:
    """Describe an unexpected exception in one line.

    Args:
        error: Any exception.

    Returns:
        Its type and message.  If it has no message, the function that raised it.
    """
    if str(error):
        return masked(f"{type(error).__name__}: {error}")
    message = "timed out" if isinstance(error, TimeoutError) else "no message"
    traceback = error.__traceback__
    while traceback is not None and traceback.tb_next is not None:
        traceback = traceback.tb_next
    function = f" (in {traceback.tb_frame.f_code.co_qualname})" if traceback else ""
    return f"{type(error).__name__}: {message}{function}"


_IRREGULAR_FLAGS = {"settings": "--set", "guarantees": "--guarantee", "plugins": "--plugin"}


@dataclass(frozen=True)
class Option:
    """An option that a message mentions. `str()` gives its command-line flag.

    Attributes:
        keyword: Its name in the Python API, such as "time_limit_s".
        value: A value to show with it; True for a switch that is on.
    """

    keyword: str
    value: str | bool = False

    def __str__(self) -> str:
        flag = _IRREGULAR_FLAGS.get(self.keyword) or f"--{self.keyword.removesuffix('_s').replace('_', '-')}"
        return f"{flag} {self.value}" if isinstance(self.value, str) else flag


Spelling = Callable[[Option, bool], str]
"""A function that formats an option for a front end. Its second argument is True if the option is the whole text."""


def as_flag(option: Option, is_alone: bool) -> str:
    """Formats an option for the command line, as in `--hosts lab:5`."""
    return str(option)


def as_keyword(option: Option, is_alone: bool) -> str:
    """Formats an option for the Python API and the pytest marker, as in `hosts="lab:5"`.

    An option without a value gets backticks, unless it is the whole text (`is_alone`).
    """
    if option.value is False:
        return option.keyword if is_alone else f"`{option.keyword}`"
    return f"{option.keyword}=True" if option.value is True else f'{option.keyword}="{option.value}"'


class Message:
    """A text made of strings and `Option`s. `str()` writes the options as command-line flags."""

    def __init__(self, *parts: str | Option | Message) -> None:
        flattened: list[str | Option] = []
        for part in parts:
            if isinstance(part, Message):
                flattened.extend(part.parts)
            elif part:
                flattened.append(part)
        self.parts: tuple[str | Option, ...] = tuple(flattened)

    def __bool__(self) -> bool:
        return bool(self.parts)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Message) and self.parts == other.parts

    def __hash__(self) -> int:
        return hash(self.parts)

    def spelled(self, spelling: Spelling) -> str:
        """Returns the message as a string, with each option formatted by `spelling`."""
        is_alone = len(self.parts) == 1
        return "".join(spelling(part, is_alone) if isinstance(part, Option) else str(part) for part in self.parts)

    def __str__(self) -> str:
        return self.spelled(as_flag)


Text = str | Option | Message


def joined(separator: str, texts: Iterable[Text]) -> Message:
    """Joins texts that may mention options, like `str.join`, but skips empty texts."""
    parts: list[Text] = []
    for text in filter(None, texts):
        if parts:
            parts.append(separator)
        parts.append(text)
    return Message(*parts)


class _Error(Exception):
    """The base class of errors whose texts may mention options.

    Each keyword argument becomes a string attribute of that name. `texts` keeps the same texts as `Message`s.
    """

    message: str
    remedy: str

    def __init__(self, **texts: Text) -> None:
        self.texts = {name: Message(text) for name, text in texts.items()}
        self.spell(as_flag)

    def spell(self, spelling: Spelling) -> None:
        """Rewrites the error's string attributes, with each option formatted by `spelling`."""
        for name, text in self.texts.items():
            setattr(self, name, _printable(text.spelled(spelling)))
        self.args = (self.message,)

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickles the error without calling `__init__`, whose parameters differ among the subclasses."""
        return Exception.__new__, (type(self), *self.args), vars(self)


class UsageError(_Error):
    """Bad input, such as an invalid file, key or option, or a missing tool. The command exits with 254.

    Args:
        message: What is wrong, with one problem per line.
        where: The file, line, key or option that is wrong.
        remedy: What the user should do about it.
    """

    where: str

    def __init__(self, message: Text, *, where: Text = "", remedy: Text = "") -> None:
        super().__init__(message=message, where=where, remedy=remedy)

    @property
    def text(self) -> Message:
        """The whole error as a `Message`, for including it in another error."""
        problem = joined(": ", [self.texts["where"], self.texts["message"]])
        return joined("\n  ", [problem, self.texts["remedy"]])

    @property
    def problem(self) -> str:
        """The error without its remedy."""
        return f"{self.where}: {self.message}" if self.where else self.message

    def __str__(self) -> str:
        return f"{self.problem}\n  {self.remedy}" if self.remedy else self.problem


class UnusableHosts(UsageError):
    """The hosts cannot be used for a run.

    Args:
        problems: One sentence for each problem, naming its host.
        remedy: What the user should do about them.
    """

    def __init__(self, problems: Sequence[str], *, remedy: Text = "") -> None:
        self.problems = problems
        super().__init__("\n".join(f"hosts: {problem}" for problem in problems), remedy=remedy)


class HarnessError(_Error):
    """Onethrone itself failed, which says nothing about the system under test. The command exits with 255.

    Args:
        message: What failed.
        remedy: What the user should do about it.
    """

    def __init__(self, message: Text, *, remedy: Text = "") -> None:
        super().__init__(message=message, remedy=remedy)

    @property
    def problem(self) -> str:
        """The error without its remedy."""
        return self.message

    def __str__(self) -> str:
        return f"{self.problem}\n  {self.remedy}" if self.remedy else self.problem


class WaitTimeout(TimeoutError):
    """A live cluster did not reach the expected state in time. The message describes its actual state."""


class HostError(HarnessError):
    """A request to a host failed.

    Args:
        host: The name of the host.
        message: What failed.
        remedy: What the user should do about it.
        command: The shell command that failed, if there was one.
        status: Its exit status.
        output: What it printed.
    """

    def __init__(
        self,
        host: str,
        message: str,
        *,
        remedy: Text = "",
        command: str = "",
        status: int | None = None,
        output: str = "",
    ) -> None:
        self.host = host
        self.command = _printable(command)
        self.status = status
        self.output = _printable(output)
        super().__init__(message, remedy=remedy)

    @property
    def problem(self) -> str:
        """The error without its remedy: the host, the message, and any details of the failed command."""
        lines = [f"{self.host}: {self.message}"]
        if self.command:
            lines.append(f"command: {self.command}")
        if self.status is not None:
            lines.append(f"exit status: {self.status}")
        if self.output:
            lines.append(f"output: {self.output}")
        return "\n  ".join(lines)


class ConnectionLost(HostError):
    """The connection to the host failed or broke. The last command may or may not have run."""


class DeadlinePassed(HostError):
    """The host did not respond in time. The command may have run, and may still be running."""


class ConnectionRefused(HostError):
    """The host was reached, but nothing is listening at the requested address."""


class RunWarning(UserWarning):
    """A run had a warning: something harmful happened that the system never ruled out."""
