"""The guarantees, one per module. Each module states its rules, and docs/checking.md, "Guarantees", lists them all.

`checker.interface` defines what each module declares. `commitments` is not a guarantee: it has the code that `epochs`,
`votes` and `stored` share.
"""
