"""The faults, targets and scenarios that test an application's database client."""
