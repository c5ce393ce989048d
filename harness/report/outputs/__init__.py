"""The output formats of a report: the HTML page, Markdown, and the files for CI."""
