"""What the logs of all systems share: envelopes, layouts, timestamps, and the interface of a format."""
