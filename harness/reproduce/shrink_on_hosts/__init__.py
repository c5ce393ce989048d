"""Shrinks a failing schedule by running smaller schedules on real hosts.

The search itself is in `harness.reproduce.shrink`, which also shrinks simulated runs.

    runner        executes the search as a series of runs
    suspects      the schedules that are most likely to fail again, which are tried first
    case_folder   writes the folder of the smallest failing case
    pytest_file   writes that case as a pytest file
    extension     what plug-ins add to that file
"""
