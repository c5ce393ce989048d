"""Decides from a history, and from nothing else, whether the promises held.

Start at `verdict.check`.  docs/history.md specifies the format, and docs/judging.md every rule.

Reading a history
    history          the file: ops, writer, reader, and sorting by time
    schema           the values of ops, as types
    election_kinds   an election among servers or through a lease, and the words for each
    parsing          validates values and converts them to those types
    fast_decoder     a faster path for the most common lines

Tracking the cluster
    fault_effects    what faults do to hosts and links, as bit sets
    quorums          majority and hierarchical quorums
    fault_state      which faults are active, and which servers run
    membership       who is a member, and which changes are undecided
    member_record    what those changes mean for the checkers
    majority         which voters form the healthy majority that must have a leader
    intervals        when each server may have led or followed, given clock errors
    cluster_state    all of that, and the servers' last reports, for one group at one instant

Checking the promises
    catalog          the list of the built-in promises, and what is derived from their declarations
    promises         one module each; `interface` says what it declares
    leases           the promises of candidates that compete for a lease
    custom           the promises that users write themselves
    dispatch         feeds each op to the promises that need it
    excuses          CPU starvation, and how it stops the clock of a time bound
    time_account     whether verified faults explain the time without a leader
    cross_check      checks suspected liveness violations against status requests, writes and followers

Building the verdict
    results          violations, reasons and the result of a promise
    run_facts        the run's faults, its end, and what its history lacks
    inconclusive     what makes a verdict unknown, and which violations are withdrawn
    group_results    merges the results of groups that each elect a leader
    reported_errors  errors that the servers logged themselves
    wrong_names      the time that wrong names may cost once they are right again
    name_outages     what they have cost, even where that breaks no promise
    tcp_backoff      notes on connections that were slow to recover from a partition
    synonyms         lets a user say "term" for "epoch"
    wording          what promises make their sentences from
    damage           one sentence for each type of violation, worst first
    summary          the verdict in sentences, with `plural` for counts
    verdict          `check` and `Verdict`
"""
