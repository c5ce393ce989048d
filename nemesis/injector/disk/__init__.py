"""Disk faults: slow or failing syncs, a full disk, corrupted files, and writes that are lost in a power cut."""
