"""Turns the results of all guarantees into a verdict's parts: whether enough was tested, and the summary.

group_results                   merges the results of several groups
insufficient_testing, fail_on   why a run tested too little to pass
environment                     keeps the cluster out of a verdict on something that uses it
exact_times                     whether imprecise times hide a failure
shortened_timeouts              what counts as a violation with --speedup
scenarios, scenario_evidence    which scenarios hit their target
summary                         the verdict in sentences
"""
