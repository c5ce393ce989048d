"""Builds JUnit XML for CI: the file of a run, and the elements that a campaign's file also uses.

    <testsuites> <testsuite name="etcd"> <testcase> [<failure> | <error> | <skipped>] ...

A run has one test case for its verdict, which passes only if the run passed and Onethrone finished. Each guarantee has
a test case too. A violated guarantee is a `failure`, and an inconclusive one is an `error`. A guarantee that was not
tested, is not enforced, or has a warning is `skipped`. A data fault's impact goes into its guarantee's output.
Each type of warning adds a skipped test case, such as "warning: lost-write". Each of `Verdict.limits` has a case too.

Names do not depend on the seed, because CI compares the test cases of two pipelines by name. The text of a result
repeats its message, because GitLab shows only the text.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path
from xml.etree import ElementTree as ET

from onethrone.checker import catalog
from onethrone.checker.model.results import LimitResult, Result, Valid, ViolationRecord
from onethrone.checker.verdict import Verdict
from onethrone.checker.violations.impact import attribute, describe_causes, worst_first
from onethrone.harness.report.next_steps import make_briefing
from onethrone.harness.report.outputs.markdown import status_of
from onethrone.harness.report.wording import narrative_of
from onethrone.harness.results import run_secrets
from onethrone.harness.results.best_effort import warn_on_error
from onethrone.harness.results.folder import resolve
from onethrone.harness.results.rerun import report_path, rerun_command
from onethrone.harness.util.redaction import redacted

VERDICT_CASE = "the run passes"
VIOLATIONS_SHOWN = 10

_NOT_IN_XML = re.compile("[^\t\n\r\u0020-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]")


def run_junit(path: Path, verdict: Verdict, failure: str = "") -> bytes:
    """Returns the JUnit XML for a run's folder or history file, with test cases for the verdict and guarantees.

    `failure` is the error that kept Onethrone from finishing, if there was one.
    """
    with run_secrets.masked_in(path):
        return _run_junit(path, verdict, failure)


def _run_junit(path: Path, verdict: Verdict, failure: str) -> bytes:
    name = str(verdict.run.get("name") or "run")
    suites = ET.Element("testsuites", name="onethrone")
    suite = ET.SubElement(suites, "testsuite", name=name)
    case = add_case(suite, VERDICT_CASE, name, verdict.run.get("length_s", 0.0))
    lines = [
        failure,
        verdict.summary,
        *verdict.reasons,
        _explanation(path, verdict),
        *_pointers(path, verdict),
    ]
    _add_verdict(case, verdict.valid, failure, "\n".join(filter(None, lines)))
    for limit in verdict.limits:
        _add_limit(add_case(suite, f"{limit.subject}: {limit.name}", name, 0.0), limit)
    for result in verdict.results:
        _add_guarantee(case := add_case(suite, result.name, name, 0.0), result)
        _add_fault_impact(case, [impact for impact in verdict.fault_impact if impact.guarantee == result.name])
    for code in dict.fromkeys(warning.code for warning in verdict.warnings):
        impacts = [impact for impact in verdict.warning_impact if impact.code == code]
        same = [warning for warning in verdict.warnings if warning.code == code]
        lines = [f"At {warning.time / 1e9:.3f} s: {warning.message}" for warning in same[:VIOLATIONS_SHOWN]]
        hint = f"Add --fail-on {code} to fail such runs, or --accept {code} if this is expected."
        text = " ".join(attribute(impact).text for impact in impacts)
        add_warning(suite, code, name, text, "\n".join(filter(None, [*lines, impacts[0].advice, hint])))
    return document(suites)


def verdict_junit(name: str, valid: Valid, text: str, failure: str = "", warnings: Sequence[str] = ()) -> bytes:
    """Returns JUnit XML with a test case for the verdict, and one for each code in `warnings`.

    This is for a series of runs, or a run that reached no verdict.
    """
    suites = ET.Element("testsuites", name="onethrone")
    suite = ET.SubElement(suites, "testsuite", name=name)
    _add_verdict(add_case(suite, VERDICT_CASE, name, 0.0), valid, failure, text)
    for code in warnings:
        add_warning(suite, code, name, catalog.title_of(code) or code, text)
    return document(suites)


def _add_verdict(case: ET.Element, valid: Valid, failure: str, text: str) -> None:
    """Records the verdict in the test case: as a failure, as an error, or as output if the run passed.

    An inconclusive run is an error, and so is a passing run in which Onethrone itself had a `failure`.
    """
    message = text.partition("\n")[0]
    if valid is False:
        add_result(case, "failure", message, text)
    elif failure or valid == "unknown":
        add_result(case, "error", message, text, "harness" if failure else "inconclusive")
    else:
        ET.SubElement(case, "system-out").text = text


def _explanation(path: Path, verdict: Verdict) -> str:
    """Returns what happened in a run that has findings or a `Narrative`, or "" for any other run.

    If building the text fails, this prints a warning and returns "".
    """
    with warn_on_error(f"{path}: cannot explain what happened"):
        if narrative := narrative_of(path, verdict):
            return f"\n{narrative.text(is_verbose=True)}"
        return f"\n{make_briefing(path, verdict)}\n" if verdict.findings else ""
    return ""


def _pointers(path: Path, verdict: Verdict) -> list[str]:
    """Returns two lines: the path of the HTML report ("" if there is none), and the command to repeat the run."""
    report, again = report_path(path), rerun_command(resolve(path), options=verdict.policy_options)
    return [f"report: {report}" if report.is_file() else "", f"rerun: {again}"]


def _add_limit(case: ET.Element, limit: LimitResult) -> None:
    """Marks the test case for a subject's limit as a failure or as skipped, unless the subject met the limit."""
    if limit.status != "passed":
        tag = "failure" if limit.status == "failed" else "skipped"
        add_result(case, tag, limit.describe(), limit.describe(), "limit")


