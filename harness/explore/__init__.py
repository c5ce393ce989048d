"""Exhaustive exploration: every order of events within bounds, of the protocol core that runs on hosts.

The files, in the order in which to read them:

    numbering     states of a server without absolute times and connection ids, so that equal ones are equal
    local         what each event makes of each state of a server, worked out once
    ensemble      servers, connections and faults together: every state, and every way on from it
    waiting       how long a majority waits for a leader from a state on
    queue         states that wait, on disk
    shard         the states that one process owns, and a round of looking at them
    workers       where shards live: here, in processes, on a Dask cluster
    search        breadth first through these, reorderings last
    retelling     the way to a state again, with real servers, as an ordinary run's folder
"""
