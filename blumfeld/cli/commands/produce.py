"""`blumfeld produce`: produce arguments or lines of standard input as records."""

from __future__ import annotations

import codecs
import sys
from contextlib import suppress
from difflib import get_close_matches
from functools import partial

import click
from click.core import ParameterSource

from blumfeld.cli.commands.completion import complete_topics
from blumfeld.cli.input_lines import BYTES as AS_BYTES
from blumfeld.cli.input_lines import InputLines
from blumfeld.cli.line_sender import LineSender, Stopped, send_all
from blumfeld.cli.record_conversion import as_tombstone, from_json_line, from_line, with_encoder, with_hint
from blumfeld.cli.record_input import argument_lines, read_lines
from blumfeld.cli.registry_discovery import find_registry
from blumfeld.cli.registry_options import RegistryOptions, is_registry_disabled, registry_options
from blumfeld.cli.schema_hint import SchemaHint
from blumfeld.cli.session import client_command, parse_escapes, parse_pair
from blumfeld.client import record_json
from blumfeld.client.cluster import ClusterClient
from blumfeld.client.errors import ClientError
from blumfeld.client.producing import Producer
from blumfeld.env.clock import SystemClock
from blumfeld.env.threads import run_in_daemon_thread
from blumfeld.protocol.compression import Codec
from blumfeld.rpc.node_client import NodeConnectionError


def parse_encoding(name: str) -> str:
    """Validate an `--encoding` value and return the codec's canonical name, or `bytes`."""
    if name.lower() == AS_BYTES:
        return AS_BYTES
    try:
        if isinstance("".encode(name), bytes):
            return codecs.lookup(name).name
    except (LookupError, ValueError):
        pass
    raise click.BadParameter(
        f"{name!r} is not a known text encoding. Use a name such as utf-8, utf-16, cp1252 or gbk. To send the input "
        "unchanged, use the name 'bytes'."
    )


