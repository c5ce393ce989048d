"""Tests of the plug-in `kafka`."""
