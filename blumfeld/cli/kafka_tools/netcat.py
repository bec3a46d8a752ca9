"""`nc -z`: check that a TCP port is open, which is the only netcat feature that health checks need."""

from __future__ import annotations

import sys
from argparse import ArgumentParser
from collections.abc import Sequence


def main(arguments: Sequence[str]) -> int:
    """Try to connect to a TCP port, and return exit code 0 on success or 1 on failure."""
    import socket

    parser = ArgumentParser("nc", description="Check whether a TCP port is open. Only -z is supported.")
    parser.add_argument("-z", action="store_true", required=True)
    for ignored in "vn4":
        parser.add_argument(f"-{ignored}", action="store_true")
    parser.add_argument("-w", type=float, metavar="SECONDS")
    parser.add_argument("host")
    parser.add_argument("port", type=int)
    options = parser.parse_args(arguments)
    try:
        socket.create_connection((options.host, options.port), options.w).close()
    except OSError as error:
        print(f"nc: {options.host} port {options.port}: {error}", file=sys.stderr)
        return 1
    if options.v:
        print(f"Connection to {options.host} {options.port} port [tcp/*] succeeded!", file=sys.stderr)
    return 0
