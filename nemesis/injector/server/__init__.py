"""The server's processes: how they are started, watched, signaled and upgraded.

processes                         starts, kills, stops and pauses a server; start here
process_tree, children, sockets   what belongs to a server
programs, throttle, releases      hit one of its programs, slow it down, or upgrade it
terminal, exits, error_lines      its output, and why it exited
health                            its health check
"""
