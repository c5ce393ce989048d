"""A follower that returns from a partition must not force a leader change. See docs/incidents.md for the incident.

Without `pre_vote`, this fails on etcd 3.4.
"""

import onethrone

SETTINGS = {"pre_vote": True}
FAULTS = [{"type": "partition", "targets": "follower", "for": "5s"}]


def test_a_returning_follower_leaves_the_leader_alone() -> None:
    run = onethrone.run("etcd", settings=SETTINGS, schedule=FAULTS)
    assert run.valid, run.summary
    assert [election.cause for election in run.elections[1:]] == [], run.report
