"""One function for each feature that filters, compares, exports or copies records. Each covers all topics."""

from __future__ import annotations

import asyncio
import csv
import io
import json
from contextlib import contextmanager, redirect_stdout
from functools import wraps
from urllib.parse import urlencode

from blumfeld.checks.crash.broker import Broker
from blumfeld.cli.kafka_tools import run_tool
from blumfeld.cli.servers.crash_test_setup import encode_inputs, read_input_file
from blumfeld.client.cluster import ClusterClient
from blumfeld.console.schemas import Schemas
from blumfeld.env.environment import Env
from blumfeld.schemas.registry_client import RegistryClient
from blumfeld.schemas.serde import Serde
from blumfeld.testing import Cluster, Kafka, Message
from tests.cli.shell import Shell
from tests.console.console_client import ConsoleClient
from tests.record_kinds.data_set import PARTITIONS, PARTS, TIMEOUT_S, TOPICS, create_topics, from_json, read, to_object


class Source:
    """The cluster with the data set, and the records that confluent-kafka reads from it."""

    def __init__(self, cluster, directory):
        self.cluster, self.directory = cluster, directory
        self.registry_url = cluster.registry.url
        self.records = read(cluster, self.registry_url)
        self.committed = read(cluster, self.registry_url, "read_committed")


def _position(line):
    return line["topic"], int(line["partition"]), int(line["offset"])


def _meaning(line):
    return *_position(line), *(from_json(line["topic"], part, line[part]) for part in PARTS)


def _of_topic(topic, lines):
    return [line for line in lines if line["topic"] == topic]


def _json_lines(lines):
    return "\n".join(map(json.dumps, lines))


# --- Commands ---


def export(source, *options, start=("--from-start",)):
    text = Shell(source.cluster)("consume", *TOPICS, *start, "--json", *options)
    return sorted(map(json.loads, text.splitlines()), key=_position)


def decoded_export(source, *options, start=("--from-start",)):
    return export(source, "--registry", source.registry_url, *options, start=start)


def export_without_bytes(source):
    """Return lines that must be encoded again, like edited ones."""
    return [{name: line[name] for name in line if not name.endswith("_base64")} for line in decoded_export(source)]


def consume(source, *options):
    return list(map(_meaning, decoded_export(source, *options)))


def consume_format(source):
    template = '{{"topic": "{topic}", "partition": {partition}, "offset": {offset}, "key": {key}, "value": {value}}}'
    options = ("--registry", source.registry_url, "--format", template, "--null", "null")
    text = Shell(source.cluster)("consume", *TOPICS, "--from-start", *options)
    return sorted(_meaning(json.loads(line)) for line in text.splitlines())


def consume_where(source, search, start=("--from-start",)):
    return list(map(_position, decoded_export(source, "--where", search, start=start)))


def kafka_console_consumer(source):
    """Return the positions that the tool prints with read_committed. Like Kafka's tool, it decodes nothing."""
    count, positions = len(source.committed) // len(TOPICS), []
    options = (
        f"--bootstrap-server {source.cluster.bootstrap_servers} --from-beginning --isolation-level read_committed "
        f"--max-messages {count} --timeout-ms {TIMEOUT_S * 1000} "
        "--property print.partition=true --property print.offset=true --property print.value=false"
    )
    for topic in TOPICS:
        path = source.directory / "output"
        with path.open("w") as file, redirect_stdout(file):
            assert run_tool("kafka-console-consumer", ["--topic", topic, *options.split()]) == 0
        for line in path.read_text().splitlines():
            positions.append((topic, *(int(column.partition(":")[2]) for column in line.split())))
    return sorted(positions)


def produce(source, exporter, options="--registry {registry}"):
    lines = exporter(source)
    with Cluster() as target:
        create_topics(target)
        for topic in TOPICS:
            words = options.format(registry=source.registry_url, topic=topic).split()
            Shell(target)("produce", topic, "--json", *words, stdin=_json_lines(_of_topic(topic, lines)))
        return read(target, source.registry_url)


def _clone(source, *options):
    Shell(source.cluster)("clone", source.cluster.bootstrap_servers, "--records", "100", *options)


def clone_to(source):
    with Cluster() as target:
        _clone(source, "--to", target.bootstrap_servers)
        return read(target, source.registry_url)


def clone_save(source):
    path = source.directory / "clone.json"
    _clone(source, "--save", str(path), *(f"--topic={topic}" for topic in (*TOPICS, "_schemas")))
    with Cluster(seed=path, registry=True) as target:
        return read(target, target.registry.url)


def seed(source):
    """Load an export from a seed that also has the schemas with their IDs."""
    path, lines = source.directory / "schemas.json", console_export(source)
    _clone(source, "--save", str(path), "--topic", "_schemas")
    topics = json.loads(path.read_text())["topics"]
    topics |= {topic: {"partitions": PARTITIONS, "records": _of_topic(topic, lines)} for topic in TOPICS}
    with Cluster(seed={"topics": topics}, registry=True) as target:
        return read(target, target.registry.url)


# --- Snapshots and dead letters ---


@contextmanager
def _restoring(source):
    source.cluster.snapshot()
    try:
        yield
    finally:
        source.cluster.restore()


def _appended(source):
    old = {record.position for record in source.records}
    return [record for record in read(source.cluster, source.registry_url) if record.position not in old]


def snapshot(source, isolation_level):
    with _restoring(source):
        source.cluster.reset()
    return read(source.cluster, source.registry_url, isolation_level)


