"""Recognize the keys of other serializers that start like a schema ID but do not match that schema.

Kafka Streams and ksqlDB append a window to an encoded key. `LongSerializer` writes the prefix of schema 1 for every
number from 16,777,216 to 33,554,431, and so on for the other IDs.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from typing import Final

from blumfeld.schemas.registry_client import RegistryError
from blumfeld.schemas.serde import Serde
from blumfeld.schemas.wire_format import HEADER_NAMES, Headers

_LONG_BYTES: Final = 8
_WINDOW_SUFFIXES: Final = (
    ">q",  # the start of a time window
    ">q4x",  # the start and a sequence number, in the changelog of a window store
    ">qq",  # the end and the start of a session
)
_TIMESTAMPS_MS: Final = range(253_402_300_800_000)  # the years 1970 to 9999


class BinaryKeys:
    """The undecodable keys of one read of a topic. The topic's key subject is looked up at most once."""

    def __init__(self, serde: Serde, topic: str) -> None:
        self._serde = serde
        self._subject = f"{topic}-key"
        self._has_subject: bool | None = None

    def is_windowed_or_long(self, key: bytes, headers: Headers) -> bool:
        """Return whether a key that failed to decode is a long, or a valid key with a window's suffix.

        Raises `RegistryError` if a request fails.
        """
        return self._is_long(key, headers) or any(
            self._is_decodable(inner, headers) or self._is_long(inner, headers) for inner in _without_window(key)
        )

    def _is_long(self, key: bytes, headers: Headers) -> bool:
        if len(key) != _LONG_BYTES or dict(headers).get(HEADER_NAMES["key"]):  # an ID in a header is no coincidence
            return False
        if self._has_subject is None:
            try:
                self._has_subject = bool(self._serde.client.versions(self._subject))
            except RegistryError as error:
                if not error.is_not_found:
                    raise
                self._has_subject = False
        return not self._has_subject

    def _is_decodable(self, key: bytes, headers: Headers) -> bool:
        try:
            return self._serde.decode(key, "key", headers) is not None
        except RegistryError:
            raise
        except ValueError:
            return False


def _without_window(key: bytes) -> Iterator[bytes]:
    """Yield the rest of a key for each kind of window that its last bytes can be."""
    for layout in _WINDOW_SUFFIXES:
        start = len(key) - struct.calcsize(layout)
        if start >= 0 and all(time_ms in _TIMESTAMPS_MS for time_ms in struct.unpack_from(layout, key, start)):
            yield key[:start]
