"""Presents what imported logs show, and whether a run repeats the incident.

view              the rows and sentences that all outputs share, with `wording`, `causes` and `wall_clock`
terminal_text     the output for a terminal
markdown          the output as Markdown
page_data         the data for the charts in the HTML report
comparison        compares the leader changes of a run with those of the incident
page              connects all of these to `harness.report`
verdict_wording   replaces the usual conclusion, with the commands of `next_steps`
"""
