"""A campaign on hosts that fail in every way, and what each worker of it should end as: `make suite NAME=workers`."""
