"""One job of a campaign: how its children start, and what they leave to be counted."""
