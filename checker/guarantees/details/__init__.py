"""The special cases and the wording of the two central guarantees, so that their own modules show only the rule.

For `unique_leader`:

    epoch_claims          which reports claim an epoch, when a leader may resume one, and epochs that are only inferred
    two_primaries         the check for a primary with replicas, where only writes can prove a split brain
    unique_leader_types   the violation types and their sentences

For `convergence`:

    leader_waits          which waits count, their statistics, and the outages that are only warnings
    recovery_phases       whether a run showed that the servers boot and recover
    wait_messages         a missed deadline in words
    convergence_types     the violation types and their sentences
"""