def _write_dead_letters(source, records):
    """Write each record to the topic `TOPIC.dlq`, as the guide advises a service to."""
    for topic in TOPICS:
        source.cluster.kafka.topic(f"{topic}.dlq")
    for record in records:
        origin = zip(("dlq.topic", "dlq.partition", "dlq.offset"), map(str, record.position), strict=True)
        letter = Message(record.raw["value"], key=record.raw["key"], headers=[*record.headers, *origin])
        source.cluster.kafka.produce_messages(f"{record.topic}.dlq", [letter])


def replay(source):
    shell, options = Shell(source.cluster), ("--json", "--registry", source.registry_url)
    with _restoring(source):
        _write_dead_letters(source, source.records)
        for topic in TOPICS:
            letters = shell("consume", f"{topic}.dlq", "--from-start", "--read-committed", *options)
            shell("produce", topic, *options, "--now", "--partitioner=source", "--strip-error-headers", stdin=letters)
        return _appended(source)


# --- The console ---


def _in_console(feature):
    """Give a coroutine function a console that has no cached schemas, and make it synchronous."""

    async def run(source, *arguments):
        schemas = Schemas(registry=RegistryClient(source.registry_url, timeout_s=TIMEOUT_S))
        async with ConsoleClient(source.cluster.bootstrap_servers, schemas=schemas) as console_client:
            return await feature(source, console_client, *arguments)

    return wraps(feature)(lambda *arguments: asyncio.run(run(*arguments)))


async def _download(console_client, topic, **query):
    return (await console_client.get(f"/topics/{topic}/messages/download?all=1&{urlencode(query)}")).html


@_in_console
async def console_export(source, console_client, search="", outcome=""):
    files = [await _download(console_client, topic, format="jsonl", q=search, only=outcome) for topic in TOPICS]
    return [json.loads(line) for line in io.StringIO("".join(files))]


def console_search(source, search, outcome=""):
    return list(map(_position, console_export(source, search, outcome)))


@_in_console
async def console_csv(source, console_client):
    lines = []
    for topic in TOPICS:
        for row in csv.DictReader(io.StringIO(await _download(console_client, topic, format="csv"), newline="")):
            lines.append(row | {"topic": topic} | {part: json.loads(row[part] or "null") for part in PARTS})
    return list(map(_meaning, lines))


@_in_console
async def _submit_forms(source, console_client, urls, button):
    for url in urls:
        page = await console_client.send(await console_client.get(url), button)
        assert "Produced to partition" in page.main


def console_copy(source, select):
    urls = ["/topics/{}/messages/new?partition={}&offset={}".format(*record.position) for record in select(source)]
    with _restoring(source):
        _submit_forms(source, urls, "Produce")
        return _appended(source)


def console_replay(source, select):
    offsets = range(len(select(source)) // len(TOPICS))
    urls = [f"/topics/{topic}.dlq/messages/0/{offset}/replay" for topic in TOPICS for offset in offsets]
    with _restoring(source):
        _write_dead_letters(source, select(source))
        _submit_forms(source, urls, "Replay")
        return _appended(source)


# --- The test kit ---


def kit_consume(source, read_committed):
    found = []
    for topic in TOPICS:
        for record in source.cluster.kafka.consume(topic, decode=True, read_committed=read_committed):
            parts = (from_json(topic, part, getattr(record, part)) for part in PARTS)
            found.append((topic, record.partition, record.offset, *parts))
    return sorted(found)


def kit_match(source, options):
    found = [record for topic in TOPICS for record in source.cluster.kafka.assert_produced(topic, **options)]
    return sorted((record.topic, record.partition, record.offset) for record in found)


def kit_match_each(source):
    """Look for each record by the key and value that the deserializers return."""
    found = []
    for record in source.records:
        found += source.cluster.kafka.assert_produced(record.topic, record.value, key=record.key)
    return [(record.topic, record.partition, record.offset) for record in found]


def kit_produce(source):
    with Cluster() as target, Kafka(target.bootstrap_servers, registry=source.registry_url) as kafka:
        create_topics(target)
        for record in source.records:
            key, value = (to_object(record.topic, part, getattr(record, part)) for part in PARTS)
            kafka.produce(record.topic, value, key=key, partition=record.partition)
        return read(target, source.registry_url)


# --- The crash test ---


@contextmanager
def _crash_test_broker(cluster, registry_url):
    with asyncio.Runner() as runner:
        client = ClusterClient(Env.real(), cluster.bootstrap_servers)
        try:
            yield Broker({}, None, client, runner, Serde(RegistryClient(registry_url, timeout_s=TIMEOUT_S)))
        finally:
            runner.run(client.close())


def crash_test_effects(source):
    """Return the topic and two compared fields of each record that counts as a service's output."""
    with _crash_test_broker(source.cluster, source.registry_url) as broker:
        effects = broker.output(is_exact=True)
    return [(each.place, each.fields.get("value.cents"), each.fields.get("value.paid")) for each in effects]


def crash_test_input(source, exporter):
    path, lines = source.directory / "input.jsonl", exporter(source)
    with Cluster() as target, _crash_test_broker(target, source.registry_url) as broker:
        create_topics(target)
        for topic in TOPICS:
            path.write_text(_json_lines(_of_topic(topic, lines)))
            for item in encode_inputs(read_input_file(topic, str(path)), broker):
                broker.feed(item.partition, [item.message])
        return read(target, source.registry_url)
