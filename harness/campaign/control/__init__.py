"""The parts of a campaign's controller (`harness.campaign.controller`). Each uses only those below it.

dispatcher   decides which job an idle worker does next
supervisor   starts a job, follows it until it has a result, and counts that
experiments  keeps the plug-ins' experiments running, and decides how much of the machine they leave to labs
processes    writes a job's input files, and starts its child process
shrinks      picks the next failure to shrink on hosts, and gives it time and labs
recovery     takes over the jobs that the previous session left open
disk         stops all jobs while the disk is full
session      the state that all of these share
"""
