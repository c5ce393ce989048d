"""The power command, which freezes whole hosts and cuts their power from the outside."""
