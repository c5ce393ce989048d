"""What the controller does with lease candidates during a run."""
