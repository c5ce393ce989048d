"""Works as leader while it holds a lock in Redis. Its argument selects a bug, or is `correct`.

late-reply   counts the lease from the reply to its request, and not from the request
gives-up     waits forever once a request for the lock has failed
"""

import os
import secrets
import socket
import sys
import time

BUG = sys.argv[1]
LEASE_S = float(os.environ["ONETHRONE_LEASE_S"])
EXTEND = "return redis.call('get', KEYS[1]) == ARGV[1] and redis.call('pexpire', KEYS[1], ARGV[2]) or 0"


def request(*words):
    """Returns until when the lock is ours according to the reply, or 0. Raises OSError."""
    sent_at = time.monotonic()
    host, port = os.environ["ONETHRONE_STORE"].split(":")
    with socket.create_connection((host, port), timeout=2 * LEASE_S) as connection:
        parts = [f"*{len(words)}", *(f"${len(str(word))}\r\n{word}" for word in words), ""]
        connection.sendall("\r\n".join(parts).encode())
        reply = connection.makefile().readline().strip()
    if not reply or reply.startswith("-"):
        raise OSError(reply)
    if reply not in ("+OK", ":1"):
        return 0
    return (time.monotonic() if BUG == "late-reply" else sent_at) + LEASE_S * 2 / 3


def lead(owner, until):
    print("LEAD", flush=True)
    while time.monotonic() < until:
        print("ACT", flush=True)
        time.sleep(0.1)
        if until - time.monotonic() < LEASE_S / 3:
            until = request("EVAL", EXTEND, 1, "lock", owner, round(LEASE_S * 1000))


def main():
    socket.create_server(("", 8080)).detach()  # a fixed port, which no other candidate may see
    while True:
        owner = secrets.token_hex()
        try:
            if until := request("SET", "lock", owner, "NX", "PX", round(LEASE_S * 1000)):
                lead(owner, until)
        except OSError:
            if BUG == "gives-up":
                time.sleep(3600)
        time.sleep(0.2)


if __name__ == "__main__":
    main()
