"""The report of a run: one HTML file that you can read offline, or send to somebody.

`build` turns a history and its verdict into a view, and `page` renders the view with `page.html`, which includes one
template of `sections` for each section.  Styles, script and data go into the same file.  Its content security policy
lets only our own blocks run or style, so text from a host stays text even if a template forgets to escape it.
"""

from onethrone.harness.report.page import report_run, write_report

__all__ = ["report_run", "write_report"]
