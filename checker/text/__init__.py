"""Words for messages: counts and lists (`plural`), "term" for "epoch" (`synonyms`), and a system's `vocabulary`."""
