"""Finds the events for the "What happened" explanation of a violation.

A history shows what happened, but rarely why. So an explanation only states events: those in the violation's *proof*
(the ops that the checker cites as evidence), and the faults that hit the servers involved at that time. The modules
for servers do not name faults themselves. They return a `Scope`, which says which servers and which period matter,
and `circumstances` picks the faults.

    record          what the servers, the clients and the faults did
    lines           the types that make up an explanation, and shared phrases
    writes          lost, diverged and duplicated writes, and wrong reads
    servers         two leaders, forgotten votes and epochs, and crashes
    waits           missed deadlines
    failovers       failovers without a reason, and settings that did not work
    applications    downtime, and lost and duplicated writes, of the user's applications
    own_words       what a leader logged before it stepped down
    circumstances   adds the faults, the new leaders and the most frequent error to any of these
    leases          overlapping leaders, work after a lease expired, late failovers, and bad fencing tokens

`harness.report.explanation` combines these modules. Nothing here changes a verdict.
"""
