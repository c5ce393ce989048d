"""What goes wrong: faults as data, schedules of faults, and the injector that applies them on a host."""
