"""Tests programs that compete for a lease.

    systems/                                    the candidates, and their lock service
    candidate_options, plan_rules, inputs       from options to a plan, and the copies of its files
    store_list                                  `onethrone list stores`
    runs/                                       starts the candidates, and follows their work
    injector/                                   asks the lock service who holds the lock, on its host
    experiments/                                short runs without a lab, with faults at requests
    schedules, nemesis/                         the faults
    checker/                                    the guarantees
    timeline, tracker, candidate_log, report/   who worked as leader when, and how that is shown
    campaign, campaign_counting                 repeated runs

The rest is for other plug-ins: `bisect_subject`, `failover_timing`, `known_bugs`, and
`file_kind` with `system_check` (`onethrone system`).
"""
