"""The table of facts, and its uncertainties."""
