"""Checks that a primary's failover settings work as documented.

`guarantee` has the check. `page` and `verdict_wording` show its results in the report and in the terminal.
"""
