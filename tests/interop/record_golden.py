"""Records golden frames: one exchange between a real client and Apache Kafka per API and version.

Usage: `python -m tests.interop.record_golden [CLIENT...]`. Requires Java.

Each client runs its calls against a fresh broker behind a recording proxy, and its file in tests/protocol/golden is
rewritten. Failed steps are reported, and their frames are still recorded. Without arguments, the records in the
brokers' internal logs are also saved.
"""

from __future__ import annotations

import re
import sys
import tempfile
from collections.abc import Callable, Iterator
from importlib.metadata import version
from pathlib import Path

from bench.peers.jars import kafka_jars
from blumfeld.protocol.frame import decode_request_header
from blumfeld.protocol.keys import ApiKey
from tests.interop.clients.aio import Aio
from tests.interop.clients.confluent import Confluent
from tests.interop.clients.interface import Client
from tests.interop.clients.kafka_python import KafkaPython
from tests.interop.golden import aiokafka_calls, confluent_calls, kafka_python_calls
from tests.interop.golden.common import Step, common_steps, last_steps
from tests.interop.golden.logs import read_internal_logs
from tests.interop.kafka import ApacheKafka
from tests.interop.proxy import Connection, RecordingProxy
from tests.protocol.golden import log_records
from tests.protocol.golden.exchanges import Exchange, write
from tests.protocol.golden.log_records import LogRecord

CLIENTS: dict[str, tuple[type[Client], Callable[[str], Iterator[Step]]]] = {
    "kafka-python": (KafkaPython, kafka_python_calls.steps),
    "confluent-kafka": (Confluent, confluent_calls.steps),
    "aiokafka": (Aio, aiokafka_calls.steps),
}

CLIENT_IDS = {"kafka-python": "kafka-python", "confluent-kafka": "rdkafka", "aiokafka": "aiokafka"}
"""The client ID prefix of each client. The broker also uses the proxy, to send transaction markers to itself."""

KAFKA = "apache-kafka"

BROKER = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
    "auto.create.topics.enable": "false",
}

WANTED_BYTES = 1_200
"""Size limit for an exchange. The largest one within the limit is kept as the most informative, else the smallest."""


def main(names: list[str]) -> None:
    jars = kafka_jars()
    release = next(found[1] for jar in jars if (found := re.search(r"kafka-clients-([\d.]+)\.jar", jar)))
    broker_exchanges: list[Exchange] = []
    in_logs: list[LogRecord] = []
    for name in names or CLIENTS:
        with tempfile.TemporaryDirectory() as directory, RecordingProxy() as proxy:
            kafka = ApacheKafka(Path(directory) / "kafka", jars, advertised_port=proxy.port, properties=BROKER)
            with kafka:
                proxy.forward_to("127.0.0.1", kafka.port)
                run_steps(name, f"127.0.0.1:{proxy.port}")
            in_logs += read_internal_logs(kafka.data)
            recorded = [exchange for connection in proxy.connections for exchange in exchanges(connection)]
        own = [exchange for exchange in recorded if exchange.client_id.startswith(CLIENT_IDS[name])]
        broker_exchanges += [exchange for exchange in recorded if exchange not in own]
        save_exchanges(name, f"{name} {version(name)}", release, own)
    if not names:
        save_exchanges(KAFKA, f"Apache Kafka {release}", release, broker_exchanges)
        log_records.write(log_records.choose(in_logs))


def save_exchanges(name: str, client: str, release: str, recorded: list[Exchange]) -> None:
    """Write the selected exchanges to the client's golden file."""
    chosen = choose(recorded)
    write(name, client, f"Apache Kafka {release}", chosen)
    print(f"{name}: {len(chosen)} exchanges, {len({exchange.key for exchange in chosen})} APIs")


def run_steps(name: str, servers: str) -> None:
    """Run all steps of one client."""
    kind, more_steps = CLIENTS[name]
    client = kind(servers)
    for steps in (common_steps(client), more_steps(servers), last_steps(client)):
        for title, act in steps:
            try:
                act()
            except Exception as error:  # the frames of a rejected call are recorded too
                print(f"  {name}, {title}: {type(error).__name__}: {error}")


def choose(recorded: list[Exchange]) -> list[Exchange]:
    """Select one exchange for each API and version."""
    found: dict[tuple[ApiKey, int], list[Exchange]] = {}
    for exchange in recorded:
        found.setdefault((exchange.key, exchange.version), []).append(exchange)
    return [best(found[which]) for which in sorted(found)]


def exchanges(connection: Connection) -> Iterator[Exchange]:
    """Yield each request with its response, skipping requests without one, such as Produce with acks=0."""
    responses = {response[:4]: response for response in connection.responses}
    for request in connection.requests:
        header, _ = decode_request_header(request)
        response = responses.get(header.correlation_id.to_bytes(4, "big"))
        if response is not None:
            yield Exchange(ApiKey(header.request_api_key), header.request_api_version, request, response)


def best(found: list[Exchange]) -> Exchange:
    small = [exchange for exchange in found if exchange.size <= WANTED_BYTES]
    return max(small, key=lambda one: one.size) if small else min(found, key=lambda one: one.size)


if __name__ == "__main__":
    main(sys.argv[1:])
