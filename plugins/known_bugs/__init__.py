"""Recognizes the bugs that Onethrone has already found.

`findings` lists the bugs, `finding_signatures` has the evidence for each, and `advisor` labels a run.
"""
