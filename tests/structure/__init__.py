"""The rules that keep the core small, and the plug-ins independent (docs/architecture.md)."""
