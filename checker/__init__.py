"""Decides from a history, and from nothing else, whether the promises held.

    history  ->  table of facts  ->  promises  ->  findings  ->  verdict

Start at `verdict.check`.  docs/history.md specifies the format, and docs/checking.md the model.

    history, schema            the file, and the values of its ops as types
    facts                      the table: what surely holds, what may hold, and what is in doubt
    promises, leases           one pure function of the table each; `catalog` lists them, and `custom` runs the user's
    waits, witnesses           the two readings of every promise about time
    findings                   what each finding counts as, with `fast_runs` and `gray_faults`
    vacuity, failovers         whether the run tested enough
    account, dns_outages      figures, which decide nothing
    watch                      reads the same table while a run goes on
    verdict, results           what comes out
    summary, damage, wording   the same in sentences, in the system's own `vocabulary`
"""
