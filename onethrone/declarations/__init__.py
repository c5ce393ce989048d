"""The small records that a plug-in's declaration consists of (`onethrone.plugin`).

Every command loads all declarations, so these modules import only the standard library and `onethrone.extension`.
"""
