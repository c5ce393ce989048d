"""The keys of a plan that describe applications, and their validation.

schema, options, checks   an application's keys, from a plan or from --application
files, saved              its files, and their copies in a run
hosts, project            its own host, and the ports and variables of the system's project
"""
