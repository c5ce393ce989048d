"""The built-in server: ZooKeeper's election and epoch protocol as a pure core, and the TCP agent that runs it.

This folder is copied to the hosts, so it may use only the standard library of Python 3.9.
"""
