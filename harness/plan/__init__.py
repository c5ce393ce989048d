"""Defines the plan of a run, reads and saves its file, and validates it.

Start with `model` (the record), `schema` (what follows from it), `file`, `checks` and `trust`. Plug-ins extend these:

    options         the options of a run
    keys            the keys of a plan
    option_steps    from options to a plan
    rules           validation, and the system that a plan creates
    key_files       the files that plan keys name
    system_inputs   the files that a system's file names
    platform        who provides the hosts, and who starts the servers
"""
