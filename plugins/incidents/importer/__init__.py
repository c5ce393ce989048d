"""Builds a run folder from the logs of an incident (docs/incidents.md).

sources         turns files, folders and standard input into streams of records
dates           fills in the time zone and the year of timestamps that have none
parts           finds out which system and server wrote each line, and spools the parsed events to disk
servers         finds out which parts and names belong to the same server
clocks          estimates the offsets between the servers' clocks from causes and effects
lineage         decides whether two leaders of one epoch were two servers of the same cluster
history         writes the history and each server's log
import_notes    describes how each file was used, and what had to be assumed
guess           guesses a first fault schedule
run             calls all of these in order

`source_file`, `log_text` and `log_stream` take one file from bytes to records. `signs_of_life` infers when a server was
last alive.
"""
