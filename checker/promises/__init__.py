"""The promises, one module each.  docs/history.md, "What must hold", states their rules.

`interface` has their interface, and `leadership` what `evidence` and `leader_history` share.
"""
