"""Collect the parts of the public interface that only a running, secured cluster shows."""

from __future__ import annotations

import json
import os
import re
import shlex
import subprocess
import sys
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any
from urllib.request import ProxyHandler, build_opener

from confluent_kafka import Consumer, ShareConsumer

from blumfeld.protocol.messages.describe_configs import DescribeConfigsRequest
from blumfeld.testing import Cluster
from tests.cli import forked
from tests.promise.requests import send

TIMEOUT_S = 60.0
BROKER_LOGGER = 8
PREFIXES = ("KAFKA_", "BLUMFELD_", "SCHEMA_REGISTRY_")
SEED_FILE = """\
users:
  alice: alice-password
acls:
  - alice --operation all --topic * --group * --transactional-id * --cluster
topics:
  - plain
  - name: orders
    partitions: 2
    replication_factor: 1
    config: {retention.ms: -1}
    records:
      - {key: k, value: v, headers: {h: x}, partition: 0, timestamp: 1797000000000}
      - key_base64: /w==
        value_base64: /g==
        header_list: [{name: h, value_base64: /Q==}]
        partition: 1
        timestamp: 1797000000001
"""
OTHER_SEED_FILES = {
    "seed.json": '{"topics": {"from-json": {"records": ["a value"]}}}',
    "seed.toml": '[topics.from-toml]\nrecords = ["a value"]\n',
}
SETUP_COMMANDS = ("users set bob", "quotas set --user bob producer_byte_rate=1000000", "snapshot save")
JSON_COMMANDS = (
    "doctor",
    "topics create created -p 2",
    "topics alter created -p 3 --config retention.ms=1000",
    "topics purge created --yes",
    "topics delete created",
    "describe orders --all-configs",
    "consume orders --from-start",
    "groups",
    "groups classic",
    "groups classic --members",
    "config --group share",
    "groups consumer",
    "groups share",
    "groups idle --reset --to-earliest --topic orders",
    "transactions",
    "transactions payer",
    "brokers",
    "brokers alter 1 --config log.cleaner.backoff.ms=1000",
    "brokers describe 1",
    "reassign --topic orders",
    "elect-leaders --topic orders",
    "quorum",
    "features",
    "acls add bob --consumer --topic orders --group readers",
    "acls",
    "acls remove bob --consumer --topic orders --group readers",
    "users",
    "quotas",
    "fault add produce --error NOT_LEADER_OR_FOLLOWER --client-id absent",
    "fault list",
    "fault remove",
    "clock show",
    "snapshot list",
)
FAILING_COMMANDS = (
    "groups missing",
    "transactions missing",
    "topics create orders",
    "topics delete missing",
    "snapshot restore missing",
    "fault add produce --error NO_SUCH_ERROR",
)
NODE_QUERIES = ("node", "clock", "clients", "replicas?topic=orders", "rebalances?group=classic")
RUN_OPTIONS = (
    "--user alice:alice-password --set blumfeld.metrics.port=0",
    "--brokers 2 --user alice:alice-password --tls --registry --chaos=7",
)
Describe = Callable[[str, object], Iterator[str]]


def cluster_surface(scratch: str, describe: Describe, demands: dict[str, list[str]]) -> dict[str, list[str]]:
    """Return the lines of each section, and add the required arguments of control routes to `demands`.

    `describe` lists the attributes and methods of an object.
    """
    seed, data = Path(scratch, "seed.yaml"), Path(scratch, "secured")
    seed.write_text(SEED_FILE)
    config = {"blumfeld.metrics.port": 0}
    with Cluster(data=data, seed=seed, config=config, requests=True, timeout_s=TIMEOUT_S) as cluster:
        ready_file = data / "1" / "ready.json"
        sections = {"seed files": list(_seed_files(cluster, scratch))}
        members = _start_clients(cluster)
        try:
            sections["returned objects"] = list(_returned_objects(cluster, describe))
            sections["commands of a secured cluster"] = list(_commands(cluster, ready_file))
            sections["control routes"] = list(_control_routes(cluster.control().url, NODE_QUERIES, demands))
            sections["metrics"] = list(_metrics(cluster))
            sections["loggers"] = list(_loggers(cluster))
            sections["control routes of the cluster"] = list(_cluster_routes(cluster, demands))
        finally:
            for member in members:
                member.close()
    return {**sections, "blumfeld run": [line for options in RUN_OPTIONS for line in _run(options)]}


