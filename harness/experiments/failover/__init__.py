"""Measures how long a system has no leader after a fault, by hitting its leader with the same faults many times.

A *round* is one fault on the leader, and the time until every server follows one leader again. Several rounds make an
ordinary run, with clients that write as often as they can. The systems take turns, so a machine that is busy for a
while slows all of them.

Given a budget of time, a measurement also searches for the size of a fault from which the leader changes.

    schedules     the plan and the schedule of a run
    rounds        the history of a run -> what happened in each round
    tolerance     the rounds of a fault at several sizes -> how much the system takes, and the sizes to try next
    metrics       the rounds of all runs -> `Failover`, which is `failover.json`
    baseline      what got worse since an earlier `failover.json`, and the rank test
    measurement   executes the runs that are missing
    report        `Failover` for the terminal, and as a page; `tolerance_report` has the parts about tolerances

The rules:

1.  Everything is measured from histories. So a measurement that was killed resumes with the rounds that it lacks.
2.  A round in which something failed is counted as such, and never dropped silently.
3.  An unknown value is left out of the metrics, so it makes no system look bad.
"""
