"""Commands that make many runs on hosts to answer one question: failover, bisect, shrink."""
