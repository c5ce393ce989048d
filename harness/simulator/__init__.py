"""A deterministic simulator: ensembles of the real protocol core, with simulated time, network and disks.

    parameters       how hostile the environment is; each seed draws its own
    event_queue      future events, in time order
    topology         hosts, server processes and links
    network          TCP connections: ordered, stalled, reset, half open
    world            runs the servers, with their clocks, timers and disks
    nemesis          runs the schedule; `fault_models` has the effect of each kind of fault
    clients          the workload, without sockets
    run              one run, from its seed to its verdict; `save_run` writes its folder
    source_run       reads a saved run, in order to repeat it
    recipe           all the inputs of one run
    sweep            many seeds on many cores, in the processes of `worker`
    bug_search       searches for planted bugs

A run is a function of its seed, schedule, number of servers, bug and settings. Time is an integer number of
nanoseconds, simultaneous events fire in the order in which they were scheduled, and nothing depends on a hash or a
memory address.
"""
