"""The brokers and the input files of `blumfeld crash-test`."""

from __future__ import annotations

import asyncio
import os
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING, NamedTuple

import click

from blumfeld.checks.crash.broker import Broker
from blumfeld.checks.crash.inputs import MAX_PARTITIONS, PARTITIONS, Input
from blumfeld.cli.common.client_config import build_client_security, read_client_config
from blumfeld.cli.servers.crash_test_formats import SCHEMA_ID_FIELDS, FileRecord, parse_records
from blumfeld.cli.servers.startup_errors import report_startup_errors
from blumfeld.cli.servers.temporary_broker import (
    SEED_WARNING,
    UpProcess,
    open_control_port,
    show_new_lines,
    show_variable_warnings,
)
from blumfeld.client import record_json
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.producing import Message
from blumfeld.config.kafka_config import Config, load
from blumfeld.config.topics import topic_name_error
from blumfeld.control.client import Control
from blumfeld.env.environment import Env
from blumfeld.launch.container.mounted import mounted_data
from blumfeld.launch.processes.broker import StartFailed
from blumfeld.launch.processes.command_environment import command_environment
from blumfeld.launch.settings.inputs import read_inputs
from blumfeld.launch.settings.shared_variables import skip_invalid
from blumfeld.launch.text_files import MAX_FILE_BYTES

if TYPE_CHECKING:
    from blumfeld.cli.servers.crash_test_schemas import InputEncoder


class InputLine(NamedTuple):
    """A record of an `--input` file, with the topic that receives it."""

    topic: str
    record: FileRecord


def read_input_file(topic: str, path: str) -> list[InputLine]:
    """Read the records of an `--input` file. Raises ValueError."""
    if problem := topic_name_error(topic):
        raise ValueError(problem)
    try:
        with open(path, "rb") as file:
            data = file.read(MAX_FILE_BYTES + 1)
    except OSError as error:
        raise ValueError(f"cannot read {path}: {error.strerror}") from None
    if len(data) > MAX_FILE_BYTES:
        raise ValueError(f"{path} is larger than {MAX_FILE_BYTES >> 20} MiB; about 20 records are enough")
    return [InputLine(topic, record) for record in parse_records(path, data)]


def partition_counts(lines: Sequence[InputLine]) -> dict[str, int]:
    """Return the number of partitions for each input topic. All get the same, so that they can be joined."""
    named = [number for line in lines if isinstance(number := line.record.fields.get("partition"), int)]
    count = max([PARTITIONS, *(number + 1 for number in named if number < MAX_PARTITIONS)])
    return dict.fromkeys((line.topic for line in lines), count)


def encode_inputs(lines: Sequence[InputLine], broker: Broker) -> list[Input]:
    """Convert the lines to records as `produce --json` does, with the broker's registry if it has one."""
    encoders = {topic: _encoder(topic, broker) for topic in dict.fromkeys(line.topic for line in lines)}
    inputs = []
    for topic, record in lines:
        try:
            message = _encode(record, encoders[topic])
        except ValueError as error:
            raise click.BadParameter(f"{record.source}: {error}", param_hint="--input") from None
        inputs.append(Input(topic, record.source, message, broker.content_of(topic, message)))
    return inputs


def _encoder(topic: str, broker: Broker) -> InputEncoder | None:
    if broker.serde is None:
        return None
    from blumfeld.cli.records.record_encoding import RecordEncoder
    from blumfeld.cli.servers.crash_test_schemas import InputEncoder
    from blumfeld.schemas.registry_client import RegistryError

    latest: Mapping[str, None] = {"key": None, "value": None}
    try:
        return InputEncoder(RecordEncoder(broker.serde.client, topic, latest, latest, uses_header=False), broker.serde)
    except ValueError as error:
        # The encoder extends a registry's error with advice that applies only to `produce`.
        cause = error.__context__ if isinstance(error.__context__, RegistryError) else error
        raise click.ClickException(f"cannot load the schemas of the topic {topic}: {cause}") from None


def _encode(record: FileRecord, encoder: InputEncoder | None) -> Message:
    if encoder is not None:
        return encoder.encode(record)
    if SCHEMA_ID_FIELDS & record.fields.keys():
        raise ValueError("the record was exported with a schema; pass --registry, and a --seed that has the schema")
    return record_json.from_fields(record.fields_to_encode(()))


def refuse_data_directories(settings: Sequence[str]) -> None:
    """Raise UsageError if the broker would use a data directory, from `--set` or from the environment."""
    environment = dict(os.environ)

    def read() -> Config:
        inputs = read_inputs(None, settings, environment)
        return load(file=inputs.file, environment=inputs.environment, settings=settings, expand=inputs.expand)

    with report_startup_errors():
        config, _ = skip_invalid(environment, read)  # the broker reports what it skips
    if config.keeps_data or mounted_data(environment):
        name = next(filter(config.is_given, ("log.dirs", "log.dir", "metadata.log.dir")), "BLUMFELD_MOUNTED_DATA")
        raise click.UsageError(
            f"{name} is set, but crash-test starts each run with an empty broker and never uses a data directory. "
            "Remove it from --set or from the environment, and use --seed for topics, records and schemas."
        )


@contextmanager
def start_broker(
    options: Sequence[str], temp_dir: str, tools: Mapping[str, str], runner: asyncio.Runner, shown: set[str]
) -> Iterator[Broker]:
    """Run a new broker in memory, with the options of `blumfeld up`. `shown` holds earlier brokers' warnings."""
    with ExitStack() as cleanup:
        directory = cleanup.enter_context(tempfile.TemporaryDirectory(dir=temp_dir))
        process = UpProcess(options, directory, has_free_port=False, needs_control_port=True, is_one_of_many=True)
        cleanup.callback(process.stop)
        process.start()
        try:
            ready = process.wait_ready()
        except StartFailed as error:
            raise click.ClickException(str(error)) from error
        show_variable_warnings(process.process.log_file, shown)
        show_new_lines(process.process.log_file, SEED_WARNING, shown)
        environment = command_environment(ready, process.ready_file, os.environ) | dict(tools)
        environment["BLUMFELD_CLUSTER_CONTROL"] = open_control_port(process, ready, cleanup)
        path = ready.clients.get("java")
        access = build_client_security(read_client_config(path) if path else {}, path)
        cluster = ClusterClient(Env.real(), ready.bootstrap_servers, client_id="blumfeld-testing", access=access)
        cleanup.callback(lambda: runner.run(cluster.close()))
        serde = None
        if ready.registry:
            from blumfeld.schemas.registry_client import RegistryClient
            from blumfeld.schemas.serde import Serde

            serde = Serde(RegistryClient(ready.registry, user_info=ready.read_registry_credentials() or None))
        yield Broker(environment, Control(environment.get("BLUMFELD_CONTROL"), "the broker"), cluster, runner, serde)
