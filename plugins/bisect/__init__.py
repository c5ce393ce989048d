"""Runs a failing schedule against several releases of a system, to find which one introduced or fixed a bug."""
