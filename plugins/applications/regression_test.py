"""Puts the applications into the pytest file of a shrunk failure.

If their originals are not on this machine, the test gets `application-NAME.toml`, and copies of its files.
"""

from __future__ import annotations

import msgspec
import tomli_w

from onethrone.harness.plan.schema import Plan
from onethrone.harness.reproduce.shrink_on_hosts.extension import (
    RegressionDraft,
    RegressionTests,
    UserFiles,
    identifier,
)
from onethrone.plugins.applications.plan import files as application_files
from onethrone.plugins.applications.plan import saved
from onethrone.plugins.applications.plan.schema import applications_of

_WARN_OF_APPLICATION_COPY = """\
    remedy = "To test your current code, change `application` in this test's marker."
    warnings.warn(f"This test runs a saved copy of the application, in {HERE}. {remedy}", stacklevel=1)
"""


class ApplicationTests(RegressionTests):
    """Names the applications in the test's marker."""

    def user_files(self, plan: Plan) -> UserFiles:
        """Returns the applications' original files, if all of them are known. A pack runs the saved copies."""
        packed = _without_original_applications(plan)
        if _has_saved_applications(plan):
            return UserFiles(packed_plan=packed)
        applications = applications_of(plan)
        files = [path for application in applications for path in application_files.original_files(application)]
        folders = [application.original.get("folder") for application in applications]
        return UserFiles(files, list(filter(None, folders)), project=next(iter(folders), None), packed_plan=packed)

    def add_to(self, test: RegressionDraft, plan: Plan) -> None:
        """Adds the marker's argument `application`."""
        test.keywords.append(f"application={_application_source(plan, test)},")
        if _has_saved_applications(plan):
            test.preparation += _WARN_OF_APPLICATION_COPY


def _has_saved_applications(plan: Plan) -> bool:
    """Returns True if some application lacks the user's `original` entry, so a generated test must use saved copies."""
    return not all(application.original for application in applications_of(plan))


def _without_original_applications(plan: Plan) -> Plan:
    """Returns the plan with each application's `original` cleared, so that a generated test uses the saved copies."""
    applications = [msgspec.structs.replace(application, original={}) for application in applications_of(plan)]
    return plan.replace(applications=tuple(applications) or None)


def _application_source(plan: Plan, test: RegressionDraft) -> str:
    """Returns Python source for the `application` argument of a generated test's pytest marker.

    It lists the user's own entries if all are known. Otherwise it lists application files, which are written into
    the test's folder together with copies of their scripts.
    """
    if not _has_saved_applications(plan):
        entries = [application.original for application in applications_of(plan)]
        return test.literal([entry["file"] if entry.keys() == {"file"} else entry for entry in entries])
    sources = []
    for application in (
        application_files.with_copies(applications_of(_without_original_applications(plan)), test.folder) or ()
    ):
        name = saved.TEST_APPLICATIONS.replace("*", identifier(application.title))
        (test.folder / name).write_text(tomli_w.dumps(application.given_keys()), encoding="utf-8")
        sources.append(f'f"{{HERE}}/{name}"')
    return f"[{', '.join(sources)}]"
