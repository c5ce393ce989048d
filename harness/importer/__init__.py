"""Makes a run's folder from the logs of an incident (docs/incidents.md)."""
