"""The page for producing a new record, or a copy of an existing record to any topic."""

from __future__ import annotations

from base64 import b64decode, b64encode
from collections.abc import Sequence
from functools import partial
from typing import Final

from starlette.responses import Response

from blumfeld.client.consumer.consumer import Consumed
from blumfeld.client.producing import IdempotentProducer, Message
from blumfeld.console import schema_fields, texts
from blumfeld.console.page import Page
from blumfeld.console.search import fetch_record
from blumfeld.console.templating import url
from blumfeld.console.visit import WRITE_RETRY_S, Visit
from blumfeld.env.threads import run_in_daemon_thread
from blumfeld.schemas.wire_format import HEADER_NAMES

page = Page("", "/topics/{topic}/messages/new")

MAX_EDITABLE_BYTES: Final = 1 << 20
"""The largest key or value, in bytes, that the form can edit. A larger one can only be resent unchanged."""
MAX_SUGGESTED_TOPICS: Final = 200
ENCODINGS: Final = {"text": "text", "base64": "base64", "null": "null", "same": "unchanged"}


@page.get("/topics/{topic}/messages/new")
async def new(visit: Visit) -> Response:
    """Show the produce form, prefilled from the topic's schemas or from the record named by `?partition=0&offset=5`."""
    name = visit.path["topic"]
    await visit.cluster.topic(name, leading=())
    record = await _source_record(visit)
    values = {
        "key": "",
        "key_as": "text",
        "value": "",
        "value_as": "text",
        "headers": "",
        "partition": "",
        "topic": name,
    }
    if record is not None:
        values["key"], values["key_as"] = _to_field(record.key)
        values["value"], values["value_as"] = _to_field(record.value)
        values["headers"] = _lines(record.headers) or ""
        values["same_headers"] = "" if visit.form else "1"
    serde, warning = visit.console.schemas.serde, ""
    if serde is not None and not visit.form:
        try:
            load = partial(schema_fields.initial_values, serde, name, record, visit.cluster.env.clock.time_ms())
            values |= await run_in_daemon_thread(load, "registry")
        except ValueError as error:
            warning = f"Failed to load the topic's schemas. {error}"
    values |= dict(visit.form)
    forms = {form: title for form, title in ENCODINGS.items() if form != "same" or record is not None}
    if serde is not None:
        forms["schema"] = "JSON, by schema"
    topics = sorted(topic.name for topic in visit.overview.topics.values() if not topic.is_internal)
    return visit.render(
        "new_message.html",
        topic=name,
        record=record,
        values=values,
        forms=forms,
        warning=warning,
        has_odd_headers=record is not None and _lines(record.headers) is None,
        topics=topics[:MAX_SUGGESTED_TOPICS],
    )


@page.post("/topics/{topic}/messages/new", on=new)
async def send(visit: Visit) -> Response:
    """Produce the record and redirect to its page."""
    form = visit.form
    name = form.selection("topic") or visit.path["topic"]
    record = await _source_record(visit)
    partition = await chosen_partition(visit, name)
    headers = _headers(form["headers"])
    if record is not None and form["same_headers"]:
        headers = (*record.headers, *headers)
    key = None
    warnings: list[str] = []
    if form["key"] or form["key_as"] not in ("text", "schema"):
        key, headers = await _encode(visit, name, "key", record, headers, warnings)
    value, headers = await _encode(visit, name, "value", record, headers, warnings)
    if record is not None and partition is None and (name, key) == (record.topic, record.key):
        partition = record.partition  # the original's producer may have used another partitioner
    return await produce(visit, name, Message(value, key, headers, None, partition), warnings)


async def chosen_partition(visit: Visit, topic: str) -> int | None:
    """Return the form's partition, or None if the field is empty. The topic and the partition must exist."""
    count = len((await visit.cluster.topic(topic, leading=())).partitions)
    partition = visit.form.number("partition") if visit.form["partition"].strip() else None
    if partition is not None and partition >= count:
        raise ValueError(f"Partition {partition} does not exist: {topic} has partitions 0 to {count - 1}.")
    return partition


