"""Replays the recorded inputs of each built-in server through the same protocol code, offline."""
