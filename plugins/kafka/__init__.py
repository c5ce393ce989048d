"""Tests Apache Kafka: the leader of a partition (`kafka`), and the controllers' own election (`kraft`).

docs/kafka.md is the guide. Both systems are system files, in `partition/` and `controllers/`. They share the scripts in
`on_hosts/`, and `plugins.kafka.delays` has the allowances for their deadlines.
"""
