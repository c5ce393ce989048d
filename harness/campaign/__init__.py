"""Campaigns: many runs on hosts, with one report at the end.

    plan               the campaign's TOML file (`plan_template` has an example)
    rotation           which target, size and fault set a worker runs next
    preference         which pairs of a fault and a state a run aims at, and whether new ones still come
    forecast           how many runs each target will get, for `--dry-run` and to refuse a night that is too short
    host_check         checks every ensemble of hosts, and that each system starts, before the campaign does
    controller         assigns jobs to workers, and stops children that hang (`harness.series` has the children)
    launcher, remote   start a run's children on this machine, or on a worker of a Dask cluster
    journal            `campaign.jsonl`: what was planned, started, finished and counted; all that `--resume` needs
    totals             the journal, added up
    state              the journal and its totals, kept in step; plans new jobs and limits disk use
    retention          which runs on hosts are kept
    host_run           judges a run, in a child process
    outcome, coverage  what a job leaves to be counted
    follow_up          replays and shrinks the first failure of each group
    host_shrink        which failures of real systems are run again and shrunk on hosts, and for how long
    verdict            valid, invalid or unknown
    by_system          each system's result, and its distinct failures (`failure_details`: what to do about them)
    untested           what each system's runs did not test, and why
    outcome_sum        the jobs' outcomes, added up: coverage, election times, reported errors
    results            the totals, the verdict and the outcomes of a folder: what every output below shows
    report, figures    the morning page
    summary_file, junit, markdown, webhook, terminal    the other outputs
    compare, compare_report    two campaigns side by side

The controller stays small. Anything that reads a history or renders runs in a child process, which may hang
or die without harm.

A campaign's own files (`campaign.jsonl`, `job.json`, `outcome.json`) keep their keys, so that a campaign of version 0.4
can be resumed. That is why some fields have another `name` on disk.
"""
