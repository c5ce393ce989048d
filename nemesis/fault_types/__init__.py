"""The fault types. Every type defined in this package is registered in `nemesis.faults.FAULT_TYPES`."""
