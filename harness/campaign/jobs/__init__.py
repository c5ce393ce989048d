"""One job of a campaign: how its child processes are started, and the outcome that they leave for the controller.

launcher, remote                     start a job on this machine, or on another
host_run, outcome                    turn a finished run into its record
coverage, downtime, warning_counts   what is counted over many runs
follow_up, fast_findings             the failures to replay, shrink or confirm
experiment_log, experiment_runs      the files of a plug-in's experiments, and the jobs that they become
experiment_counts                    how far those experiments have got
extension                            what plug-ins add to a run's record
"""
