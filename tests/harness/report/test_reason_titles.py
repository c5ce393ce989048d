"""The titles that plug-ins give to their reasons for an inconclusive verdict."""

from __future__ import annotations

from unittest import mock

from onethrone.harness.report import inconclusive
from onethrone.systems import RAFT


def test_a_title_may_have_braces_that_are_no_placeholder() -> None:
    wording = mock.Mock(explanations={"empty": ("The {leader} of {cluster} sent {} or {x} in its {epoch}.", "")})
    verdict = mock.Mock(valid="unknown", words=RAFT, inconclusive=[mock.Mock(code="empty", message="")])
    with mock.patch.multiple(inconclusive, wordings_of=lambda _: [wording], describe_cluster=lambda _: "db"):
        assert inconclusive.group_reasons(verdict)[0].title == "The leader of db sent {} or {x} in its term."
