"""What the report shows about lease candidates."""
