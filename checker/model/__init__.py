"""The data that the checker works with.

schema, op_types, units       the ops of a history, and the types of their values
quorums, membership           who votes, and which sets of voters are a quorum
election_kinds, replication   how the leader is chosen
results, levels, wording      what a guarantee reports, and how serious that is
gap_record, ledger            the sum behind a deadline, and the record of each acknowledged write
extensions                    what a plug-in can add to a history
"""
