"""Decides from a history, and from nothing else, whether the promises held.

history       the file: one op a line, its writer, its reader, and its two orders
vocabulary    the values of ops, as types; effects: what faults do, and what that means; quorums
conversion    gives ops such values, or refuses them; decoding: a faster way for most lines
conditions    which faults are in force, and which servers run: the same for all groups
electorate    which majority has to have a leader under these conditions
servers       what they last reported: who leads, and who follows whom; spells: when they may have done so
availability  all of that together: the world of one group at an instant
judging       the promises of one group, each fed what concerns it; groups: the results of many as those of one run
promises      one module each; names: their order, and the names of earlier versions
routing       hands each op to the promises that need it
vacuity       what makes a verdict unknown
verdict       all promises over one history; summary: the same in sentences
"""
