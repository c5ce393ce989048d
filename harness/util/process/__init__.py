"""Deals with the operating system process that Onethrone runs in.

signals          temporary signal handlers, and waits that a signal can interrupt
exit_codes       the exit codes of every command
embedding        whether this code runs as a command, or inside the user's program through the Python API
machine_load     measures how busy the machine is
standstill       notices that the process was suspended
user_namespace   runs a command as root inside a user namespace
"""
