"""The built-in server: ZooKeeper's election and epoch protocol as a pure core, and the TCP agent that runs it.

    protocol/                     the protocol, without any I/O; start here
    wire/                         its messages as bytes
    agent/                        the process around it
    config, zoo_cfg, properties   its configuration
    bugs/                         planted bugs, for testing the harness

This folder is copied to the hosts, so it may use only the standard library of Python 3.9.
"""
