"""A deterministic simulator that runs the built-in server's real protocol code with simulated time, network and disks.

    parameters          how hostile the environment is; each seed generates its own parameters
    event_queue         future events, in time order
    topology            hosts, server processes and links
    network             TCP connections, which can be stalled, reset or half open
    world               runs the servers, with their clocks, timers and disks
    nemesis             runs the schedule; `fault_models` implements the effect of each fault type
    clients             the workload, without sockets
    run                 one run, from its seed to its verdict; `save_run` writes its folder
    source_run          reads a saved run in order to repeat it
    recipe              all the inputs of one run
    sweep               runs many seeds on many cores, in the processes of `worker`
    bug_search          searches for planted bugs
    clock, page_cache   a server's clock, and its unsynced writes
    recorder            keeps the ops in memory
    simulated_run       a run's settings and result, and `simulated.json`

A run is fully determined by its seed, schedule, number of servers, bug and settings. Time is an integer number of
nanoseconds, simultaneous events fire in the order in which they were scheduled, and nothing depends on a hash or a
memory address.
"""
