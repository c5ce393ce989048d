"""Makes a run's folder from the logs of an incident (docs/incidents.md).

sources     files, folders and standard input, as streams of records
dates       the zone and the year of timestamps that lack them
parts       which system and which server wrote each line; what its reader found is spooled to disk
servers     which parts and names stand for one server
clocks      how far the servers' clocks were apart, from cause and effect
lineage     whether two leaders of an epoch were two servers of one cluster
history     the history, and each server's log
account     what became of each file, and what had to be assumed
guess       a first schedule of faults
run         all of these in order
"""
