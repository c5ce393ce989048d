"""The forms of a report: the page, Markdown, and the files that CI reads."""
