"""Tests Apache Kafka."""
