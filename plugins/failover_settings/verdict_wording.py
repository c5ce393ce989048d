"""Lists in the terminal which failover settings worked."""

from __future__ import annotations

from onethrone.checker.text.plural import join_with_and
from onethrone.checker.verdict import Verdict
from onethrone.harness.report.wording import TerminalRow, VerdictWording


def wording(verdict: Verdict) -> VerdictWording:
    """Adds the row "Settings", with the outcome of each setting that is on."""
    return VerdictWording(rows=[TerminalRow("Settings", _describe_settings(verdict))], is_about_cluster=True)


def _describe_settings(verdict: Verdict) -> list[str]:
    """Returns a line with the settings that did not work, and a line with the reason for each other setting."""
    broken = [setting.name for setting in verdict.settings if setting.status == "did not work"]
    lines = [f"{join_with_and(broken)} did not work"] if broken else []
    for status in ("worked on some members", "worked", "not tested"):
        lines += [f"{one.name} {status}: {one.reason}" for one in verdict.settings if one.status == status]
    return lines
