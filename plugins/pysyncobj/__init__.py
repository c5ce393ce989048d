"""Tests pysyncobj, a Raft library in pure Python, through a small server that Onethrone provides."""
