"""Power over whole hosts, from outside of them: to freeze one, or to cut its power."""
