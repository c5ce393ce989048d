"""Campaigns: many runs on hosts, with one report at the end.

    planning     the campaign's TOML file, its forecast, and which run a worker does next
    controller   assigns jobs to workers, and stops children that hang (`harness.series` has the children)
    jobs         starts a job's children, judges its run, and says what it covered
    remote       does the same on a worker of a Dask cluster
    journal      `campaign.jsonl`: what was planned, started, finished and counted; all that `--resume` needs
    state        the journal and its totals, kept in step; plans new jobs and limits disk use
    retention    which runs on hosts are kept
    host_shrink  which failures of real systems are run again and shrunk on hosts, and for how long
    analysis     the journal, added up: each system's failures, what was not tested, and the verdict
    outputs      the morning page, the other forms of those results, and two campaigns side by side

The controller stays small. Anything that reads a history or renders runs in a child process, which may hang
or die without harm.

A campaign's own files (`campaign.jsonl`, `job.json`, `outcome.json`) keep their keys, so that a campaign of version 0.4
can be resumed. That is why some fields have another `name` on disk.
"""
