"""Turns a history into one table of facts.  Start at `table`, which has the model, and at `loading`, which fills it."""
