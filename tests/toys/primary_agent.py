"""The agent of `primary.toml`: `primary_agent.py HOST STORES`.  It is the primary while most stores name it."""

import contextlib
import random
import socket
import sys
import time

PORT, ROUND_S, RETRY_S = 7300, 0.25, 1.0


def ask(stores: list[str], request: str) -> str:
    """The holder that a majority names: "-" if the lock is free, "" if they do not agree."""
    answers = []
    with socket.socket(type=socket.SOCK_DGRAM) as client:
        for store in stores:
            with contextlib.suppress(OSError):
                client.sendto(request.encode(), (store, PORT))
        time.sleep(ROUND_S)
        client.setblocking(False)
        with contextlib.suppress(OSError):
            while True:
                answers.append(client.recv(100).decode())
    return next((holder for holder in answers if 2 * answers.count(holder) > len(stores) and holder != "?"), "")


def main(host: str, stores: list[str]) -> None:
    role, holder, renewed = "", "", -RETRY_S
    while True:
        began = time.monotonic()
        wants = role == "primary" or holder == host or (holder == "-" and random.random() < 0.5)
        holder = ask(stores, host if wants else "?")
        renewed = began if wants and holder == host else renewed
        now = "none" if holder in ("", "-", host) else f"replica of={holder}"
        now = "primary" if time.monotonic() - renewed < RETRY_S else now
        if now != role:
            print(f"role={now}", flush=True)
        role = now


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2].split(","))
