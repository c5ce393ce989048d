"""Runs a campaign on more machines: the workers of a Dask cluster execute runs in their own labs.

Dask only finds the workers and carries messages. Runs are not tasks of its scheduler, so Dask never retries or stores
them. On each worker, the controller has a *runner*: a process that starts the same child processes as the controller
would, in a scratch folder. Once a second the controller sends new jobs to the runner. The reply has the folders of
finished jobs, and says whether the machine can take more.

    controller -- machines -- Dask's scheduler -- Dask's worker: relay -- runner -- a run

    cluster     what the core calls for --scheduler
    machines    the controller's side: tracks every worker, and makes a remote job look like a local child process
    relay       the two functions that run inside a Dask worker
    runner      the process that runs the jobs
    mirror      copies the user's files to a worker, and translates the paths in the results
    messages    the messages between controller and runner

The rules:

1.  Only the controller writes the journal. A job is on one runner at a time, and counts when its folder has arrived.
2.  Only one call to a runner is in progress at a time. If it fails, or takes longer than the lease, the controller
    abandons that runner for good, and its jobs are *lost*: they run again with the same id and seed. Later messages
    from that runner are ignored. So no run counts twice, and no message is ever sent twice.
3.  A runner that is not called within the lease, or whose worker dies, kills its children and removes its folder.
4.  A worker takes no runs until it has passed the host checks that precede a campaign. Whenever the harness fails
    there, it backs off and is checked again. A run that failed before its history began is returned as lost.

Example: a worker freezes during h00007. After the lease, its runner removes the lab, and the controller gives h00007
to another machine. When the worker recovers, it gets a new runner.
"""
