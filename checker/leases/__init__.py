"""The promises of an election through a lease (docs/checking.md, "Leases").

*Candidates* compete for a lease, and lead by acting.  The voters are only their *store*, if they have one.
`checker.facts.candidates` adds the facts about them to the table, and the rest is derived here:

    leaderships       divides each candidate's acts into leaderships
    excuses           the times that are not held against a candidate that acts too long
    access            who can take the lease, and from when
    figures           the takeovers, failovers and outages of a run
    watch             when a wait of the nemesis is over, during a run
    mutual_exclusion, fencing_tokens, lease_expiry, takeover        one promise each
"""
