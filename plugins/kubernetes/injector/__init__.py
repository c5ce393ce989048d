"""The code that this plug-in adds to the injector. It runs on hosts, with only the standard library of Python 3.9.

`pods` makes a pod look like a host, and `in_pod` controls the server in it.
"""
