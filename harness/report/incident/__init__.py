"""What imported logs show, and whether a run repeats it."""
