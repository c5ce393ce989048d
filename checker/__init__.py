"""Decides whether a system kept its guarantees, using only the history of a run.

    history  ->  table of facts  ->  guarantees  ->  findings  ->  verdict

Start reading at `verdict.check`. docs/history.md specifies the file format, and docs/checking.md explains the model.

    history, schema, op_types         the history file, and the types of the values in its ops
    parsing, loading, live_table      validate the ops and fill the table, after a run or while it is in progress
    facts                             the table: what was certainly true, what was possibly true, and what is unknown
    guarantees, leases                the built-in guarantees, each a pure function of the table
    catalog, custom                   list the built-in guarantees, and run the user's own
    waits, cross_checks               measure how long a cluster took, in the best and in the worst case
    findings                          decides whether a finding is a violation, with the help of `fault_impact`,
                                      `shortened_timeouts` and `gray_faults`
    insufficient_testing, failovers   decide whether the run tested enough to pass
    run_stats, dns_outages            statistics, which do not affect the verdict
    watch                             tells a running test when the cluster has recovered
    verdict, results                  the output, as data
    summary, impact, wording          the output, as sentences in the system's own `vocabulary`
"""
