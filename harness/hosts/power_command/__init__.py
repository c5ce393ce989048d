"""The power command, which freezes whole hosts and cuts their power from the outside.

`client` calls the command. `watchdog` brings the hosts back if the controller is killed.
"""
