"""The promises, one module each.  docs/judging.md, "What must hold", states their rules.

`interface` says what each module declares, and `leadership` has what `evidence` and `leader_history` share.
"""
