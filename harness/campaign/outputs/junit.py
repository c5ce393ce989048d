"""JUnit XML for CI: test cases for the verdict, each system, each run, and the self-test.

    <testsuites> <testsuite name="hosts"> <testcase> [<failure> | <error> | <skipped>] ...

A violated guarantee is a `failure`, unless its target expects it. With `fail_on_reported_errors`, so is a run whose
servers logged errors. An inconclusive run or a harness failure is an `error`. A run that was aborted or rerun is
`skipped`, and so is a warning, which gets a test case of its own.
A system's `system-out` has its counts, its longest times, and what was not tested.
In a long campaign, only some runs of each verdict get their own test case.
The first test case passes exactly when the campaign passed.
"""

from __future__ import annotations

from xml.etree import ElementTree as ET

from onethrone.harness.campaign.analysis import by_system, untested
from onethrone.harness.campaign.analysis.results import CampaignResults
from onethrone.harness.campaign.analysis.totals import Totals, quantity
from onethrone.harness.campaign.analysis.verdict import CampaignVerdict
from onethrone.harness.report.outputs.junit import add_case, add_result, add_warning, document


def junit(results: CampaignResults) -> bytes:
    """Returns the content of `junit.xml`."""
    suites = ET.Element("testsuites", name=results.plan.name)
    _add_verdict_suite(suites, results)
    _add_systems_suite(suites, results)
    _add_warnings_suite(suites, results)
    _add_runs_suite(suites, results)
    _add_self_test_suite(suites, results.totals, results.verdict)
    return document(suites)


def _add_verdict_suite(suites: ET.Element, results: CampaignResults) -> None:
    """Adds a test suite with the total counts, and one test case for the campaign's verdict."""
    suite, verdict = ET.SubElement(suites, "testsuite", name="verdict"), results.verdict
    case = add_case(suite, "the campaign passed", "verdict", 0.0)
    if verdict.valid is False:
        add_result(case, "failure", verdict.sentence, "\n".join(verdict.inconclusive))
    elif verdict.valid == "unknown":
        add_result(case, "error", verdict.sentence, "\n".join(verdict.inconclusive), "inconclusive")
    elif verdict.warnings or verdict.discarded:
        ET.SubElement(case, "system-out").text = verdict.sentence
    ET.SubElement(suite, "system-out").text = str(results.total)


def _add_systems_suite(suites: ET.Element, results: CampaignResults) -> None:
    """Adds a test suite with one test case per system, which includes its runs with shortened timeouts."""
    suite, verdict = ET.SubElement(suites, "testsuite", name="systems"), results.verdict
    for system in results.overview:
        case = add_case(suite, system.name, "systems", 0.0)
        if system.status == "failed":
            rate = f"{by_system.combined_rate(system.variants)}{by_system.combined_rate_note(system.variants)}"
            often = f"Failed in {rate}. " if system.counts.failed else ""
            add_result(case, "failure", often + system.outcome, _failures(results, system.name))
        elif system.status == "inconclusive" and verdict.inconclusive:
            add_result(case, "error", system.outcome, "", "inconclusive")
        facts = [f"{variant.label}: {' '.join(variant.facts)}" for variant in system.variants if variant.facts]
        gaps = [f"Not tested: {gap}." for gap in results.gaps if gap.system in (system.name, untested.ALL)]
        ET.SubElement(case, "system-out").text = "\n".join([str(system.counts), *facts, *gaps])


def _add_warnings_suite(suites: ET.Element, results: CampaignResults) -> None:
    """Adds a test suite with one skipped test case for each warning of each system, if there are any warnings."""
    if not results.verdict.warnings:
        return
    suite = ET.SubElement(suites, "testsuite", name="warnings")
    for warning in results.verdict.warnings:
        message = warning.text
        add_warning(suite, warning.code, warning.target, message, results.shrink_command(warning))


def _failures(results: CampaignResults, name: str) -> str:
    """Returns text with one paragraph for each of a system's distinct failures."""
    return "\n\n".join(
        "\n".join([f"{about.failure.name} failed in {about.failure.rate}:", *about.lines(results.folder), about.first])
        for about in results.failures
        if about.failure.name == name
    )


def _add_runs_suite(suites: ET.Element, results: CampaignResults) -> None:
    """Adds a test suite with one test case per listed run, except for self-test runs."""
    suite, verdict = ET.SubElement(suites, "testsuite", name="hosts"), results.verdict
    for row in results.tables.rows:
        job = row.job
        if job.canary:
            continue
        bug = f", planted bug {job.bug}" if job.bug else ""
        name = f"{job.id}: {job.target}, {job.servers} servers, {job.fault_set}, seed {job.seed}{bug}"
        name += f", {job.experiment}" if job.experiment else ""
        name += f", rerun of {job.repeats}" if job.repeats else ""
        case = add_case(suite, name, "hosts", row.seconds)
        if row.word == "failed" and job.target in verdict.expected:
            continue
        has_errors = verdict.fail_on_reported_errors and row.reported_errors and job.target not in verdict.expected
        if row.word == "failed" or has_errors:
            add_result(case, "failure", row.summary, row.folder)
        elif row.word == "repeated":
            add_result(case, "skipped", f"{results.totals.repeats[job.id]}.", row.folder)
        elif row.harness:
            add_result(case, "error", row.harness, row.folder, "harness")
        elif row.word == "inconclusive" and not job.is_experiment:  # of experiments, only the share matters
            add_result(case, "error", row.summary, row.folder, "inconclusive")
        elif row.word == "warnings":
            ET.SubElement(case, "system-out").text = f"{row.summary}\n{row.folder}"
        elif row.word in ("aborted", "unconfirmed", "inconclusive"):
            reason = "the campaign was stopped during this run" if row.word == "aborted" else row.summary
            add_result(case, "skipped", reason, row.folder)


def _add_self_test_suite(suites: ET.Element, totals: Totals, verdict: CampaignVerdict) -> None:
    """Adds the test suite that says whether the self-test found its planted bug. It is empty without a self-test."""
    suite = ET.SubElement(suites, "testsuite", name="canary")
    if totals.canary.detected or verdict.canary_missed:
        case = add_case(suite, "the planted bug is detected", "canary", 0.0)
        if verdict.canary_missed:
            runs = quantity(totals.canary.runs, "run")
            add_result(
                case, "error", f"the planted bug was not found in {runs}, so real bugs may be missed too", "", "canary"
            )
