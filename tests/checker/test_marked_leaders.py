"""Clusters of which only the leader's label is known."""

from __future__ import annotations

from typing import Any

import pytest

from tests.checker.primary_builder import PrimaryHistoryBuilder


def labeled(members: int = 3, **run: Any) -> PrimaryHistoryBuilder:
    return PrimaryHistoryBuilder(members, run, leader_label="role=primary")
