"""Passes each line of its input to this host's server, and prints the answer.

Given a request as arguments, it prints the answer without its first word, and says that word by its exit code.
"""

import socket
import sys

ADDRESS = ("127.0.0.1", 4322)
EXIT_CODES = {"ok": 0, "fail": 3, "info": 1}


def ask(line):
    with socket.socket() as server:
        if server.connect_ex(ADDRESS):
            return "fail no connection"
        try:
            server.sendall(line.encode())
            answer = server.makefile().readline()
        except OSError:
            answer = ""
    return answer.strip() if answer.endswith("\n") else "info no answer"


if __name__ == "__main__":
    if sys.argv[1:]:
        outcome, _, rest = ask(" ".join(sys.argv[1:]) + "\n").partition(" ")
        print(rest)
        sys.exit(EXIT_CODES[outcome])
    for request in sys.stdin:
        print(ask(request), flush=True)
