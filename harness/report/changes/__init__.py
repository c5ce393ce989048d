"""Changes of leader."""
