"""Checks that a primary's failover settings do what they promise.

`guarantee` has the check. `page` and `verdict_wording` show its results in the report and in the terminal.
"""
