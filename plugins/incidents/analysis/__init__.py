"""Finds out what imported logs show: who led when, and why and for how long there was no leader.

summarize      builds the summary of an imported history
causes         finds the cause of each gap, which is a period without a leader
bounds         finds the shortest and the longest time that each gap may have lasted
primaries      handles primaries that other servers watch, as Redis Sentinels do
summary_file   the types of the summary, and its file `incident.json`
"""
