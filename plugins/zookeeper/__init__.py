"""Apache ZooKeeper as the system under test. Its settings are in `harness.systems.zookeeper_protocol`.

system, release                             how to run it; start here
log, srvr, txn_log                          what a server reports and stores
members                                     membership changes
attach, client_setup, compose, log_format   servers and logs that somebody else has configured
"""
