"""TOML systems: systems under test that are defined in a file, without Python.

`tables` has the file's keys, `schema` reads the file, and `system` runs it.

    placeholders, in_force                      settings
    programs, images, sources, required_files   what the hosts need
    guarantees, roles, services, membership     other tables and keys of the file
    patterns, log, state, names, events         from log lines and polls to reports
    log_format, heartbeats                      logs from production
    clients, clients_on_host, driver_protocol   reads and writes
    commands_on_host, steps_on_host             run the file's commands
    forks_on_host                               starts Python drivers cheaply
    command, scaffold, file_kinds               `onethrone system`
    system_check/, explain, findings            `onethrone system check`
    catalog                                     finds the files that come with plug-ins
    inputs, packing, campaign                   the file in a run's folder, a pack and a campaign
    attach                                      for the plug-in `attach`
"""
