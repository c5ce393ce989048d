"""Tests pysyncobj, a Raft library in pure Python, through a small server that Onethrone provides.

system, release        how to run it; start here
server_on_host         our server
client                 reads and writes
events, journal_meta   what that server reports and stores
"""
