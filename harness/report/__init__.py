"""The report of a run: one HTML file that you can read offline, or send to somebody.

`build` turns a history and its verdict into a view, and `page` renders the view with `page.html`, which includes one
template of `sections` for each section.  Styles, script and data go into the same file.  Its content security policy
lets only our own blocks run or style, so text from a host stays text even if a template forgets to escape it.

    story, causes/            why a violation happened
    changes/                  each change of leader and its cause, in a run or in imported logs
    leader_changes            those changes for a whole history, as the Python API returns them
    election_*, outages       the view of elections: their table, their story, and what servers did without a leader
    lease_view                in a run with a lease: the takeovers, and the overlaps that are only limits
    incident_*, comparison    what imported logs show, and whether a run repeats it
    logs, log_*               the servers' logs on the run's clock
    members                   changes of membership, and who was a member when
    clients                   latency and throughput
    next_steps, doubts        the commands to continue with, and why a verdict is unknown
    drawing, lanes, faults    what the script draws on the timeline
    markdown                  the same report as a bug report, and its summary for CI
    junit, ci_files           JUnit XML, and the files that CI reads
"""

from onethrone.harness.report.page import report_run, write_report

__all__ = ["report_run", "write_report"]
