"""The controller's part in applying a fault to hosts."""
