"""Works out who led when, from the ops of a history. Faults, the live view and reports all rely on this package.

transitions         the state of a server after each of its ops
leaders             who leads now, according to those states
contenders          what the contenders did, in a run whose leader is not one of the servers
membership          who was a member when
timeline            all of these and the faults, over the whole run
"""
