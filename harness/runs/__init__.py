"""Executes a run on real hosts, from its plan to its verdict. Start at `run.run_on_hosts`.

    options, provisional_plan       turn a command's options into a plan
    run, phases/                    the steps of a run
    checking, outcome, error_text   its verdict, and how it ended
    dry_run                         describes a run instead of executing it
    live/, live_view/, series/      a run that a test controls; the terminal's view of a run; many runs

Plug-ins take part through these:

    platform                        who provides the hosts, and who starts the servers
    activity                        work that runs alongside the faults
    election_rules                  the steps that depend on who competes for the leadership

The steps work with these:

    cluster, consent, reservation   the hosts, and the right to use them
    programs                        fetches and installs the system's programs
    deployment, servers/            starts and stops the servers, and reads their reports
    scheduling/, faults/            decide when each fault happens, and send it to the hosts
    member_changes, member_polls    membership changes
    endpoints                       local ports that lead to the servers
    cpu_use                         records how busy a lab's machine is
"""
