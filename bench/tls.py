"""Compares one broker with Apache Kafka over TLS: throughput, latency and connection rate.

It runs the 1 KiB workloads of `bench broker` with the same certificates for both. Clients verify the certificate and
host name. Each measured connection includes a full handshake, without session resumption, and one ApiVersions request.
"""

from __future__ import annotations

import argparse
import socket
import ssl
import sys
import time
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from bench import load
from bench.broker import Load, RunSize, measure_loads, warm_up
from bench.figures import Figures, Value, ratio_at_least
from bench.machine import Machine
from bench.options import add_common
from bench.peers import peers
from bench.peers.peer import Peer
from bench.peers.processes import cpu_seconds
from blumfeld.launch.security.certificate_authority import Authority

LOADS = tuple(
    Load(1024, partitions, 300_000, ratio_at_least(1.0), ratio_at_least(1.0), None, None) for partitions in (1, 6)
)
CONNECTIONS = 300
API_VERSIONS = bytes.fromhex("0000000a 0012 0000 00000007 0000")


def properties(directory: Path) -> dict[str, str]:
    """Create certificates, make the clients trust them, and return the properties that enable TLS on a broker."""
    authority = Authority()
    issued = authority.issue("localhost", ["localhost", "127.0.0.1"])
    (directory / "ca.pem").write_text(authority.certificate)
    (directory / "server.pem").write_text(issued.key + issued.chain)
    load.SECURITY_SETTINGS.update({"security.protocol": "SSL", "ssl.ca.location": str(directory / "ca.pem")})
    return {
        "listener.security.protocol.map": "PLAINTEXT:SSL,CONTROLLER:PLAINTEXT",
        "inter.broker.listener.name": "PLAINTEXT",
        "ssl.keystore.type": "PEM",
        "ssl.keystore.location": str(directory / "server.pem"),
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": str(directory / "ca.pem"),
    }


def connections(peer: Peer, count: int) -> list[Value]:
    """Open `count` TLS connections one at a time, and return their rate and the broker's CPU time per connection."""
    host, _, port = peer.bootstrap_servers.partition(":")
    context = ssl.create_default_context(cafile=load.SECURITY_SETTINGS["ssl.ca.location"])
    spent, started = cpu_seconds(peer.pids[0]), time.perf_counter()
    for _ in range(count):
        with context.wrap_socket(socket.create_connection((host, int(port))), server_hostname=host) as connection:
            connection.sendall(API_VERSIONS)
            assert connection.recv(4)
    elapsed, spent = time.perf_counter() - started, cpu_seconds(peer.pids[0]) - spent
    return [
        Value("sequential connections per second", count / elapsed, ratio_at_least(1.0)),
        Value("broker CPU per connection, ms", spent * 1000 / count),
    ]


def main(arguments: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="bench tls", description=__doc__)
    defaults = RunSize()
    parser.add_argument("--repeats", type=int, default=defaults.repeats, help="Number of runs per workload")
    parser.add_argument("--scale", type=float, default=defaults.scale, help="Workload size relative to the default")
    parser.add_argument("--warm-up", type=float, default=defaults.warm_up_s, metavar="SECONDS")
    add_common(parser)
    options = parser.parse_args(arguments)
    effort = RunSize(0, options.repeats, options.scale, options.warm_up)
    machine = Machine(options.patience)
    with TemporaryDirectory(prefix="bench-") as directory, ExitStack() as stack:
        stack.callback(load.SECURITY_SETTINGS.clear)  # Later benchmarks use plaintext brokers.
        makers = peers(alone=options.alone, properties=properties(Path(directory)))
        figures = Figures(list(makers))
        running = {name: stack.enter_context(make(Path(directory) / name, 1)) for name, make in makers.items()}
        for name, peer in running.items():
            print(f"{name}: warming up", file=sys.stderr, flush=True)
            peer.start()
            peer.wait_ready()
            warm_up(peer, effort, LOADS)
            connections(peer, CONNECTIONS)
        for repeat in range(effort.repeats):
            print(f"loads, {repeat + 1} of {effort.repeats}", file=sys.stderr, flush=True)
            measure_loads(running, figures, repeat, effort.scale, machine, LOADS)
            for name, peer in running.items():
                figures.add_all(name, machine.undisturbed(partial(connections, peer, CONNECTIONS), peer.pids))
        print(figures.report(with_range=options.range), machine, sep="\n\n")
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
