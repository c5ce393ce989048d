"""The report of a run: one HTML file that you can read offline, or send to somebody.

`build` turns a history and its verdict into a view, and `outputs.page` renders it with `page.html`, which includes one
template of `sections` for each section.  Styles, script and data go into the same file.  Its content security policy
lets only our own blocks run or style, so text from a host stays text even if a template forgets to escape it.

    story, causes       why a violation happened
    changes             each change of leader and its cause, in a run or in imported logs
    elections           the views of those changes: their table and their story, or the takeovers of a lease
    outages             what servers did without a leader
    incident            what imported logs show, and whether a run repeats it
    server_logs         the servers' logs on the run's clock
    members             changes of membership, and who was a member when
    clients             latency and throughput
    next_steps, doubts  the commands to continue with, and why a verdict is unknown
    timeline            what the script draws
    outputs             the page, the bug report in Markdown, and the files that CI reads
"""

from onethrone.harness.report.outputs.page import report_run, write_report

__all__ = ["report_run", "write_report"]
