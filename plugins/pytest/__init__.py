"""Gives pytest tests a live cluster.

`hooks` has the marker, the fixtures and the options, and `clusters` implements them. pytest finds `hooks` through
`onethrone/_pytest_entry.py`.
"""
