"""Turns a history into a table of facts, which the guarantees then check.

Start reading at `table`. `checker.loading` fills the table.

    table, fact, intervals            the table, its entries, and sets of times
    record, client_ops, reads         the validated ops
    sources                           the functions that turn them into facts
    faults, sizes, dns, forgetting/   what the faults did, and how severe they were
    servers, restarts, leaderships    what the servers reported
    members, replicas, services       who votes, who can replace a primary, and what supports the cluster
    conditions                        which servers must have a leader, and whether they do
    clients, writes, values, lists    what the clients wrote and read
    disturbances, lost_leaders        whether a leader had a reason to lose its role
    undone_failovers                  failovers that were undone without a new fault
    uncertainties, cpu                when a proof cannot be trusted
    network_outages                   when the network failed without a fault
"""
