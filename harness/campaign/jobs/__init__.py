"""One job of a campaign: how its child processes are started, and the outcome that they leave for the controller."""
