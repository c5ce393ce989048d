"""Fetches Java programs from Maven repositories.

The core calls `program_source`. `coordinates` validates what is asked for, `maven` fetches jars and lists releases, and
`mvn` runs the user's own Maven.
"""
