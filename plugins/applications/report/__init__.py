"""What the report shows about applications.

`page` adds a `section` and lanes. `events` is for "What happened", and `verdict_wording` for the terminal.
"""
