"""The controller, and what can go wrong outside a verdict: bad input, or a harness that could not do its work.

An error says what is wrong, where, and what to do about it, so that nobody needs a traceback to go on. A violated
promise is never an error: it is a verdict, with exit code 1.
"""

from __future__ import annotations

import re
from collections.abc import Sequence


def _printable(text: str) -> str:
    """A path may hold bytes that are no UTF-8, which Python keeps as surrogates, and no terminal takes; and what an
    error quotes from a file or an option may be megabytes."""
    lines = re.sub("[\ud800-\udfff]", "\ufffd", text).split("\n")
    return "\n".join(line if len(line) <= LINE_MAX else f"{line[:HEAD]} ... {line[-HEAD:]}" for line in lines)


LINE_MAX, HEAD = 1000, 400
"""Maximum number of characters in a line of an error, and how many are left at either end of a longer one."""


def describe_unexpected(error: BaseException) -> str:
    """Words for an error that nobody foresaw.  One that has none of its own says where it was raised."""
    if str(error):
        return f"{type(error).__name__}: {error}"
    what = "a deadline passed" if isinstance(error, TimeoutError) else "it gives no reason"
    at = error.__traceback__
    while at is not None and at.tb_next is not None:
        at = at.tb_next
    return f"{type(error).__name__}: {what}" + (f" (in {at.tb_frame.f_code.co_qualname})" if at else "")


class UsageError(Exception):
    """Bad input: a file, a field, an option, or a machine that lacks something.  The command exits with 254.

    `what` says what is wrong, `where` names the file, line or field, `remedy` says what to do.
    """

    def __init__(self, what: str, *, where: str = "", remedy: str = "") -> None:
        self.message = _printable(what)
        self.where = _printable(where)
        self.remedy = _printable(remedy)
        super().__init__(what)

    def __str__(self) -> str:
        message = f"{self.where}: {self.message}" if self.where else self.message
        return f"{message}\n  {self.remedy}" if self.remedy else message


class UnusableHosts(UsageError):
    """Hosts on which no run can take place.  Each of the `problems` is a sentence that names its host."""

    def __init__(self, problems: Sequence[str], *, remedy: str = "") -> None:
        self.problems = problems
        super().__init__("\n".join(f"hosts: {problem}" for problem in problems), remedy=remedy)


class HarnessError(Exception):
    """The harness itself failed; this is no verdict on the system under test.  The command exits with 255."""

    def __init__(self, what: str, *, remedy: str = "") -> None:
        self.message = _printable(what)
        self.remedy = _printable(remedy)
        super().__init__(what)

    def __str__(self) -> str:
        return f"{self.message}\n  {self.remedy}" if self.remedy else self.message


class HostError(HarnessError):
    """One host did not do what it was asked to: `host`, the `command` if there was one, its `status` and `output`."""

    def __init__(
        self,
        host: str,
        what: str,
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
        super().__init__(what, remedy=remedy)

    def __str__(self) -> str:
        lines = [f"{self.host}: {self.message}"]
        if self.command:
            lines.append(f"command: {self.command}")
        if self.status is not None:
            lines.append(f"exit status: {self.status}")
        if self.output:
            lines.append(f"output: {self.output}")
        if self.remedy:
            lines.append(self.remedy)
        return "\n  ".join(lines)


class ConnectionLost(HostError):
    """There is no connection to the host, or it broke: whether the last command ran is unknown."""


class DeadlinePassed(HostError):
    """The host did not answer in time: whether the command ran, or still runs, is unknown."""


class ConnectionRefused(HostError):
    """The host was reached, and nothing listens at the address that was asked for."""
