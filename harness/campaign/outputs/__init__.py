"""The output formats of a campaign's results.

report, figures                the HTML page, with its tables and charts
terminal, markdown             text for people
summary_file, junit, webhook   data for programs
"""
