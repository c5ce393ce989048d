"""Tests; time is judged in tests/benchmarks alone, so no example has a deadline.

Each run draws the same examples, so that a commit passes always or never.  `--hypothesis-profile random` draws others.
"""

import signal

from hypothesis import HealthCheck, settings

settings.register_profile("random", deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.register_profile("onethrone", settings.get_profile("random"), derandomize=True)
settings.load_profile("onethrone")

if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    # A shell starts its background jobs so, and what we start would inherit it and be deaf to the Ctrl-C of a test.
    signal.signal(signal.SIGINT, signal.default_int_handler)