async def produce(visit: Visit, topic: str, message: Message, warnings: Sequence[str] = ()) -> Response:
    """Produce a record and redirect to its page."""
    producer = IdempotentProducer(visit.cluster, delivery_timeout_s=WRITE_RETRY_S)
    try:
        position = (await (await producer.post(topic, message))).partition_and_offset()
    finally:
        await producer.close()
    result = f"Produced to partition {position[0]} at offset {position[1]:,}."
    return visit.redirect(url("topics", topic, "messages", *position), result + "".join(f" {w}." for w in warnings))


async def _encode(
    visit: Visit,
    topic: str,
    part: str,
    record: Consumed | None,
    headers: tuple[tuple[str, bytes | None], ...],
    warnings: list[str],
) -> tuple[bytes | None, tuple[tuple[str, bytes | None], ...]]:
    """Convert the form's key or value to bytes.

    Return the bytes and the record's updated headers. Encoding with a schema can add, replace or remove the header that
    identifies the schema, and can add to `warnings`.
    """
    text, encoding, serde = visit.form[part], visit.form[f"{part}_as"], visit.console.schemas.serde
    if encoding not in ("", "schema", *ENCODINGS) or (encoding == "same" and record is None):
        raise ValueError(f"{part}: the encoding {encoding!r} is not available. Choose one from the list.")
    if encoding != "schema":
        return _from_field(part, text, encoding, None if record is None else getattr(record, part)), headers
    if serde is None:
        raise ValueError(f"{part}: the console is not connected to a schema registry")
    data, added = await run_in_daemon_thread(
        partial(schema_fields.encode, serde, topic, part, text, record, warnings.append), "registry"
    )
    return data, (*(header for header in headers if header[0] != HEADER_NAMES[part]), *added)


async def _source_record(visit: Visit) -> Consumed | None:
    """Fetch the record at the partition and offset in the query string. Return None if there is no offset."""
    query = visit.query
    if not query.get("offset"):
        return None
    if not (query["offset"] + query.get("partition", "0")).isdecimal():
        raise ValueError("The partition and offset in this link must be non-negative integers.")
    return await fetch_record(visit, visit.path["topic"], int(query.get("partition", "0")), int(query["offset"]))


def _to_field(data: bytes | None) -> tuple[str, str]:
    """Return the text and the encoding with which the produce form shows a key or value.

    Binary data, and text that a browser would alter, are shown as base64.
    """
    if data is None:
        return "", "null"
    if not data:
        return "", "base64"  # an empty key in text encoding would mean null
    if len(data) > MAX_EDITABLE_BYTES:
        return "", "same"
    try:
        text = data.decode()
    except UnicodeDecodeError:
        text = "\r"
    if "\r" in text or texts.visible(text) != text:
        return b64encode(data).decode(), "base64"
    return text, "text"


def _from_field(name: str, text: str, encoding: str, original: bytes | None) -> bytes | None:
    """Convert a form field to bytes according to its selected encoding."""
    if encoding in ("null", "same") and text not in ("", _to_field(original)[0]):
        raise ValueError(
            f"{name}: the encoding {ENCODINGS[encoding]!r} ignores the text. Clear the text, or change the encoding."
        )
    if encoding == "null":
        return None
    if encoding == "same":
        return original
    if encoding == "base64":
        try:
            return b64decode("".join(text.split()), validate=True)
        except ValueError:
            raise ValueError(f"{name}: invalid base64") from None
    return text.encode(errors="replace")


def _lines(headers: Sequence[tuple[str, bytes | None]]) -> str | None:
    """Format headers as `name=value` lines, or return None if that format cannot represent them exactly."""
    lines = [f"{name}={(value or b'').decode(errors='replace')}" for name, value in headers]
    text = "\n".join(lines)
    try:
        is_exact = texts.visible(text) == text and "\r" not in text and _headers(text) == tuple(map(tuple, headers))
    except ValueError:  # a header has a line break or an empty name
        return None
    return text if is_exact else None


def _headers(text: str) -> tuple[tuple[str, bytes | None], ...]:
    """Parse `name=value` lines into headers. Duplicate names are allowed."""
    found = []
    for line in filter(None, text.split("\n")):
        name, equals, value = line.partition("=")
        if not equals or not name:
            raise ValueError(f"headers: expected name=value, got {line!r}")
        found.append((name, value.encode(errors="replace")))
    return tuple(found)
