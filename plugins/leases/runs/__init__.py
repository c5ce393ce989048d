"""What the controller does with lease candidates during a run.

activity, rules                           what the core calls; start here
run_op, first_work                        describe the lease in the history, and wait for its first holder
monitor, working_candidates               track who is working as leader now
lock_owners                               has the lock service's host report who holds the locks
experiment_suitability, as_experiment     decide whether a schedule runs as an experiment, and run it as one
"""
