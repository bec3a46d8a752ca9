"""Storage for records from Apache Kafka's internal logs, one of each type and version.

`tests/interop/record_golden.py` generates the file.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from functools import cache
from pathlib import Path
from typing import NamedTuple

FILE = Path(__file__).parent / "logged.jsonl"

METADATA, OFFSETS, TRANSACTIONS = "__cluster_metadata", "__consumer_offsets", "__transaction_state"


class LogRecord(NamedTuple):
    """One record from an internal log."""

    log: str
    control: bool
    key: bytes | None
    value: bytes | None

    @property
    def kind(self) -> tuple[object, ...]:
        """The log, type and version of the record; type and version are the first bytes of its key and value."""
        of_key = None if self.key is None else self.key[: 4 if self.control else 2]
        of_value = None if self.value is None else self.value[: 3 if self.log == METADATA and not self.control else 2]
        return self.log, self.control, of_key, of_value


def choose(records: Iterable[LogRecord]) -> list[LogRecord]:
    """Return the longest record of each kind, which exercises the most fields."""
    chosen: dict[tuple[object, ...], LogRecord] = {}
    for record in records:
        best = chosen.get(record.kind)
        if best is None or len(record.value or b"") > len(best.value or b""):
            chosen[record.kind] = record
    return sorted(chosen.values(), key=repr)


@cache
def logged() -> tuple[LogRecord, ...]:
    lines = (json.loads(line) for line in FILE.read_text().splitlines())
    return tuple(LogRecord(one["log"], one["control"], _bytes(one["key"]), _bytes(one["value"])) for one in lines)


def write(records: list[LogRecord]) -> None:
    lines = (
        {"log": one.log, "control": one.control, "key": _hex(one.key), "value": _hex(one.value)} for one in records
    )
    FILE.write_text("".join(f"{json.dumps(line)}\n" for line in lines))


def _hex(data: bytes | None) -> str | None:
    return None if data is None else data.hex()


def _bytes(text: str | None) -> bytes | None:
    return None if text is None else bytes.fromhex(text)
