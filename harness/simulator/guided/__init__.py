"""Guided search: return to where a run reached a rare state, and inject the next fault exactly there.

Some bugs need three or four faults, each within milliseconds of an event.  A random schedule hardly ever has them all.
A guided search finds them one at a time, and keeps what it has.

    trace      what one run reached, and at which instants
    corpus     the instants that are worth going back to, and which one is next
    mutation   a short run of a few faults: a fresh one, or one that branches off an earlier run at such an instant
    search     the loop over these three, and its verdict

It is Go-Explore's idea (Ecoffet et al., "First return, then explore", 2021).  What it finds is an ordinary run: a seed,
its parameters, and a schedule.  So it is replayed, shrunk and run on hosts like any other.
"""
