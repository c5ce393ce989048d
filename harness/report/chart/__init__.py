"""Builds the data from which the page's script draws the timeline.

drawing                         puts the data together
lanes, health, connectivity     each server's states, its health checks, and its links
gaps, messages, history_lines   the notable gaps, and the messages and ops that the page includes
"""
