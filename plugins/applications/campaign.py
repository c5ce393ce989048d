"""Puts the user's applications into a campaign's plan and forecast."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from onethrone.harness import Text
from onethrone.harness.campaign.planning.extension import (
    CampaignPlanning,
    ForecastPart,
)
from onethrone.harness.plan.schema import Plan
from onethrone.harness.util.formats.toml import Document
from onethrone.plugins.applications.plan import files, options
from onethrone.plugins.applications.plan.schema import applications_of


class ApplicationForecast(ForecastPart, frozen=True):
    """The names of the applications that a target's runs test."""

    applications: list[str]

    def lines(self) -> list[str]:
        """Lists the names."""
        return [f"applications: {', '.join(self.applications)}"]


class ApplicationCampaigns(CampaignPlanning):
    """Plans campaigns with applications."""

    def as_written(self, run: Plan, folder: Path | None) -> Document:
        """Returns the entries that the user gave, so that a plan from --init follows later edits of their files."""
        entries = [application.original for application in applications_of(run)]
        return {"applications": [files.relative_to(folder, entry) for entry in entries] if folder else entries}

    def notices(self, run: Plan) -> Iterable[Text]:
        """Returns which files are sent, and what cannot be checked."""
        return options.notices(applications_of(run))

    def forecast(self, run: Plan) -> ApplicationForecast | None:
        """Returns the applications' names."""
        names = [application.title for application in applications_of(run)]
        return ApplicationForecast(names) if names else None
