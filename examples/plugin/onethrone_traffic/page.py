"""The report's section on each host's peak traffic."""

from collections.abc import Iterator

from onethrone.harness.report.extension import PageExtension, ReportedRun
from onethrone.harness.report.section import ReportSection, TableBlock, TimeLink
from onethrone_traffic.ops import TRAFFIC


class TrafficPage(PageExtension):
    def sections(self, run: ReportedRun) -> Iterator[ReportSection]:
        slowest_first = sorted(run.table.values(TRAFFIC), key=lambda pair: pair[1].rate)
        peaks = {sample.host: (op.time, sample.rate) for op, sample in slowest_first}
        rows: list[list[str | TimeLink]] = []
        for host, (time, rate) in sorted(peaks.items()):
            faults = ", ".join(fault.f for fault in run.table.faults_at(time))
            rows.append([host, f"{rate:.0f}", TimeLink(time), faults or "none"])
        table = TableBlock(["Host", "Packets per second", "At", "Active faults"], rows)
        yield ReportSection(id="traffic", title="Peak traffic", blocks=["Each host's busiest moment.", table])
