"""The fault types. Every type defined in this package is registered in `nemesis.faults.FAULT_TYPES`.

`interface` says what a fault type is, and `backends` lists the mechanisms that hosts need. Every other module defines
the fault type of its name, or a family of types (`data`, `members`, `to_clients`, `upgrade`).
"""