def json_documents(output: str) -> list[str]:
    """Split output that is either one JSON document or one document per line."""
    return [output] if output.startswith("[") or "\n}" in output else output.splitlines()


def json_keys(value: Any, path: str = "") -> Iterator[str]:
    """Yield the keys of a JSON value as `a`, `a.b` and `a[].b`."""
    if isinstance(value, dict):
        for key, inner in value.items():
            yield f"{path}{key}"
            yield from json_keys(inner, f"{path}{key}.")
    elif isinstance(value, list):
        for element in value:
            yield from json_keys(element, f"{path.removesuffix('.')}[].")


def _seed_files(cluster: Cluster, scratch: str) -> Iterator[str]:
    """Describe the effect of each key of a seed file. The output of `users` and `acls` covers those two keys."""
    kafka = cluster.kafka
    for name, text in OTHER_SEED_FILES.items():
        Path(scratch, name).write_text(text)
        (topic,) = kafka.seed(Path(scratch, name))
        yield f"{name}: {topic} has {[record.value for record in kafka.consume(topic)]}"
    yield from (f"topic {name} has {len(kafka.leaders(name))} partitions" for name in ("plain", "orders"))
    for r in kafka.consume("orders"):
        yield f"record {r.partition} {r.timestamp} {r.key!r} {r.value!r} {[tuple(header) for header in r.headers]}"


def _returned_objects(cluster: Cluster, describe: Describe) -> Iterator[str]:
    fault = cluster.fault("produce", error="NOT_LEADER_OR_FOLLOWER", client_id="absent")
    with fault:
        yield from describe("cluster.fault()", fault)
    yield from describe("cluster.clock", cluster.clock)
    yield from describe("cluster.control()", cluster.control())
    yield from describe("cluster.requests()[0]", cluster.requests()[0])
    yield from describe("broker.disk", cluster.broker.disk)
    yield from describe("kafka.aio", cluster.kafka.aio)


def _start_clients(cluster: Cluster) -> list[Any]:
    """Commit a transaction and start one member of each group type, so that no listing is empty."""
    settings = cluster.clients.confluent
    with cluster.kafka.transaction("payer") as transaction:
        transaction.produce("plain", "value")
    members: list[Any] = [
        Consumer({**settings, "group.id": protocol, "group.protocol": protocol, "auto.offset.reset": "earliest"})
        for protocol in ("classic", "consumer")
    ]
    members.append(ShareConsumer({**settings, "group.id": "share"}))
    for member in members:
        member.subscribe(["orders"])
    received: list[list[Any]] = [[] for _ in members]

    def all_received_records() -> bool:
        cluster.kafka.produce("orders", "value", partition=0)  # A share group starts at the end of the log.
        for member, messages in zip(members, received, strict=True):
            if polled := member.poll(0.05):
                messages.append(polled)
        return all(received)

    cluster.kafka.wait_until(all_received_records, "every group has received a record", TIMEOUT_S)
    for member in members[:2]:
        member.commit(asynchronous=False)
    members[2].commit_sync(TIMEOUT_S)
    return members


def _commands(cluster: Cluster, ready_file: Path) -> Iterator[str]:
    environment = {
        **os.environ,
        "BLUMFELD_BOOTSTRAP": cluster.bootstrap_servers,
        "BLUMFELD_COMMAND_CONFIG": str(ready_file.parents[1] / "guard" / "java.properties"),
        "BLUMFELD_READY_FILE": str(ready_file),
        "BLUMFELD_PASSWORD": "bob-password",
    }
    environment.pop("KAFKA_BOOTSTRAP_SERVERS", None)

    def run(command: str) -> subprocess.CompletedProcess[bytes]:
        return forked.run(tuple(shlex.split(command)), None, environment, TIMEOUT_S)

    for command in (*SETUP_COMMANDS, *FAILING_COMMANDS):
        yield f"{command}: exit code {run(command).returncode}"
    for command in JSON_COMMANDS:
        done = run(f"{command} --json")
        yield f"{command} --json: exit code {done.returncode}"
        for document in json_documents(done.stdout.decode()):
            yield from (f"{command} --json: {key}" for key in json_keys(json.loads(document)))


