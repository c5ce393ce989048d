"""A live cluster: an ordinary run whose faults come from a test instead of a schedule (docs/api.md).

    the test's process                       the controller, a child process in its own session
    onethrone.Cluster -> proxy  == pipes ==  controller -> session -> the run, its nemesis and its endpoints

The test may freeze time, patch sockets, hold the GIL or sit in a debugger. Heartbeats and the history's clock run in
the controller, so they are not affected.

1.  When the test's process is gone, the controller heals the hosts, ends the history, checks it, and exits.
2.  When the controller dies or hangs, every call raises. The hosts heal themselves, as in any run.
3.  The controller timestamps every op. A call returns once its op is in the history.

The test's process imports only `channel`, `proxy` and `reported`.
"""
