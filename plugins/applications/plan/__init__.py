"""The keys of a plan that describe applications, and their validation.

schema, options, checks   an application's keys, from a plan or from --application
files, saved              its files, and their copies in a run
hosts, published_ports    its own host, and the ports that the system publishes
"""
