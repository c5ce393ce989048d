"""Makes a failure easy to hand over: shrinks it in the simulator or on hosts, and packs it into one file."""
