"""Campaigns: many runs on hosts, with one report at the end.

    planning         the campaign's TOML file, its forecast, and which run a worker does next
    controller       the main loop of a session
    control          its parts: they assign jobs to workers, follow their child processes, and watch the disk
    workers          the slots that run jobs, and how runs and shrinks share this machine's labs
    jobs             starts a job's child processes, checks its run, and measures what the run covered
    journal          `campaign.jsonl`: what was planned and started, and one record for each finished run
    state            keeps the journal and its totals in sync, plans new jobs, and limits disk use
    retention        decides which runs are kept on disk
    host_shrink      decides which failures of real systems are reproduced and shrunk on hosts, and for how long
    analysis         every figure, from those records: each system's failures, what was not tested, and the verdict
    outputs          the campaign report, and the other output formats
    report_process   keeps that report up to date from a child process

Plug-ins take part through `planning.extension`, `jobs.extension`, `jobs.experiment_log` and `jobs.remote`.

The controller stays small. Anything that reads a history or renders a report runs in a child process, which may hang
or die without harming the campaign.
"""
