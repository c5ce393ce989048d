"""Builds the data from which the page's script draws the timeline."""
