"""Builds the report's sections on a run's elections.

`election_view` covers one group, and `groups` a run with many. `leader_changes` lists the changes for other code.
"""
