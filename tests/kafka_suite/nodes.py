"""Runs a command, and forks the Blumfeld nodes that it asks for: `python -m tests.kafka_suite.nodes SOCKET COMMAND…`.

A request on the Unix socket is one line: the node's directory, a tab, and its `KAFKA_OPTS`. The response is the node's
process ID. Forking saves each node the time to import Blumfeld. The nodes stop when this process exits.
"""

import os
import socketserver
import subprocess
import sys
import threading

from blumfeld.launch.processes.forkserver import ForkServer


def main(socket_path, *command):
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("KAFKA_", "BLUMFELD_"))}
    forks = ForkServer(environment)
    running = []

    class StartNode(socketserver.StreamRequestHandler):
        def handle(self):
            directory, options = self.rfile.readline().decode().removesuffix("\n").split("\t")
            arguments = ["up", "--profile", "none", "--config", f"{directory}/server.properties", "--stop-with-stdin"]
            arguments += ["--ready-file", f"{directory}/ready.json"]
            with open(f"{directory}/log", "ab") as log:
                node = forks.fork(arguments, environment | {"KAFKA_OPTS": options}, log.fileno(), directory)
            self.wfile.write(b"%d\n" % node.pid)
            for stopped in [other for other in running if other.poll() is not None]:
                stopped.stdin.close()
                running.remove(stopped)
            running.append(node)

    os.chdir(os.path.dirname(socket_path))  # Some tests use relative log directories.
    with socketserver.UnixStreamServer(socket_path, StartNode) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        return subprocess.run(command).returncode


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
