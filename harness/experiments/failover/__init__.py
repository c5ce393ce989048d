"""How long a system has no leader after a fault: the same faults on the leader, again and again, and what they cost.

The model.  A *round* is one fault on the leader, and the time until every server follows one leader again.  Some rounds
of each fault are a run, as `onethrone run` carries it out, with clients that write as often as they can.  All systems
take turns, so a machine that is busy for a while is busy for all of them.

schedules   the rounds of a run, as its plan and its schedule
rounds      the history of a run -> what happened in each round
ranks       quantiles, and the test that compares two samples
figures     the rounds of all runs -> `Failover`, which is `failover.json`
baseline    what got worse since an earlier `failover.json`
measuring   carries out the runs that are missing
words       `Failover` in lines for the terminal
page        `Failover` as a page

The rules:

1.  Everything is measured from histories.  So a measurement that was killed goes on with the rounds that it lacks.
2.  A round in which something failed is counted as what it is, and never left out in silence.
3.  What is not known is no figure, and makes no system look bad.
"""
