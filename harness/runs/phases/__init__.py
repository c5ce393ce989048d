"""The three phases of a run on hosts, once the hosts are connected and their injectors are running.

    start       starts the servers, waits for the first leader, and prepares for the faults
    faults      injects the faults of a schedule, or those that a live cluster asks for
    finish      reads all values back, stops the servers, closes the history and downloads the logs

`sequence.run_phases` calls them in this order. The other modules support them:

    context         the state that the phases share
    failed_start    finds out why no first leader was elected
    network_check   checks whether the hosts can still reach each other
    clients         creates the workload
    applications    starts and stops the traffic to the user's applications
"""
