"""etcd as a system under test.

system, settings                            how to run it; start here
log, status                                 what a server reports
client, members                             reads and writes, and membership changes
attach, client_setup, compose, log_format   servers and logs that somebody else has configured
"""
