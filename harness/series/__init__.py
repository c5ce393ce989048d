"""A series of runs on hosts, each in a child process: what `campaign`, `bisect`, `failover` and `shrink` stand on.

    runner       `Series`: runs side by side in a folder, which the next command can resume
    process      `RunProcess`: one run in a child process; it never blocks, so a caller may poll several
    pool         `Pool`: how many labs this machine has room for
    child        any child process, with a deadline for its current step
    deadlines    the deadline of each phase of a run
    record       what a series remembers of a run
    journal      a file of JSON lines that survives a crash, and the lock on its folder

What to run next is the caller's business.  A campaign has several workers and more kinds of job than runs, so it polls
its `RunProcess`es itself, and writes other entries into its journal.
"""
