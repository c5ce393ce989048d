"""One server of the lock service of `primary.toml`.  It grants its lock to whoever asks while it is free."""

import socket
import time

PORT, TTL_S = 7300, 2.0


def main() -> None:
    server = socket.socket(type=socket.SOCK_DGRAM)
    server.bind(("", PORT))
    holder, until = "?", time.monotonic() + TTL_S  # it may have granted the lock before a restart
    while True:
        request, client = server.recvfrom(100)
        holder = holder if time.monotonic() < until else "-"
        if request.decode() != "?" and holder in ("-", request.decode()):
            holder, until = request.decode(), time.monotonic() + TTL_S
        server.sendto(holder.encode(), client)


if __name__ == "__main__":
    main()