def _get(url: str | None, body: bytes | None = None) -> str:
    assert url is not None
    with build_opener(ProxyHandler({})).open(url, body, timeout=TIMEOUT_S) as response:
        return str(response.read().decode())


def _control_routes(url: str, queries: Iterable[str], demands: dict[str, list[str]]) -> Iterator[str]:
    """List the routes with their arguments, and the response keys of the GET routes."""
    for path, operations in json.loads(_get(url))["paths"].items():
        for method, operation in operations.items():
            route = f"{method.upper()} {path}"
            yield route
            body = operation.get("requestBody", {}).get("content", {}).get("application/json", {}).get("schema", {})
            query = {parameter["name"]: parameter["schema"] for parameter in operation.get("parameters", ())}
            for name, schema in {**query, **body.get("properties", {})}.items():
                types = [schema["type"]] if isinstance(schema["type"], str) else schema["type"]
                yield from (f"{route} {name}: {each}" for each in types)
                if "default" in schema:
                    yield f"{route} {name} = {json.dumps(schema['default'])}"
            demands[route] = body.get("required", [])
    for route in queries:
        for key in json_keys(json.loads(_get(f"{url}/{route}"))):
            if "refusals[]" not in key:  # Timing decides whether a client has received an error.
                yield f"GET /{route} returns {key}"


def _cluster_routes(cluster: Cluster, demands: dict[str, list[str]]) -> Iterator[str]:
    """Describe the control port of the whole cluster, with chaos mode switched on."""
    url, required = cluster.control_url, {}
    _get(f"{url}/chaos/start", b'{"seed": 7}')
    for line in _control_routes(url, (*NODE_QUERIES, "brokers", "chaos"), required):
        if "faults[]" not in line:  # Timing decides whether a fault has been injected.
            yield line
    yield from (f"POST /chaos/stop returns {key}" for key in json.loads(_get(f"{url}/chaos/stop", b"{}")))
    demands.update({f"cluster: {route}": names for route, names in required.items()})


def _metrics(cluster: Cluster) -> Iterator[str]:
    """List each metric's type, and each set of label names with which it occurs."""
    for line in _get(cluster.broker.metrics).splitlines():
        if line.startswith("# TYPE "):
            yield line.removeprefix("# ")
        elif sample := re.match(r"(\w+)(\{.*\})? ", line):
            labels = re.findall(r'(\w+)="(?:[^"\\]|\\.)*"', sample[2] or "")
            yield f"{sample[1]}{{{','.join(sorted(labels))}}}"


def _loggers(cluster: Cluster) -> Iterator[str]:
    """List the loggers whose level `kafka-configs.sh --entity-type broker-loggers` can set."""
    resource = DescribeConfigsRequest.Resource(resource_type=BROKER_LOGGER, resource_name="1", configuration_keys=None)
    (result,) = send(cluster, 1, DescribeConfigsRequest(resources=[resource])).results
    yield from (config.name for config in result.configs)


def _run(options: str) -> Iterator[str]:
    """List the variables that `blumfeld run` sets and the keys of its ready file, and pass an exit code through."""
    script = (
        "import json, os, sys\n"
        "print(json.dumps([list(os.environ), json.load(open(os.environ['BLUMFELD_READY_FILE']))]))\n"
        "sys.exit(7)"
    )
    command = [sys.executable, "-m", "blumfeld", "run", *options.split(), "--", sys.executable, "-c", script]
    environment = {name: value for name, value in os.environ.items() if not name.startswith(PREFIXES)}
    done = subprocess.run(command, env=environment, stdout=subprocess.PIPE, text=True, timeout=TIMEOUT_S)
    yield f"exit code {done.returncode} of the command"
    variables, ready = json.loads(done.stdout)
    yield from (f"variable {name}" for name in variables if name.startswith(PREFIXES))
    yield from (f"ready file: {key}" for key in json_keys(ready))
