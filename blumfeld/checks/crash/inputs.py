"""The input records of a crash test: their partitions, and their odd variants. This module does no I/O."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Final

from blumfeld.checks.crash.verdict.content import Content
from blumfeld.client import exact_json
from blumfeld.client.producer.partitioner import partition_for
from blumfeld.client.producing import Message
from blumfeld.schemas.wire_format import HEADER_NAMES, read_frame, write_schema_id

MAX_INPUTS: Final = 1_000
PARTITIONS: Final = 2
"""The number of partitions of a topic that the seed does not define, so that a second instance can get one."""
MAX_PARTITIONS: Final = 100
UNKNOWN_SCHEMA_ID: Final = 999_999_999


@dataclass(frozen=True, slots=True)
class Input:
    """One record of an `--input` file. `source` is its file and line, such as `orders.jsonl:3`."""

    topic: str
    source: str
    message: Message
    content: Content

    @property
    def partition(self) -> tuple[str, int]:
        return self.topic, self.message.partition or 0

    def refers_to(self, other: Input) -> bool:
        """Return whether this input has the other's key, or names it from another topic as a join does."""
        if self.topic == other.topic:
            return self.message.key is not None and self.message.key == other.message.key
        keys = {value for path, value in other.content.fields.items() if path.startswith("key")}
        return bool(keys) and keys <= set(self.content.fields.values())


def with_partitions(inputs: Sequence[Input], counts: Mapping[str, int]) -> list[Input]:
    """Give each input a partition, unless its line names one that exists.

    Keys are hashed as the Java producer does it. If that would leave only one partition in use, they take turns.
    """
    keys = list(dict.fromkeys(item.message.key for item in inputs if item.message.key is not None))
    is_spread = len({partition_for(key, counts[inputs[-1].topic]) for key in keys}) > 1
    placed = []
    for index, item in enumerate(inputs):
        key, partition, count = item.message.key, item.message.partition, counts[item.topic]
        if partition is None or partition >= count:
            partition = index if key is None else partition_for(key, count) if is_spread else keys.index(key)
        placed.append(replace(item, message=replace(item.message, partition=partition % count)))
    return placed


@dataclass(frozen=True, slots=True)
class Oddity:
    """A way in which a record can be odd.

    If `keeps_value`, the odd record replaces the input from which it is made, because it would be a duplicate.
    """

    description: str
    apply: Callable[[Message], Message]
    keeps_value: bool = False
    suits: Callable[[Message], bool] = lambda _: True


def _is_json_object(message: Message) -> bool:
    with suppress(ValueError, RecursionError):
        has_schema = read_frame(message.value, "value", message.headers) is not None
        return not has_schema and isinstance(exact_json.loads(message.value or b""), dict)
    return False


def _with_value(message: Message, value: bytes | None) -> Message:
    headers = [header for header in message.headers if header[0] != HEADER_NAMES["value"]]
    return replace(message, value=value, headers=headers)


def _with_unknown_schema(message: Message) -> Message:
    frame = read_frame(message.value, "value", message.headers)
    return _with_value(message, write_schema_id(UNKNOWN_SCHEMA_ID) + (frame.body if frame else message.value or b""))


ODD_INPUT: Final = "odd-input"
"""The name for all scenarios with an odd record."""
ODDITIES: Final = {
    "tombstone": Oddity("a null value", lambda message: _with_value(message, None)),
    "null-key": Oddity("a null key", lambda message: replace(message, key=None), keeps_value=True),
    "no-headers": Oddity("no headers", lambda message: replace(message, headers=()), keeps_value=True),
    "invalid-json": Oddity("a value that is invalid JSON", lambda message: _with_value(message, b'{"id": ')),
    "invalid-utf8": Oddity("a value that is invalid UTF-8", lambda message: _with_value(message, b"\xff\xfe\xfd")),
    "unknown-schema": Oddity("a value with an unknown schema ID", _with_unknown_schema),
    "empty-object": Oddity("the value {}", lambda message: _with_value(message, b"{}"), suits=_is_json_object),
}
