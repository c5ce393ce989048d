"""The clients that read and write during a run, and record their operations in the history.

interface                                  what a system's clients implement
workers, operations                        run the clients of any workload, and record their ops
registers, rates, own_range, final_reads   the built-in workload of unique values
appends, bursts                            contended lists, and the fault type `load`
custom, endpoints                          the user's own workload, and the local ports that it connects to
connections, zookeeper                     clients that use a socket
driver_restarts                            clients that are separate programs
"""
