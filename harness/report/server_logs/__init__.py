"""Aligns the server logs with the run's clock, and selects the lines that the page includes.

logs, log_file                           load and index the logs; start here
log_times, log_matching                  when each line was written, and which op came from it
log_excerpt, own_lines                   the lines that the page includes, and those that we caused
templates, template_index                group the lines by logging statement
baseline, failover_periods, comparison   what is logged only during a failure
"""
