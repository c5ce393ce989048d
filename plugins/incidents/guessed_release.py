"""Picks the release for reproducing an incident: the one in its logs if that is available, or else the nearest."""

from __future__ import annotations

from pathlib import Path

from onethrone.harness import Message, Option, Text, UsageError
from onethrone.harness.plan.option_steps import OptionSteps, PlanRequest
from onethrone.harness.plan.schema import Plan, system_of
from onethrone.harness.plan.written_schedule import GUESS_NAME
from onethrone.harness.systems import registry
from onethrone.harness.systems.packages.program_cache import version_key
from onethrone.harness.systems.services import unwrapped
from onethrone.systems import Versioned


class IncidentSteps(OptionSteps):
    """Picks the release, unless the user has chosen one."""

    def finished(self, plan: Plan, request: PlanRequest) -> tuple[Plan, list[Text]]:
        options = request.options
        is_chosen = "@" in options["system"] or any(change.startswith("version=") for change in options["settings"])
        return (plan, []) if request.dry_run or is_chosen else with_available_release(plan, request.plan_file)


def with_available_release(plan: Plan, plan_file: Path | None) -> tuple[Plan, list[Text]]:
    """Returns an imported incident's plan with a release that can be downloaded, and a warning if that changed it.

    Any other plan is returned unchanged, without warnings.
    """
    wanted = getattr(plan.system_settings, "version", "")
    folder = plan_file.parent if plan_file else None
    if not (wanted and folder and (folder / GUESS_NAME).is_file() and (folder / "incident.json").is_file()):
        return plan, []
    system = unwrapped(system_of(plan))
    try:
        releases = system.releases() if isinstance(system, Versioned) else ()
    except UsageError:  # offline: the cache may still have it
        return plan, []
    if wanted in releases or not releases:
        return plan, []
    version = nearest(wanted, list(releases)) or getattr(registry.load(plan.system).Settings(), "version", "")
    notice = Message(
        f"warning: the logs are from {plan.system} {wanted}, which cannot be downloaded, so this run uses "
        f"{version or 'the default release'}; choose another release with ",
        Option("system", f"{plan.system}@VERSION"),
    )
    return plan.replace(system_settings=registry.with_version(plan.system_settings, plan.system, version)), [notice]


def nearest(wanted: str, releases: list[str]) -> str:
    """Returns the closest release with the same minor version, or "" if there is none.

    An older release is preferred, because it lacks the same fixes.

    >>> nearest("3.4.23", ["3.3.15", "3.4.15", "3.4.16", "3.4.30"]), nearest("3.5.9", ["3.4.16"])
    ('3.4.16', '')
    """
    series = [release for release in releases if release.split(".")[:2] == wanted.split(".")[:2]]
    older = [release for release in series if version_key(release) < version_key(wanted)]
    return older[-1] if older else next(iter(series), "")
