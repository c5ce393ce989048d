"""The controller, and its errors: bad input, or a harness that could not do its job.

An error says what is wrong, where, and what to do about it, so that nobody needs a traceback.  A violated promise is
never an error: it is a verdict, with exit code 1.  Plug-ins import the errors as `onethrone.errors`.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

LINE_MAX = 1000
"""Maximum number of characters in a line of an error."""
HEAD = 400
"""Number of characters that remain at each end of a longer line."""


def _printable(text: str) -> str:
    """Replace surrogates, which come from paths that are not UTF-8, and shorten lines, which may quote megabytes."""
    lines = re.sub("[\ud800-\udfff]", "\ufffd", text).split("\n")
    return "\n".join(line if len(line) <= LINE_MAX else f"{line[:HEAD]} ... {line[-HEAD:]}" for line in lines)


def describe_unexpected(error: BaseException) -> str:
    """Describe an unexpected exception in one line.

    Args:
        error: Any exception.

    Returns:
        Its type and message.  If it has no message, the function that raised it.
    """
    if str(error):
        return f"{type(error).__name__}: {error}"
    message = "a deadline passed" if isinstance(error, TimeoutError) else "it gives no reason"
    traceback = error.__traceback__
    while traceback is not None and traceback.tb_next is not None:
        traceback = traceback.tb_next
    function = f" (in {traceback.tb_frame.f_code.co_qualname})" if traceback else ""
    return f"{type(error).__name__}: {message}{function}"


class UsageError(Exception):
    """Bad input: a file, a key, an option, or a machine that lacks something.  The command exits with 254.

    Args:
        message: What is wrong, one problem a line.
        where: The file, line, key or option that is wrong.
        remedy: What the user should do about it.
    """

    def __init__(self, message: str, *, where: str = "", remedy: str = "") -> None:
        self.message = _printable(message)
        self.where = _printable(where)
        self.remedy = _printable(remedy)
        super().__init__(message)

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

    def __init__(self, problems: Sequence[str], *, remedy: str = "") -> None:
        self.problems = problems
        super().__init__("\n".join(f"hosts: {problem}" for problem in problems), remedy=remedy)


class HarnessError(Exception):
    """The harness itself failed, which says nothing about the system under test.  The command exits with 255.

    Args:
        message: What failed.
        remedy: What the user should do about it.
    """

    def __init__(self, message: str, *, remedy: str = "") -> None:
        self.message = _printable(message)
        self.remedy = _printable(remedy)
        super().__init__(message)

    @property
    def problem(self) -> str:
        """The error without its remedy."""
        return self.message

    def __str__(self) -> str:
        return f"{self.problem}\n  {self.remedy}" if self.remedy else self.problem


class WaitTimeout(TimeoutError):
    """A live cluster did not get into the state that you waited for.  The message says what it was doing instead."""


class HostError(HarnessError):
    """A request to one host failed.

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
        remedy: str = "",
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
        """The error without its remedy: the host, the message, and what is known of the command."""
        lines = [f"{self.host}: {self.message}"]
        if self.command:
            lines.append(f"command: {self.command}")
        if self.status is not None:
            lines.append(f"exit status: {self.status}")
        if self.output:
            lines.append(f"output: {self.output}")
        return "\n  ".join(lines)


class ConnectionLost(HostError):
    """The connection to the host failed or broke.  The last command may or may not have run."""


class DeadlinePassed(HostError):
    """The host did not respond in time.  The command may have run, and may still be running."""


class ConnectionRefused(HostError):
    """The host was reached, but nothing listens at the requested address."""
