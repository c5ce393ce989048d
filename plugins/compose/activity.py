"""What a Compose file adds to the messages of a run (`harness.runs.activity`)."""

from __future__ import annotations

import tomllib
from collections.abc import Iterator

from onethrone.checker.model.schema import RunOp
from onethrone.extension import installed
from onethrone.harness import Text
from onethrone.harness.plan import keys
from onethrone.harness.plan.schema import all_hosts
from onethrone.harness.runs.activity import Activity, ActivityPreview
from onethrone.plugins.compose.application_hint import application_hint
from onethrone.plugins.compose.names import is_compose


class ComposeActivity(Activity):
    """Shortens the dry run, and points out a service that looks like the user's application."""

    def preview(self, run: RunOp) -> ActivityPreview:
        """Omits the list of the plan's commands, which would only show the system file that Onethrone generated."""
        if not is_compose(self.plan.system):
            return ActivityPreview()
        return ActivityPreview(explained_keys=tomllib.loads(self.plan.to_toml()).keys())

    def notices(self, run: RunOp, *, is_live: bool) -> Iterator[Text]:
        """Suggests --application, unless the run already has one."""
        if is_live or "applications" not in installed() or "applications" in keys.values_in(self.plan.parts):
            return
        if hint := application_hint(self.system, all_hosts(self.plan)):
            yield hint
