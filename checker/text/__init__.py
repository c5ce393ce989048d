"""Words for messages: plurals, synonyms, and a system's own vocabulary."""
