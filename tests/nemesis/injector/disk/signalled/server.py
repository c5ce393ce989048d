"""See ../test_restarts.py."""

import errno
import os
import signal
import threading


def tick() -> None:
    while not threading.Event().wait(0.001):
        os.write(1, b"tick\n")


def store(name: str) -> None:
    while True:
        with open(name, "wb") as file:
            try:
                os.fsync(file)
                os.write(1, b"stored\n")
            except OSError as error:
                os.write(1, f"{errno.errorcode[error.errno or 0]}\n".encode())
        os.rename(name, "value")


if __name__ == "__main__":
    for number in (signal.SIGALRM, signal.SIGTERM):
        signal.signal(number, lambda *_: None)
    name = "parent" if os.fork() else "child"
    signal.setitimer(signal.ITIMER_REAL, 0.001, 0.001)
    threading.Thread(target=tick, daemon=True).start()
    store(name)
