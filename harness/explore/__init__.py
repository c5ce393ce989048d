"""Exhaustive exploration: a model checker that tries every order of events, within bounds, on the real protocol core.

The modules, in reading order:

    canonical       server states without absolute times and connection ids, so that equivalent ones are equal
    server_states   the states of a single server, and its cached step for each event
    state_space     the states of an ensemble (servers, connections, faults), and the transitions between them
    convergence     how long a majority waits for a leader, from a given state
    queue           a queue of states that spills to disk
    shard           the states that one process owns, and a round of expanding them
    workers         where shards run: in this process, in child processes, or on a Dask cluster
    search          breadth-first search, with the fewest reorderings first
    counterexample  replays a path on real servers, and saves it as an ordinary run folder
"""
