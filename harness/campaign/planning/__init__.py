"""What a campaign will run, in which order, and whether its hosts and its time allow that."""
