"""Provisioners create the hosts of a run: `interface` says what a provisioner is, and `registry` finds one.

ssh_config                          hosts that already exist
lab, containers, vms                hosts on this machine: namespaces, containers or virtual machines
supervisor                          the process that creates, watches and removes those
lab_host, container_host, vm_host   how it creates one host of each type
lab_files, images, power            their files, their images, and their power command
linux, restrictions                 the system calls for namespaces, and what may forbid them
"""
