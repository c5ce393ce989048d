"""The guarantee that no host floods the network."""

from onethrone.checker.checks import Checks
from onethrone.checker.facts.table import Table
from onethrone.checker.interface import Guarantee, ViolationType
from onethrone.checker.model.results import Result
from onethrone.checker.violations.findings import Findings
from onethrone_traffic.ops import TRAFFIC

STORM = ViolationType(
    code="packet-storm",
    severity="medium",
    title="a host sent too many packets",
    impact=lambda phrases: f"{phrases.servers} sent too many packets",
)


def check(table: Table) -> Result:
    findings = Findings(table, "no-packet-storm")
    samples = table.values(TRAFFIC)
    for op, sample in samples:
        if sample.rate > sample.limit:
            message = f"{sample.host} sent {sample.rate:.0f} packets a second, and the limit is {sample.limit}"
            findings.add(STORM, message, ops=[op.index], servers=[sample.host], time=op.time)
    return findings.result({"samples": len(samples)}, untested=None if samples else "no traffic was measured")


class TrafficChecks(Checks):
    guarantees = (
        Guarantee(
            name="no-packet-storm",
            statement="No host sends packets faster than the limit.",
            category="safety",
            check=check,
            violation_types=(STORM,),
            is_about_cluster=False,
            per_group=False,
        ),
    )
