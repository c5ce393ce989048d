"""The referee: a second implementation of every promise, written plainly from docs/judging.md alone.

The real checkers are fast: they read once and keep little in memory.  The referee lists the cluster state after every
sorted op, and then applies each rule of the specification to that whole list.  It shares no code with the checkers, so
a bug that both have is a misreading of the specification that was made twice.

cluster        the order of the ops, and the cluster state after each
members        who is a member after each op
case           what every promise needs to know about a run, or one of its groups
safety         the promises that reports prove by themselves
client_values  durability: what clients wrote and read
liveness       the promises with a time bound
time_account   the account of time, for those
members        who is a member after each op
lease_case     a run with a lease: its leaderships, and the excuses of its candidates
lease_safety   what candidates must not do
lease_takeover the time bound of a lease
trial          the verdict
"""
