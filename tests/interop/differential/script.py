"""Sends requests to a broker and records normalized responses, so that two transcripts can be compared.

Values that vary between runs (generated IDs, addresses, times and file sizes) become placeholders. IDs known to the
script become their names, and lists are sorted. All other values are unchanged.
"""

from __future__ import annotations

import json
import re
from typing import Any

from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.primitives import ZERO_UUID, uuid_to_text
from blumfeld.protocol.schema import Request, Struct
from tests.helpers.raw import Closed, Raw

CLOSED = "connection closed"
NO_RESPONSE = "no answer"
RESPONSE_TIMEOUT_S = 20.0
LOAD_TIMEOUT_S = 90.0
"""Long enough for Apache Kafka to create and load an internal topic with 50 partitions on a busy machine."""
IGNORED_FIELDS = ("throttle_time_ms",)
"""Fields that are left out of the comparison."""
PLACEHOLDERS = {
    "host": "<host>",
    "port": "<port>",
    "client_host": "<host>",
    "cluster_id": "<cluster>",
    "log_dir": "<directory>",
    "replica_directory_id": "<directory>",
    "broker_epoch": "<epoch>",
    "session_id": "<session>",
    "finalized_features_epoch": "<epoch>",
    "log_append_time_ms": "<time>",
    "last_timestamp": "<time>",
    "last_fetch_timestamp": "<time>",
    "last_caught_up_timestamp": "<time>",
    "total_bytes": "<bytes>",
    "usable_bytes": "<bytes>",
    "producer_id": "<producer>",
    "documentation": "<text>",
}
"""Placeholders for fields that vary between runs. Values that mean "none" are kept."""
NULL_VALUES = (None, -1, 0, "")
MEMBER_FIELDS = ("member_id", "leader")
MIN_TIMESTAMP_MS = 1_500_000_000_000
LENGTH_AT, CRC_AT, ATTRIBUTES_AT, PRODUCER_ID_AT = 8, 17, 21, 43
TRANSACTIONAL = 0x10
MAX_SCRIPT_MEMBER_ID_LENGTH = 20
"""Maximum length of a member ID chosen by the script. Broker-generated IDs contain a UUID and are longer."""


class Script:
    """A connection to one broker and the responses recorded from it, by step."""

    def __init__(self, address: str) -> None:
        self.steps: dict[str, Any] = {}
        self._address = address
        self._raw: Raw | None = None
        self._names: dict[str, str] = {}

    def close(self) -> None:
        if self._raw is not None:
            self._raw.close()
            self._raw = None

    def record(self, step: str, request: Request, version: int, timeout_s: float = RESPONSE_TIMEOUT_S) -> Any:
        """Send a request and record the response under `step`. Return the response, or None if there was none."""
        assert step not in self.steps, f"duplicate step name {step!r}"
        response = self.send_unrecorded(request, version, timeout_s)
        self.steps[step] = response if isinstance(response, str) else self._normalize(response, version)
        return None if isinstance(response, str) else response

    def send_unrecorded(self, request: Request, version: int, timeout_s: float = RESPONSE_TIMEOUT_S) -> Any:
        """Send a request without recording the response. A non-default timeout uses a separate connection."""
        if timeout_s != RESPONSE_TIMEOUT_S:
            self.close()
        if self._raw is None:
            self._raw = Raw(self._address, timeout_s)
        response: Any
        try:
            response = self._raw.ask(request, version)
        except Closed:
            response = CLOSED
        except TimeoutError:
            response = NO_RESPONSE
        if response in (CLOSED, NO_RESPONSE) or timeout_s != RESPONSE_TIMEOUT_S:
            self.close()
        return response

    def send(self, step: str, frame: bytes) -> None:
        """Send a raw frame, given without its size prefix, and record the response bytes."""
        self.close()
        with Raw(self._address, RESPONSE_TIMEOUT_S) as raw:
            raw.send(len(frame).to_bytes(4) + frame)
            try:
                self.steps[step] = raw.receive().hex()
            except Closed:
                self.steps[step] = CLOSED
            except TimeoutError:
                self.steps[step] = NO_RESPONSE

    # --- Normalization ---

    def name(self, value: str | bytes, name: str) -> None:
        """Replace this ID with `name` in all later responses."""
        self._names[value if isinstance(value, str) else uuid_to_text(value)] = f"<{name}>"

    def _normalize(self, struct: Struct, version: int) -> dict[str, Any]:
        shown = {}
        for one in type(struct).fields:
            if version in one.versions and one.name not in IGNORED_FIELDS:
                shown[one.name] = self._value(one.name, getattr(struct, one.name), version)
        return shown

    def _value(self, name: str, value: Any, version: int) -> Any:
        if isinstance(value, list):
            items = [self._value(name, item, version) for item in value]
            return sorted(items, key=lambda item: json.dumps(item, sort_keys=True))
        if isinstance(value, Struct):
            return self._normalize(value, version)
        is_first_producer = (name, value) == ("producer_id", 0)  # only Apache Kafka counts from 0
        if is_first_producer or (name in PLACEHOLDERS and value not in NULL_VALUES and value != ZERO_UUID):
            return PLACEHOLDERS[name]
        if isinstance(value, bytes | bytearray | memoryview):
            return self._bytes(name, bytes(value))
        if isinstance(value, str):
            return self._text(name, value)
        if isinstance(value, int) and not isinstance(value, bool):
            return self._number(name, value)
        return value

    def _bytes(self, name: str, value: bytes) -> str:
        if name.endswith("_id"):
            text = uuid_to_text(value)
            return "<none>" if value == ZERO_UUID else self._names.get(text, "<id>")
        if name == "records":
            value = _without_allocated_producer_ids(value)
        return value.hex() if len(value) < 200 else f"<{len(value)} bytes>"

    def _text(self, name: str, value: str) -> str:
        if name in MEMBER_FIELDS and len(value) > MAX_SCRIPT_MEMBER_ID_LENGTH and value not in self._names:
            self.name(value, f"member {1 + sum(given.startswith('<member') for given in self._names.values())}")
        for known, given in self._names.items():
            value = value.replace(known, given)
        value = re.sub(r"127\.0\.0\.1(:\d+)?|localhost:\d+", "<host>", value)
        return re.sub(r"-?\b\d{13,19}\b", "<time>", value)

    @staticmethod
    def _number(name: str, value: int) -> int | str:
        if name.endswith("error_code"):
            return ErrorCode(value).name
        return "<time>" if value > MIN_TIMESTAMP_MS and ("time" in name or "timestamp" in name) else value


def _without_allocated_producer_ids(records: bytes) -> bytes:
    """Clear the producer ID, which each cluster allocates differently, and the CRC of each transactional batch."""
    data, start = bytearray(records), 0
    while start + PRODUCER_ID_AT + 8 <= len(data):
        if int.from_bytes(data[start + ATTRIBUTES_AT : start + ATTRIBUTES_AT + 2]) & TRANSACTIONAL:
            data[start + CRC_AT : start + CRC_AT + 4] = bytes(4)
            data[start + PRODUCER_ID_AT : start + PRODUCER_ID_AT + 8] = bytes(8)
        start += LENGTH_AT + 4 + int.from_bytes(data[start + LENGTH_AT : start + LENGTH_AT + 4])
    return bytes(data)


def title(key: int) -> str:
    """Return the name of an API key, or its number if the key is unknown."""
    try:
        return ApiKey(key).name
    except ValueError:
        return str(key)
