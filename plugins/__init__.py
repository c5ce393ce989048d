"""The features that are not part of the core, one folder each. Start at a folder's `plugin.py`.

etcd, zookeeper, nats, pysyncobj           systems under test that are described in Python
system_files, catalog                      systems that are described in TOML, and the built-in ones
compose, kubernetes, attach                the user's own cluster: in a Compose file, in pods, or already running
applications, leases                       the user's own code: a client of the cluster, or a candidate for a lease
conda, pypi, maven, images                 where programs are fetched from
failover_settings, known_bugs              more to say about a run
bisect, failover_times, incidents, serve   the commands `bisect`, `failover`, `import` and `serve`
dask, pytest                               campaigns on many machines, and clusters in tests
"""
