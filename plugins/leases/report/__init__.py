"""What the report shows about lease candidates.

failovers                    each failover, and its cause
page, lease_view, events     the HTML page, and "What happened"
live_view, verdict_wording   the terminal, during and after a run
"""
