"""Works out who led when, from the ops of a history. Faults, the live view and reports all rely on this package.

transitions         the state of a server after each of its ops
leaders             who leads now, according to those states
lease_leaderships   who worked as leader when, in a run whose candidates compete for a lease
membership          who was a member when
timeline            all of these and the faults, over the whole run
"""
