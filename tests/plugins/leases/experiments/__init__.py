"""Tests of the experiments on locks."""
