"""A run while it goes on: `watcher` reads its history as it grows, `status` sums it up, and `screen` draws it in a
terminal.  All of this only reads: nothing that a watcher does, or fails to do, affects the run."""
