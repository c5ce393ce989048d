"""Where the repository and the shared test data are."""

from pathlib import Path

import onethrone

PRODUCT = onethrone.FOLDERS
CORE = tuple(folder for folder in PRODUCT if folder != "plugins")
ROOT = Path(__file__).parents[2]  # not resolved, because tools/without-plugins runs in a copy made of links
TESTS = ROOT / "tests"
HISTORIES = TESTS / "histories"
SCHEDULES = TESTS / "schedules"
RECORDED = ROOT / "tests" / "findings" / "recorded"
"""Histories of runs on hosts that show the bugs of docs/findings.md, and a planted one."""
