"""What the logs of all systems share: envelopes, layouts, timestamps, and the interface of a format.

log_envelopes, log_layout, log_timestamps   take a line apart, from the outside in
log_formats, log_parsing                    the interface for reading its message, and helpers for parsers
"""