@click.command("produce")
@click.argument("topic", shell_complete=complete_topics)
@click.argument("values", nargs=-1)
@click.option("-k", "--key", help="Use this key for every record.")
@click.option(
    "--key-separator",
    type=parse_escapes,
    metavar="TEXT",
    help="Split each line into key and value at this separator, such as ':' or '\\t'.",
)
@click.option(
    "-H",
    "--header",
    "headers",
    multiple=True,
    type=parse_pair,
    metavar="NAME=VALUE",
    help="Add this header to every record; repeatable.",
)
@click.option(
    "-p",
    "--partition",
    type=int,
    help=(
        "Produce to this partition.  [default: chosen by the hash of the key; records without a key rotate "
        "through the partitions]"
    ),
)
@click.option(
    "--json",
    "from_json",
    is_flag=True,
    help="Read each line as a JSON object in the format that `blumfeld consume --json` prints.",
)
@click.option(
    "--tombstone",
    is_flag=True,
    help=(
        "Produce a null value for --key, which deletes that key from a compacted topic. Without --key, each VALUE or "
        "line is a key to delete."
    ),
)
@click.option("--raw", is_flag=True, help="Send all of standard input unchanged as one record.")
@click.option(
    "--delimiter",
    type=parse_escapes,
    metavar="TEXT",
    help="Separator between records, such as '\\0'.  [default: newline]",
)
@click.option(
    "--encoding",
    type=parse_encoding,
    metavar="NAME",
    help=(
        "Convert standard input from this character encoding to UTF-8. The value `bytes` disables the "
        "conversion.  [default: detected from the byte order mark; input without one is not converted]"
    ),
)
@click.option(
    "--on-error",
    type=click.Choice(["stop", "skip"]),
    default="stop",
    show_default=True,
    help=(
        "Stop or continue after a line that cannot be sent. Either way, the line is reported and the exit code is 1."
    ),
)
@click.option(
    "--codec",
    type=click.Choice([c.name.lower() for c in Codec]),
    default="none",
    show_default=True,
    help="Compression codec.",
)
@click.option(
    "--acks",
    type=click.Choice(["all", "1", "0"]),
    default="all",
    show_default=True,
    help="Acknowledgements that the leader must receive before it responds.",
)
@click.option("-q", "--quiet", is_flag=True, help="Do not print the progress bar, hints or the summary.")
@click.option(
    "--value-schema",
    metavar="SCHEMA",
    help=(
        "Encode values with this schema: a file to register, a schema ID, or SUBJECT[:VERSION].  [default: the "
        "latest version of TOPIC-value, if it exists]"
    ),
)
@click.option(
    "--key-schema",
    metavar="SCHEMA",
    help="Encode keys with this schema.  [default: the latest version of TOPIC-key, if it exists]",
)
@click.option(
    "--value-message",
    metavar="NAME",
    help="Protobuf message type of the values.  [default: the first type in the schema]",
)
@click.option(
    "--key-message", metavar="NAME", help="Protobuf message type of the keys.  [default: the first type in the schema]"
)
@click.option(
    "--schema-header",
    is_flag=True,
    help=(
        "Identify the schema by a GUID in a record header, instead of by a schema ID at the start of the key or value."
    ),
)
@registry_options
@client_command
async def command(
    cluster: ClusterClient,
    topic: str,
    values: tuple[str, ...],
    key: str | None,
    key_separator: bytes | None,
    headers: tuple[tuple[str, str], ...],
    partition: int | None,
    from_json: bool,
    tombstone: bool,
    raw: bool,
    delimiter: bytes | None,
    encoding: str | None,
    on_error: str,
    codec: str,
    acks: str,
    quiet: bool,
    value_schema: str | None,
    key_schema: str | None,
    value_message: str | None,
    key_message: str | None,
    schema_header: bool,
    registry: RegistryOptions | None,
) -> None:
    """Produce VALUES, or each line of standard input, to TOPIC.

    A missing topic is created if the cluster allows automatic topic creation. With --registry or a schema option such
    as --value-schema, each key or value that has a schema is parsed as JSON and then encoded with that schema.

    \b
    Examples:
      blumfeld produce orders first second
      blumfeld produce orders --key customer-1 '{"amount": 10}'
      blumfeld produce customers --key customer-1 --tombstone
      blumfeld produce orders --value-schema order.avsc '{"amount": 10}'
    """
    if from_json and (key is not None or key_separator or headers or raw):
        raise click.UsageError(
            "--json cannot be combined with --key, --key-separator, --header or --raw, because each line "
            "has its own key and headers."
        )
    if tombstone and (from_json or raw or key_separator or value_schema or (values and key is not None)):
        raise click.UsageError(
            "A tombstone has no value, so --tombstone cannot be combined with --json, --raw, --key-separator, "
            "--value-schema, or both --key and VALUES."
        )
    if tombstone and key is not None:
        values = (key,)
    if values and (raw or delimiter is not None or encoding is not None):
        raise click.UsageError(
            "--raw, --delimiter and --encoding apply to standard input and cannot be combined with VALUES."
        )
    if raw and (delimiter is not None or encoding is not None):
        raise click.UsageError("--raw sends the input unchanged and cannot be combined with --delimiter or --encoding.")
    schemas, messages = {"key": key_schema, "value": value_schema}, {"key": key_message, "value": value_message}
    has_schema_options = schema_header or any((*schemas.values(), *messages.values()))
    may_discover = not is_registry_disabled()
    if registry is None and has_schema_options and may_discover:
        with suppress(ClientError, NodeConnectionError):
            registry = await find_registry(cluster)
    if registry is None and has_schema_options:
        raise click.UsageError("The schema options need a schema registry. Use --registry or set $SCHEMA_REGISTRY_URL.")
    encoder = None
    if registry is not None and (has_schema_options or (registry.is_selected and not raw)):
        from blumfeld.cli.record_encoding import RecordEncoder

        create = partial(RecordEncoder, registry.create_client(), topic, schemas, messages, uses_header=schema_header)
        encoder = await run_in_daemon_thread(create, "registry")
        is_requested = click.get_current_context().get_parameter_source("registry") is ParameterSource.COMMANDLINE
        if (is_requested or has_schema_options) and not (encoder.encoders or from_json):
            raise click.ClickException(
                f"The registry has no subject {topic}-value or {topic}-key. Select a schema with --value-schema."
            )
    is_new_topic = sys.stderr.isatty() and not quiet and await _check_missing(cluster, topic)
    if from_json:
        partitions = len((await cluster.topic(topic, create=True, leading=())).partitions)
        to_message = from_json_line(partition, partitions, quiet, (encoder or record_json).from_fields)
    else:
        to_message = from_line(key, key_separator, headers, partition, has_warned=quiet or encoding is not None)
        if tombstone:
            to_message = as_tombstone(to_message, skips_blank_lines=not values)
        if encoder is not None:
            to_message = with_encoder(to_message, encoder, skips_blank_lines=not (values or raw or tombstone))
    hint = SchemaHint(cluster, topic)
    if encoder is None and may_discover and not (quiet or raw):
        to_message = with_hint(to_message, hint)
    input_kind = "value" if values else "line"
    failures = 0

    def on_failure(number: int, reason: str) -> None:
        nonlocal failures
        failures += 1
        click.echo(f"Error: {input_kind} {number} was not sent: {reason}", err=True)
        if on_error == "stop":
            raise Stopped(number)

    sender = LineSender(
        Producer(cluster),
        topic,
        acks=-1 if acks == "all" else int(acks),
        codec=Codec[codec.upper()],
        now_ms=SystemClock().time_ms,
        on_failure=on_failure,
    )
    lines = InputLines(AS_BYTES, b"") if raw else InputLines(encoding, delimiter)
    if not values and sys.stdin.isatty() and not quiet:
        click.echo(
            "All input is sent as one record. Press Ctrl-D to finish."
            if raw
            else "Each line is sent as a record. Press Ctrl-D to finish.",
            err=True,
        )
    try:
        await send_all(argument_lines(values) if values else read_lines(lines, quiet=quiet), to_message, sender)
    except Stopped as stopped:
        later = sender.count_sent_after(stopped.args[0])
        click.echo(
            f"Stopped at the first error{f'; {later} later record(s) had already been sent' if later else ''}", err=True
        )
    except (ClientError, NodeConnectionError):
        if sender.sent:
            click.echo(f"The first {input_kind} that was not sent is {min(sender.unsent)}", err=True)
        raise
    finally:
        await hint.close(waits=not sys.exc_info()[0])
        if is_new_topic and (sender.sent or from_json):
            click.echo(f"Created topic {topic} with the cluster's defaults", err=True)
        if not quiet and (sender.sent or not (failures or sys.exc_info()[0])):
            records = f"{sender.sent} {'tombstone' if tombstone else 'record'}{'' if sender.sent == 1 else 's'}"
            schema = f" with {encoder.encoders['value'].title}" if encoder and "value" in encoder.encoders else ""
            source = f" (converted from {lines.encoding})" if lines.encoding not in (None, AS_BYTES, encoding) else ""
            blank = encoder.skipped_lines if encoder else 0
            skipped = f"; skipped {blank} blank line{'' if blank == 1 else 's'}" if blank else ""
            click.echo(
                f"Produced {records} to {topic}{'' if from_json or tombstone else schema}{source}{skipped}", err=True
            )
    if failures:
        raise click.exceptions.Exit(1)


async def _check_missing(cluster: ClusterClient, topic: str) -> bool:
    """Return whether `topic` is missing. If so, warn if it looks like a misspelling of an existing topic."""
    known = {found.name or "" for found in (await cluster.retry(cluster.metadata)).topics}
    close_matches = get_close_matches(topic, known, n=1, cutoff=0.8)
    if close_matches and topic not in known:
        click.echo(f"Topic {topic} does not exist yet. Did you mean {close_matches[0]}?", err=True)
    return topic not in known
