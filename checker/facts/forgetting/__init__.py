"""Separates the damage that a data fault did from the bugs of the system (docs/checking.md, "Data faults").

Consensus is safe because any two quorums share a server that remembers what it did in the first.  A server that forgot
cannot be that server.  So a violation counts only if it is proved with the forgetful servers taken out.

`changes` has who forgot when, `breaches` when that left a leader without some writes, and `damage` what both explain.

Example, with three servers.  n1 leads.  n1 and n2 store a write while n3 is cut off.  Then n2 is wiped.

    n1 stays up, and the write is lost                            counts: n1 still had it
    n1 dies, n2 and n3 elect a leader, and the write is lost      damage: only n2 was in both quorums
    n2 catches up first, then n1 dies, and the write is lost      counts: n2 had it again
"""
