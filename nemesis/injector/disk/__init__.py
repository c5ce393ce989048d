"""Disk faults: slow or failing syncs, a full disk, corrupted files, and writes that are lost in a power cut.

syncs, sync_supervisor               delay or fail a server's syncs
seccomp, restarts                    trap its system calls
unsynced, durable_calls, snapshots   track its unsynced writes, and discard them
volume                               a small file system that a fault can fill
data_files, state_files              change its data, and read its stored epochs and votes
"""
