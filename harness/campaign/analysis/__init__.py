"""What a campaign's journal adds up to: its failures, what it did not test, and its verdict."""
