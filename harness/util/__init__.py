"""Files, processes, formats and the terminal. Nothing here knows what a cluster is."""
