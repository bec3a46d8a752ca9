"""Stands in for Apache Kafka's scripts by forwarding a command to the test process.

Usage: `ask.py PORT ARGUMENT...`. The output and the exit code are those that the test process returns.
"""

import json
import socket
import sys

with socket.create_connection(("127.0.0.1", int(sys.argv[1]))) as connection:
    connection.sendall(json.dumps(sys.argv[2:]).encode())
    connection.shutdown(socket.SHUT_WR)
    response = json.loads(b"".join(iter(lambda: connection.recv(1 << 16), b"")))
print(response["out"], end="")
print(response["err"], end="", file=sys.stderr)
sys.exit(response["code"])
