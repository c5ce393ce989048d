"""Connects to the hosts of a run over SSH, checks them, and controls the fault injector on each host.

    provision/, ssh/                      create hosts, and connect to them
    check, privileges, clock_permission   what a host supports and allows
    reachability, address_book            the addresses at which hosts reach each other
    program_store, data_folder            upload programs, and download a server's data
    injectors, injector_client            control the injectors of all hosts, and of one
    injector_archive                      packs the injector's code
    host_clock                            converts a host's timestamps to the controller's clock
    delivery_queue                        makes calls in order, in a background thread
    power_command/, reboots               freeze hosts, cut their power, and follow their boots
    leftovers                             cleans up after killed runs

`programs_on_host` and `reachability_on_host` run on the hosts.
"""

STATE_DIRECTORY = "/var/lib/onethrone"
"""The default folder on each host under which every run gets its own folder."""
