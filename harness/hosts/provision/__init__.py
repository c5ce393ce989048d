"""Provisioners create the hosts of a run: `interface` says what a provisioner is, and `registry` finds one."""