def _add_guarantee(case: ET.Element, result: Result) -> None:
    """Marks a guarantee's test case as a failure, an error or skipped, unless the guarantee simply passed."""
    reasons = result.reasons or [result.status]
    if result.status == "failed":
        lines = [f"At {v.time / 1e9:.3f} s: {v.message}" for v in worst_first([result])[:VIOLATIONS_SHOWN]]
        if more := result.violation_count - len(lines):
            lines.append(f"... and {more} more")
        add_result(case, "failure", lines[0], "\n".join(lines))
    elif result.status == "inconclusive":
        add_result(case, "error", reasons[0], "\n".join(reasons), "inconclusive")
    elif result.warnings:  # as pytest writes an xfail
        lines = [f"Warning at {v.time / 1e9:.3f} s: {v.message}" for v in result.warnings[:VIOLATIONS_SHOWN]]
        add_result(case, "skipped", lines[0], "\n".join(lines))
    elif result.status != "passed":
        message = ": ".join([status_of(result), *result.reasons[:1]])
        add_result(case, "skipped", message, message)


def _add_fault_impact(case: ET.Element, impact: list[ViolationRecord]) -> None:
    """Lists the impact of data faults in the test case's output, if there was any."""
    if impact:
        lines = [f"At {record.time / 1e9:.3f} s: {record.message}" for record in impact[:VIOLATIONS_SHOWN]]
        ET.SubElement(case, "system-out").text = "\n".join([f"Impact of {describe_causes(impact)}:", *lines])


# ---- elements --------------------------------------------------------------------------------------------------------


def add_case(suite: ET.Element, name: str, kind: str, seconds: float) -> ET.Element:
    """Adds and returns a test case of the class `onethrone.KIND`. It passes unless `add_result` is called on it."""
    return ET.SubElement(suite, "testcase", name=name, classname=f"onethrone.{kind}", time=f"{seconds:.3f}")


def add_warning(suite: ET.Element, code: str, kind: str, message: str, details: str) -> None:
    """Adds a skipped test case for a warning.

    JUnit has no status for warnings. Jenkins and GitLab hide the output of a test that passed, but they count skipped
    tests and show them in another color. pytest reports an expected failure in the same way.
    """
    case, text = add_case(suite, f"warning: {code}", kind, 0.0), f"WARNING: {message}\n{details}".strip()
    add_result(case, "skipped", f"WARNING: {message}", text)
    ET.SubElement(case, "system-out").text = text


def add_result(case: ET.Element, tag: str, message: str, text: str, kind: str = "guarantee") -> None:
    """Marks a test case with `tag`, which is "failure", "error" or "skipped". `kind` is the `type` attribute."""
    if tag != "skipped":
        ET.SubElement(case, tag, message=message, type=kind).text = text
    elif text.startswith(message):  # the schema that JUnit 5 follows allows no attribute on `skipped`
        ET.SubElement(case, tag).text = text
    else:
        ET.SubElement(case, tag).text = f"{message}\n{text}"


def document(suites: ET.Element) -> bytes:
    """Fills in the totals of each suite and of the root, and returns the serialized XML, without secrets."""
    for element in (*suites, suites):
        cases = list(element.iter("testcase"))
        element.set("tests", str(len(cases)))
        for total, tag in (("failures", "failure"), ("errors", "error"), ("skipped", "skipped")):
            element.set(total, str(sum(case.find(tag) is not None for case in cases)))
        element.set("time", f"{sum(float(case.get('time', '0')) for case in cases):.3f}")
    del suites.attrib["skipped"]  # Jenkins' xUnit plug-in rejects a file that has this total on its root
    for element in suites.iter():
        for name in element.attrib.keys() & {"name", "classname", "message"}:
            element.set(name, _xml_safe(element.attrib[name]))
        element.text = element.text and _xml_safe(element.text)
    ET.indent(suites)
    content: bytes = ET.tostring(suites, encoding="utf-8", xml_declaration=True)
    return content + b"\n"


def _xml_safe(text: str) -> str:
    """Returns the text without secrets, and with the characters that XML cannot represent replaced by U+FFFD."""
    return _NOT_IN_XML.sub("\ufffd", redacted(text))
