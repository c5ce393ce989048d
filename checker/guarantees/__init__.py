"""The promises, one module each.  Each states its rules, and docs/checking.md, "What must hold", lists them.

`interface` says what each module declares, and `leadership` has what `evidence` and `leader_history` share.
"""
