"""Why a promise broke, as far as the history shows it.

A cause is found by reasoning backward from the proof of a violation, by the rules that every election protocol has.  A
fault is named only if that leads to it.  To have been in force is not enough, and to have just ended is no excuse.

    record      what the servers and the faults did, and the questions that the others ask about it
    lines       the lines of a story, and the phrases that they share
    elections   votes and epochs that were forgotten, and leaders that should not have been elected
    writes      writes that were lost, and reads that should not have been possible
    reads       reads that were stale
    waits       a majority without a leader, and a leader without a majority
    leases      candidates that acted at once or too late, nobody who took over, and bad tokens

For any other violation, `surroundings` only tells what happened around it.

`harness.report.story` chooses among them, and cuts the result to size.  Nothing here changes a verdict.
"""
