"""NATS as a system under test."""
