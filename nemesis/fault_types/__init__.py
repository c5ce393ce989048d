"""The kinds of fault.  Every kind in a module of this package is registered (`nemesis.faults.FAULT_TYPES`)."""
