"""The protocol core: `(now, event)` in, ordered effects out.  No socket, thread, clock or randomness.

The modules, in reading order (the messages are in `node.wire.messages`):

    events                   the core's inputs and outputs
    votes, quorums           the order of votes; which sets of servers are a quorum
    database                 a server's history: snapshot, log and tree
    core                     the state that all layers of a server share
    connections, election    who dials whom; who is elected
    transactions             what learners and leaders both do with transactions
    learner                  following a leader: discovery, synchronization, broadcast
    leader                   leading, in the same three phases
    server                   the top layer: `start` and `step`
    states, describe         the states and transitions as data; events, effects and states as text
"""
