"""Leader election through a lease: the candidates, and the lock service in which they keep the lease.

file, from_options                   a lease file, as written or as generated from options
system, parts, stores                the system that it describes, and the lock services
candidate, candidate_on_host         run one candidate
work_reports, work_reports_on_host   read its ACT lines
"""
