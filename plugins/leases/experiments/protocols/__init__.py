"""Splits what a candidate sends to its lock service into requests. There is one module for each protocol."""
