"""Lists what this plug-in adds to a history (`checker.model.extensions`)."""

from __future__ import annotations

from onethrone.checker.model.extensions import HistoryExtension, RunKeys
from onethrone.plugins.applications.checker.run_part import ApplicationsRunPart

EXTENSIONS: tuple[HistoryExtension, ...] = (RunKeys(ApplicationsRunPart),)
