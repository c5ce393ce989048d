"""The power command: it freezes whole hosts and cuts their power, from outside of them."""
