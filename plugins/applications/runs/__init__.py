"""What the controller does with applications during a run.

`activity` starts and stops the `traffic`. `program_client` sends that traffic to a client program.
"""
