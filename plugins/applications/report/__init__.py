"""What the report shows about applications."""
