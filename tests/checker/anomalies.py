"""What may go wrong in a random run, and how often."""

from __future__ import annotations

import random

# What may go wrong, and in how many of the histories; where it may, it does so with a chance that is generated too.
ANOMALIES = {
    "time-error": 0.5,
    "clock-changes": 0.15,  # the error of a host's clock differs from report to report
    "late-report": 0.3,
    "very-late-report": 0.05,
    "host-order": 0.15,  # reports of one host arrive in another order
    "out-of-turn": 0.06,  # a report says that it is older than the one before it
    "old-report": 0.2,  # the same of what a server granted or stored, which is old too
    "long-wait": 0.05,  # longer than the window in which reports are sorted
    "slow-election": 0.3,
    "slow-stepping-down": 0.4,
    "same-epoch": 0.2,
    "old-epoch": 0.08,
    "silent-votes": 0.2,  # a server does not say to whom it granted an epoch
    "lost-vote": 0.12,
    "disk-unread": 0.2,
    "lost-on-disk": 0.3,
    "disk-ahead": 0.15,  # a server dies between writing a vote and reporting it
    "bad-history": 0.25,
    "bad-evidence": 0.1,
    "no-evidence": 0.08,
    "pieces": 0.3,
    "no-looking": 0.25,
    "observer-leads": 0.05,
    "strangers": 0.1,  # evidence names servers that have no vote
    "silent-field": 0.25,
    "lost-value": 0.1,
    "failed-create": 0.25,
    "unknown-create": 0.3,
    "wrong-read": 0.06,
    "fault-answer": 0.3,  # `info` or `fail` for an answer, or none
    "unknown-effect": 0.12,
    "toggle": 0.1,
    "unreadable": 0.02,
    "flurry": 0.25,  # ops whose order is uncertain
    "killed-leader": 0.06,  # before it has shown all its evidence
    "healed": 0.15,
    "starved": 0.2,
    "outage": 0.3,  # of about one deadline, with allowances in it
    "witness": 0.3,  # reports are incomplete, and servers are asked for their status
    "slow-boot": 0.05,
    "no-final-read": 0.1,
    "lost-event": 0.15,
    "lost-line": 0.06,
    "cut": 0.1,
}

# Some verdicts need two things to go wrong together: where the first may, the second often does.
TOGETHER = (("host-order", "time-error"), ("host-order", "same-epoch"), ("lost-event", "slow-stepping-down"))

TIDY = 0.35
"""Part of the histories in which little goes wrong but an outage, so that no other reason hides the verdict on it."""


def chances(rng: random.Random) -> dict[str, float]:
    """The chance of each kind of anomaly in one run; 0 where it does not occur."""
    chance = {name: rng.choice((0.1, 0.3, 0.7)) if rng.random() < p else 0.0 for name, p in ANOMALIES.items()}
    for one, other in TOGETHER:
        if chance[one] and rng.random() < 0.6:
            chance[other] = 0.7
    if rng.random() < TIDY:
        chance = {name: p if rng.random() < 0.15 else 0.0 for name, p in chance.items()}
        chance |= {"outage": 1.0, "witness": float(rng.random() < 0.4)}
    return chance
