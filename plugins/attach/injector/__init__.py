"""The code that this plug-in adds to the injector. It runs on hosts, with only the standard library of Python 3.9."""
