"""The output formats of a report: the HTML page, Markdown, and the files for CI.

page, standalone_page       a run's page, and the frame of any self-contained page
bundle, template_cache      its JavaScript, and its compiled templates
markdown, junit, ci_files   the bug report, and the files for CI
"""
