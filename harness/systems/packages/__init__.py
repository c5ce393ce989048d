"""Where programs come from (conda-forge, PyPI, the user's disk), and the cache that keeps them."""
