"""The tests.  Many of the processes that they start import this package, so keep it light."""

import signal

if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    # A shell starts its background jobs so, and what we start would inherit it and be deaf to the Ctrl-C of a test.
    signal.signal(signal.SIGINT, signal.default_int_handler)
