"""The process around the core: sockets, timers, files.

agent, round_robin               run the core in one thread
links, addresses                 the connections to peers
client_port, four_letter_words   the requests of clients
storage, journal                 the server's data, and the record of its inputs
clock, rate_limited_log          the host's real clock, and the log
"""
