"""What the story of a violation is made of.

A history shows what happened, and seldom why.  So a story states only events: those of the violation's proof, and the
faults that hit its servers in that time.  The modules that read a proof name no fault.  They say which servers and
which time matter, and one rule chooses the faults.

    record          what the servers, the clients and the faults did
    lines           the lines of a story, and the phrases that they share
    writes          the proofs of lost, diverged and duplicated writes, and of wrong reads
    servers         the proofs of two leaders, forgotten votes and epochs, and crashes
    waits           the proofs of missed bounds
    circumstances   the rule that adds the faults, the new leaders and the repeated error to any of those
    leases          candidates that acted at once or too late, nobody who took over, and bad tokens

`harness.report.explanation` puts them together.  Nothing here changes a verdict.
"""
