"""Executes a series of runs on hosts, each in a child process.

The commands `campaign` and `shrink`, and some commands of plug-ins, are built on this package.

    runner         `Series`: executes runs in parallel, in a folder that a later command can resume
    process        `RunProcess`: one run in a child process. Polling never blocks, so a caller can poll several.
    pool           `LabPool`: decides how many labs this machine can handle at once
    lab_grant      how a campaign shares its labs with the shrinks that it starts
    child          `ChildProcess`: any child process, with a deadline for its current step
    deadlines      the deadline for each phase of a run
    record         `RunRecord`: what a series remembers about a run
    reproduction   whether a single run reproduced the findings of the run that it repeats
    odds           how likely a bug is to hide in a few runs
    journal        a file of JSON lines that survives a crash, and the lock on its folder
    goals          the violation or warning that a series tries to reproduce
    symptoms       what a shrunk case no longer shows

The caller decides what to run next. A campaign does not use `Series`, because it has several workers and also has jobs
that are not runs. It polls each `RunProcess` itself, and writes its own kinds of journal entries. Both start, stop and
reap their children, and those of a dead predecessor, through `child`.
"""
