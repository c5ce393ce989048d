"""JUnit XML for CI: the elements that a run's file and a campaign's share, and the file of a run.

    <testsuites> <testsuite name="etcd"> <testcase> [<failure> | <error> | <skipped>] ...

A run has one case for its verdict, which passes exactly when the run is valid and the harness finished.  Then each
promise has one.  A broken promise is a `failure`, and an unknown one an `error`.  One that was not tested, is not
judged, or met a known limit, is `skipped`.  The damage that a data fault did is in the output of its promise.

Names do not depend on the seed, since CI compares the cases of two pipelines by name.  The text of a result repeats
its message, since GitLab shows only the text.
"""

from __future__ import annotations

import re
from pathlib import Path
from xml.etree import ElementTree as ET

from onethrone.checker.impact import describe_causes, worst_first
from onethrone.checker.results import Result, Valid, Violation
from onethrone.checker.verdict import Verdict
from onethrone.harness.common.rerun import report_path, rerun_command
from onethrone.harness.report.incident import incident_text
from onethrone.harness.report.next_steps import brief
from onethrone.harness.report.outputs.markdown import status_of
from onethrone.harness.results.best_effort import warn_on_error
from onethrone.harness.results.folder import resolve

VERDICT_CASE = "the run passes"
VIOLATIONS_SHOWN = 10

_NOT_IN_XML = re.compile("[^\t\n\r\u0020-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]")


def run_junit(path: Path, verdict: Verdict, failure: str = "") -> bytes:
    """The file of a run's folder, or of a bare history.  `failure` is what kept the harness from finishing."""
    name = str(verdict.run.get("name") or "run")
    suites = ET.Element("testsuites", name="onethrone")
    suite = ET.SubElement(suites, "testsuite", name=clean(name))
    case = add_case(suite, VERDICT_CASE, name, verdict.run.get("length_s", 0.0))
    lines = [failure, verdict.summary, *verdict.reasons, _explanation(path, verdict), *_pointers(path)]
    _add_verdict(case, verdict.valid, failure, "\n".join(filter(None, lines)))
    for result in verdict.results:
        _add_guarantee(case := add_case(suite, result.name, name, 0.0), result)
        _add_fault_impact(case, [impact for impact in verdict.fault_impact if impact.guarantee == result.name])
    return document(suites)


def verdict_junit(name: str, valid: Valid, text: str, failure: str = "") -> bytes:
    """A file with only the verdict's case: for many runs, or for one that did not come to a verdict."""
    suites = ET.Element("testsuites", name="onethrone")
    case = add_case(ET.SubElement(suites, "testsuite", name=clean(name)), VERDICT_CASE, name, 0.0)
    _add_verdict(case, valid, failure, text)
    return document(suites)


def _add_verdict(case: ET.Element, valid: Valid, failure: str, text: str) -> None:
    message = text.partition("\n")[0]
    if valid is False:
        add_result(case, "failure", message, text)
    elif failure or valid == "unknown":
        add_result(case, "error", message, text, "harness" if failure else "inconclusive")
    else:
        ET.SubElement(case, "system-out").text = clean(text)


def _explanation(path: Path, verdict: Verdict) -> str:
    with warn_on_error(f"{path}: cannot explain what happened"):
        if incident := incident_text.render(path, verdict):
            return f"\n{incident}"
        return f"\n{brief(path, verdict)}\n" if verdict.violations else ""
    return ""


def _pointers(path: Path) -> list[str]:
    report = report_path(path)
    return [f"report: {report}" if report.is_file() else "", f"rerun: {rerun_command(resolve(path))}"]


def _add_guarantee(case: ET.Element, result: Result) -> None:
    reasons = result.reasons or [result.status]
    if result.status == "failed":
        lines = [f"At {v.time / 1e9:.3f} s: {v.message}" for v in worst_first([result])[:VIOLATIONS_SHOWN]]
        lines += [f"... and {more} more"] if (more := result.violation_count - len(lines)) else []
        add_result(case, "failure", lines[0], "\n".join(lines))
    elif result.status == "inconclusive":
        add_result(case, "error", reasons[0], "\n".join(reasons), "inconclusive")
    elif result.known_limits:  # as pytest writes an xfail
        lines = [f"Known limit at {v.time / 1e9:.3f} s: {v.message}" for v in result.known_limits[:VIOLATIONS_SHOWN]]
        add_result(case, "skipped", lines[0], "\n".join(lines))
    elif result.status != "passed":
        message = ": ".join([status_of(result), *result.reasons[:1]])
        add_result(case, "skipped", message, message)


def _add_fault_impact(case: ET.Element, impact: list[Violation]) -> None:
    if impact:
        lines = [f"At {one.time / 1e9:.3f} s: {one.message}" for one in impact[:VIOLATIONS_SHOWN]]
        ET.SubElement(case, "system-out").text = clean("\n".join([f"Impact of {describe_causes(impact)}:", *lines]))


# ---- elements --------------------------------------------------------------------------------------------------------


def add_case(suite: ET.Element, name: str, kind: str, seconds: float) -> ET.Element:
    """Add a case of the class `onethrone.KIND`, which passes unless it gets a result."""
    classname = clean(f"onethrone.{kind}")
    return ET.SubElement(suite, "testcase", name=clean(name), classname=classname, time=f"{seconds:.3f}")


def add_result(case: ET.Element, tag: str, message: str, text: str, kind: str = "guarantee") -> None:
    """Make a case a "failure", an "error", or "skipped"."""
    attributes = {"message": clean(message)} | ({} if tag == "skipped" else {"type": kind})
    ET.SubElement(case, tag, attributes).text = clean(text)


def document(suites: ET.Element) -> bytes:
    """The content of the file, with the totals of each suite and of all."""
    for element in (*suites, suites):
        cases = list(element.iter("testcase"))
        element.set("tests", str(len(cases)))
        for attribute, tag in (("failures", "failure"), ("errors", "error"), ("skipped", "skipped")):
            element.set(attribute, str(sum(case.find(tag) is not None for case in cases)))
        element.set("time", f"{sum(float(case.get('time', '0')) for case in cases):.3f}")
    ET.indent(suites)
    content: bytes = ET.tostring(suites, encoding="utf-8", xml_declaration=True)
    return content + b"\n"


def clean(text: str) -> str:
    """Replace the characters that XML cannot represent."""
    return _NOT_IN_XML.sub("\ufffd", text)
