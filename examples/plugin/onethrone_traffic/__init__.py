"""An Onethrone plug-in that finds packet storms."""
