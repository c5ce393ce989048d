"""Turns a history into a table of facts, which the guarantees then check.

Start reading at `table`. `checker.loading` fills the table.
"""
