"""Finds the leader changes in a history, and the cause of each.

    record              `LeaderChange`, and the causes with their wording
    elections, losses   the finder for a run in which servers elect their leader
    table               the rows that the HTML page, Markdown and the terminal print

A plug-in declares its own finder as `Reporting.changes`.

Each finder returns a subclass of `LeaderChange` that adds its own evidence. Code that counts, compares, stores or
prints changes needs only the base class. `harness.report.elections.leader_changes` picks the finder for a history.
"""
