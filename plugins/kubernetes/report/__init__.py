"""What the report shows about pods."""
