"""Gives pytest tests a live cluster.

pytest loads `hooks`, which has the marker, the fixtures and the options. `clusters` implements them.
"""
