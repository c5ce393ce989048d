"""NATS as a system under test.

system, settings, release, on_host          how to run it; start at `system`
log, status, vote_files, tap                what a server reports, stores and sends
client, session                             reads and writes
attach, client_setup, compose, log_format   servers and logs that somebody else has configured
"""
