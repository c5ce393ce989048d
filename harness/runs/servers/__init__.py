"""Installs a run's servers, starts them in order, and records what they report.

installation, releases, dns_names   each server's files, release and names
startup, boot_timeout               start the servers and services, and wait for them
intake, line_times, health_log      turn what the hosts send into ops
status_poller, store_leader         ask the servers for their status, and a DCS for its leader
server_files                        downloads logs and data
own_errors, unmatched               find our own errors, and the log lines that a parser missed
"""
