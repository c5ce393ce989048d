"""The table of facts, and its doubts."""
