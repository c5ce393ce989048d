"""More machines: the workers of a Dask cluster take a campaign's runs, in labs of their own.

The model.  Dask only finds the workers and carries messages; no run is a task of its scheduler, so Dask never repeats
one and remembers none.  In each worker, the controller has a *runner*: a process that starts the same children as the
controller would, in a scratch folder.  Once a second the controller sends it new jobs, and receives the folders of
finished ones, and whether there is room for more.

    controller -- machines -- Dask's scheduler -- Dask's worker: relay -- runner -- a run, then its judge

    machines    the controller's side: every worker, and a job there as if it were a child here
    relay       the two functions that run inside a Dask worker
    runner      the process that runs the jobs
    mirror      the user's files on a worker, and the paths in what comes back
    messages    what travels

The rules:

1.  The controller alone writes the journal.  A job is with one runner at a time, and counts when its folder is back.
2.  One call to a runner is under way at a time.  If it fails, or takes longer than the lease, the controller gives up
    that runner forever, and its jobs are *lost*: they run again under the same id and seed.  Nothing that the runner
    says later is read.  So no run counts twice, and no message is ever sent twice.
3.  A runner that is not called within the lease, or whose worker dies, kills its children and removes its folder.
4.  A worker takes no run on hosts before it has passed the checks that precede a campaign.  It backs off and is checked
    again whenever the harness fails there.  A run that failed before its history began is handed back as lost.

Example: a worker is frozen during h00007.  After the lease, its runner removes the lab, and the controller gives h00007
to another machine.  When the worker thaws, it gets a new runner.
"""
