"""Campaigns: many runs on hosts, with one report at the end.

    planning     the campaign's TOML file, its forecast, and which run a worker does next
    controller   assigns jobs to workers, and stops child processes that hang (see `harness.runs.series.child`)
    workers      the slots that run jobs, and how runs and shrinks share this machine's labs
    jobs         starts a job's child processes, checks its run, and measures what the run covered
    remote       runs jobs on the workers of a Dask cluster
    journal      `campaign.jsonl`: what was planned and started, and one record for each finished run
    state        keeps the journal and its totals in sync, plans new jobs, and limits disk use
    retention    decides which runs are kept on disk
    host_shrink  decides which failures of real systems are reproduced and shrunk on hosts, and for how long
    analysis     computes every figure from those records: each system's failures, what was not tested, and the verdict
    outputs      the campaign report, the other output formats, and the comparison of two campaigns

The controller stays small. Anything that reads a history or renders a report runs in a child process, which may hang
or die without harming the campaign.
"""
