"""The promises of an election through a lease (docs/judging.md, "Leases").

Acts are folded, so even a night has few of them.  One pass collects them, with what the faults and the store did, and
the promises are judged from that record at the end.

    record            the one pass: the candidates' ops, the times of effects, and the periods of the run
    spans             sets of times
    leaderships           divides each candidate's acts into leaderships
    excuses           the times that are not held against a candidate
    findings          collects what a promise finds, and withdraws what missing data puts in doubt
    mutual_exclusion, fencing_tokens, lease_expiry, takeover        one promise each
"""
