"""Changes of leader: one record with one list of causes, and a finder for each kind of history.

    record              `LeaderChange`, and the causes with their words
    elections, losses   the finder for a run in which servers elect their leader
    takeovers           the finder for a run in which candidates compete for a lease
    incident*           the finder for imported logs: their gaps, the causes of those, and `incident.json`
    table               the rows that the page, Markdown and the terminal print

The finders stay apart because their evidence differs: faults and reported states, faults and acts, or only symptoms.
Each returns a subclass of the record that adds its evidence, from which its sentences are made.  Whatever counts,
compares, stores or prints changes needs only the record.  `harness.report.elections.leader_changes` picks a history's
finder.
"""
