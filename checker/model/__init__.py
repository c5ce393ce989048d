"""The data that the checker works with: the types of ops (`schema`), quorums, and results."""
