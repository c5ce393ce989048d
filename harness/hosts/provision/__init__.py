"""The seam between the harness and whoever makes hosts: `interface` says what a provisioner is, `registry` finds one."""
