"""The guarantees for an election through a lease (checker/rules.md, "Leases").

*Candidates* compete for a lease. The holder works as leader, and prints an ACT line, or *work report*, for each unit of
work. The voting servers, if there are any, only provide the lock service, which identifiers call the *store*.
`plugins.leases.checker.candidates` adds the facts about candidates to the table, and this package derives the rest:

    leaderships         divides each candidate's work reports into leaderships
    allowances          decides when a fault explains why a candidate kept working for too long
    overlap_causes      names that fault, and says what would have avoided the overlap
    tenures             turns the lock service's answers into the periods in which a key had one owner
    unowned_work        finds the work that one key does not explain
    lock_keys           learns which key is the lock
    ownership           reports work without the lock, and locks that expired under their holder
    turns               tells whether the candidates take turns
    store_failovers     decides when a failover of the lock service can cost a lock
    access              decides which candidates can acquire the lease, and from when
    lease_stats         counts the leader changes, failovers and outages of a run
    watch               tells a running test when the candidates have recovered
    gaps                measures the times in which no candidate worked as leader
    exits               finds the candidates that exited by themselves with an error
    scenario_evidence   decides which scenarios hit their target
    run_part, ops       the lease and the candidates' reports in a history
    history, checks     list what the core gets

`mutual_exclusion`, `fencing_tokens`, `lease_expiry` and `failover` each define one guarantee.
"""
