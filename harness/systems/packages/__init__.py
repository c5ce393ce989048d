"""Where programs come from, and the cache that keeps them.

A `program` names its `source`, which fetches it into the `program_cache`. `uploads` takes programs from the user's
disk, and plug-ins add other sources.
"""
