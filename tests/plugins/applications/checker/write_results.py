"""Looks up the result of `application-writes`."""

from __future__ import annotations

from onethrone.checker.model.results import Result
from onethrone.checker.verdict import Verdict


def result_of(verdict: Verdict) -> Result:
    return next(result for result in verdict.results if result.name == "application-writes")
