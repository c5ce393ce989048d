"""The parts of `plugins.applications.http_client`.

transport    sends one request
responses    what a response says: success, values, and its shape
pages        follows a list through its pages
lookups      decides whether a lookup found its record
"""
