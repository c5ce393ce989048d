"""Adapts a system under test to pods."""
