"""What the controller does with applications during a run."""
