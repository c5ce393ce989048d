"""Reads and writes general formats.

toml            TOML files
durations       durations
pyz, bytecode   zipped programs for hosts, and their bytecode
"""
