"""The results folder of a run, the files in it, and the view of the cluster that follows from its ops.

folder, packed_run                   a run as a folder, and as a zip archive
recorder, run_op, log_index          write the history, its first op, and the index of the logs
verdict_file, shrink_file, version   `results.json`, `search.json`, and Onethrone's version
monitor, members, processes          the cluster's state while the run is in progress
cluster_status, state_text           that state for a test, and in words
timeline/, groups                    who led when, in one group
rerun                                the commands that repeat a run
best_effort                          keeps a failed report from hiding the verdict
"""
