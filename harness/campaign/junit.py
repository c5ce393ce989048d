"""JUnit XML for CI: test cases for the verdict, each system, each run on hosts, simulated runs, and the canary.

    <testsuites> <testsuite name="hosts"> <testcase> [<failure> | <error> | <skipped>] ...

A broken promise is a `failure`, unless its target expects it. With `fail_on_reported_errors`, so is a run whose servers
reported errors. An unknown run or a failure of the harness is an `error`. A run that was aborted or repeated is
`skipped`. Overlaps that no lease can prevent are a system's `system-out`.
The first case passes exactly when the campaign is valid.
"""

from __future__ import annotations

import re
from xml.etree import ElementTree as ET

from onethrone.harness.campaign.journal import HOSTS, SIMULATOR
from onethrone.harness.campaign.metrics import CampaignMetrics
from onethrone.harness.campaign.plan import CampaignPlan
from onethrone.harness.campaign.totals import CanaryStats, RunCounts, quantity
from onethrone.harness.campaign.verdict import CampaignVerdict, decide

_NOT_IN_XML = re.compile("[^\t\n\r\u0020-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]")


def junit(metrics: CampaignMetrics, plan: CampaignPlan) -> bytes:
    """The content of `junit.xml`."""
    verdict = decide(plan, metrics.totals)
    suites = ET.Element("testsuites", name=plan.name)
    _verdict(suites, verdict)
    _systems(suites, verdict)
    _hosts(suites, metrics, verdict)
    _simulator(suites, metrics, verdict)
    _canary(suites, metrics, verdict)
    for suite in suites:
        _set_totals(suite, [suite])
    _set_totals(suites, list(suites))
    ET.indent(suites)
    document: bytes = ET.tostring(suites, encoding="utf-8", xml_declaration=True)
    return document + b"\n"


def _set_totals(element: ET.Element, suites: list[ET.Element]) -> None:
    cases = [case for suite in suites for case in suite.iter("testcase")]
    element.set("tests", str(len(cases)))
    for attribute, tag in (("failures", "failure"), ("errors", "error"), ("skipped", "skipped")):
        element.set(attribute, str(sum(case.find(tag) is not None for case in cases)))
    element.set("time", f"{sum(float(case.get('time', '0')) for case in cases):.3f}")


def _verdict(suites: ET.Element, verdict: CampaignVerdict) -> None:
    case = _case(ET.SubElement(suites, "testsuite", name="verdict"), "the campaign is valid", "verdict", 0.0)
    if verdict.valid is False:
        _add_result(case, "failure", verdict.sentence, "\n".join(verdict.doubts))
    elif verdict.valid == "unknown":
        _add_result(case, "error", verdict.sentence, "\n".join(verdict.doubts), "unknown")


def _systems(suites: ET.Element, verdict: CampaignVerdict) -> None:
    suite = ET.SubElement(suites, "testsuite", name="systems")
    for system in verdict.systems:
        case = _case(suite, system.label, "systems", 0.0)
        if system.word == "invalid":
            often = f"Failed in {system.rate}. " if system.counts.invalid else ""
            _add_result(case, "failure", often + system.outcome, _failures(verdict, system.target))
        elif system.word == "unknown" and verdict.doubts:
            _add_result(case, "error", system.outcome, "", "unknown")
        if system.counts.limited.runs:
            ET.SubElement(case, "system-out").text = system.counts.limited.sentence


def _failures(verdict: CampaignVerdict, target: str) -> str:
    """A line for each of a target's distinct failures."""
    return "\n".join(
        f"{failure.name}, in {failure.rate}: {' '.join(failure.damage)} {failure.first.folder}".strip()
        for failure in verdict.failures
        if failure.target == target
    )


def _hosts(suites: ET.Element, metrics: CampaignMetrics, verdict: CampaignVerdict) -> None:
    suite = ET.SubElement(suites, "testsuite", name=HOSTS)
    for row in metrics.aggregate.rows:
        if row.canary:
            continue
        bug = f", planted {row.bug}" if row.bug else ""
        name = f"{row.id}: {row.target}, {row.servers} servers, {row.fault_set}, seed {row.seed}{bug}"
        name += f", repeats {row.repeats}" if row.repeats else ""
        case = _case(suite, name, HOSTS, row.seconds)
        if row.word == "invalid" and row.target in verdict.expected:
            continue
        has_errors = verdict.fail_on_reported_errors and row.reported_errors and row.target not in verdict.expected
        if row.word == "invalid" or has_errors:
            _add_result(case, "failure", row.summary, row.folder)
        elif row.word == "repeated":
            repeat = metrics.totals.repeats[row.id]
            _add_result(case, "skipped", f"{repeat}. {repeat.first.repeat}", row.folder)
        elif row.harness:
            _add_result(case, "error", row.harness, row.folder, "harness")
        elif row.word == "unknown":
            _add_result(case, "error", row.summary, row.folder, "unknown")
        elif row.word == "aborted":
            _add_result(case, "skipped", "the campaign aborted it", row.folder)


def _simulator(suites: ET.Element, metrics: CampaignMetrics, verdict: CampaignVerdict) -> None:
    suite = ET.SubElement(suites, "testsuite", name=SIMULATOR)
    for (backend, target, fault_set), counts in sorted(metrics.totals.by_target.items()):
        if backend == SIMULATOR:
            case = _case(suite, f"{target}, {fault_set}: {quantity(counts.runs, 'run')}", SIMULATOR, counts.seconds)
            _judge(case, verdict, target, fault_set, counts)


def _judge(case: ET.Element, verdict: CampaignVerdict, target: str, fault_set: str, counts: RunCounts) -> None:
    if counts.invalid and target not in verdict.expected:
        message = f"{quantity(counts.invalid, 'run')} broke a promise"
        _add_result(case, "failure", message, _failures(verdict, target) or f"{target}, {fault_set}")
    elif counts.unknown:
        _add_result(case, "error", f"{quantity(counts.unknown, 'run is', 'runs are')} unknown", "", "unknown")


def _canary(suites: ET.Element, metrics: CampaignMetrics, verdict: CampaignVerdict) -> None:
    suite = ET.SubElement(suites, "testsuite", name="canary")
    for backend in sorted({*metrics.totals.canary, *verdict.canary_missed}):
        case = _case(suite, f"the planted bug is detected: {backend}", "canary", 0.0)
        if backend in verdict.canary_missed:
            runs = metrics.totals.canary.get(backend, CanaryStats()).runs
            _add_result(
                case, "error", f"not detected in {quantity(runs, 'run')}, so real bugs may be missed", "", "canary"
            )


def _case(suite: ET.Element, name: str, kind: str, seconds: float) -> ET.Element:
    return ET.SubElement(suite, "testcase", name=clean(name), classname=f"onethrone.{kind}", time=f"{seconds:.3f}")


def _add_result(case: ET.Element, tag: str, message: str, text: str, kind: str = "promise") -> None:
    attributes = {"message": clean(message)} | ({} if tag == "skipped" else {"type": kind})
    ET.SubElement(case, tag, attributes).text = clean(text)


def clean(text: str) -> str:
    """Replace the characters that XML cannot represent."""
    return _NOT_IN_XML.sub("\ufffd", text)
