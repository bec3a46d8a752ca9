"""Runs a group member in a separate process, so that a test can kill it.

`python -m tests.interop.clients.victim CLIENT SERVERS GROUP TOPIC SESSION_TIMEOUT_MS`
"""

from __future__ import annotations

import sys
import time

from tests.interop.clients.all import GROUP_CLIENTS


def main() -> None:
    name, servers, group, topic, session_timeout_ms = sys.argv[1:]
    client = next(kind for kind in GROUP_CLIENTS if kind.name == name)(servers)
    member = client.join(group, topic, session_timeout_ms=int(session_timeout_ms))
    while True:
        if member.assignment():
            print("assigned", flush=True)
        time.sleep(0.05)


if __name__ == "__main__":
    main()
