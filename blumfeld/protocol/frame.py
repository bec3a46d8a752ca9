"""Framing of requests and responses: size prefixes, headers and correlation ids.

This module selects the header version for each message (KIP-482). It performs no I/O.

Invariants:
- Headers are encoded and decoded by hand for speed. A test checks that the bytes match `messages/header.py`.
- Every malformed frame raises ProtocolError.
"""
# mypyc compiles this module. Follow the rules in docs/internals/kernel.md.

from __future__ import annotations

from copy import copy
from struct import Struct
from struct import error as struct_error
from typing import Final

from blumfeld.kernel import mypyc_attr
from blumfeld.protocol.errors import ProtocolError
from blumfeld.protocol.keys import ApiKey, request_class, response_class
from blumfeld.protocol.messages.header import RequestHeader
from blumfeld.protocol.primitives import Buffer, decode_unsigned_varint, read_tagged_fields
from blumfeld.protocol.schema import Message, Request, Response

SIZE: Final = Struct(">i")
"""The size prefix of a frame, which counts the bytes that follow it."""

_REQUEST_HEADER: Final = Struct(">hhih")
_unpack_request_header: Final = _REQUEST_HEADER.unpack_from
_CLIENT_ID_AT: Final = _REQUEST_HEADER.size
_REQUEST_START: Final = Struct(">ihhih")
_RESPONSE_START: Final = Struct(">ii")
_FLEXIBLE_RESPONSE_START: Final = Struct(">iib")
_NEVER: Final = 32768
_API_VERSIONS: Final = ApiKey.API_VERSIONS
_COPIED_BYTES: Final = 4096
"""The size of the largest message body that is copied into one buffer with its header.

A larger body is written as a separate buffer, which is cheaper than copying it.
"""
_MAX_HEADER_TAGS: Final = 64
"""The maximum number of tagged fields in a header. Kafka currently defines none."""

_flexible_from: Final[dict[int, int]] = {}
"""A cache of the first flexible request version of each API key."""


def request_header_version(key: int, version: int) -> int:
    """Return the request header version: 2 for a flexible request, otherwise 1. Raises LookupError for unknown keys."""
    try:
        return 2 if version >= _flexible_from[key] else 1
    except KeyError:
        _flexible_from[key] = _first_flexible(request_class(_api_key(key)))
    return 2 if version >= _flexible_from[key] else 1


def response_header_version(key: int, version: int) -> int:
    """Return the response header version: 1 for a flexible response, otherwise 0.

    ApiVersions always uses version 0, so that any client can read it.
    """
    api_key = _api_key(key)
    return int(api_key is not ApiKey.API_VERSIONS and version >= _first_flexible(response_class(api_key)))


def _first_flexible(message: type[Message]) -> int:
    return _NEVER if message.FLEXIBLE is None else message.FLEXIBLE


def _api_key(key: int) -> ApiKey:
    try:
        return ApiKey(key)
    except ValueError:
        raise LookupError(f"unknown API key {key}") from None


def decode_request_header(frame: Buffer) -> tuple[RequestHeader, memoryview]:
    """Decode a request header, and return it with a view of the request body.

    The frame is passed without its size prefix. The header can be decoded even if the API version is unsupported or
    unknown, because all versions after an API's first flexible version use the same header format. Raises ProtocolError
    for an unknown API key or a malformed header.
    """
    view = memoryview(frame)
    try:
        fields: tuple[int, ...] = _unpack_request_header(view)
        key, version, correlation_id, size = fields
        header = RequestHeader(
            request_api_key=key, request_api_version=version, correlation_id=correlation_id, client_id=None
        )
        position = _CLIENT_ID_AT
        if size >= 0:
            header.client_id = view[position : position + size].tobytes().decode()
            position += size
        elif size != -1:
            raise ProtocolError(f"request header: invalid client id length {size}")
        if request_header_version(key, version) == 2:
            if view[position]:
                header.unknown_tagged_fields, position = _read_tags(view, position)
            else:
                position += 1
    except (struct_error, IndexError, UnicodeDecodeError, LookupError) as error:
        raise ProtocolError(f"request header: {error}") from error
    if position > len(view):
        raise ProtocolError(f"request header: {position - len(view)} bytes are missing")
    return header, view[position:]


def _read_tags(view: memoryview, position: int) -> tuple[dict[int, bytes], int]:
    count, position = decode_unsigned_varint(view, position)
    if count > _MAX_HEADER_TAGS:
        raise ProtocolError(f"a header has {count} tagged fields, but at most {_MAX_HEADER_TAGS} are allowed")
    return read_tagged_fields(view, position, count)


@mypyc_attr(serializable=True)  # allows `copy`
class EncodedResponse:
    """An immutable response that is encoded once for one API version and can be sent to many clients."""

    __slots__ = ("FLEXIBLE", "KEY", "_parts", "_version", "size")

    def __init__(self, response: Response, version: int) -> None:
        self.KEY = response.KEY
        self.FLEXIBLE = response.FLEXIBLE
        self._parts = response.encode_parts(version)
        self._version = version
        self.size = sum(map(len, self._parts))

    def decode(self) -> Response:
        """Decode a copy of the response. Its version can differ from that of an ApiVersions request (KIP-511)."""
        return response_class(self.KEY).decode(b"".join(self._parts), self._version)

    def encode_parts(self, version: int) -> list[Buffer]:
        """Return the buffers of the encoded response, in a new list that the caller may modify."""
        return self._parts.copy()

    def throttled(self, version: int, throttle_time_ms: int) -> EncodedResponse:
        """Return a copy of the response with a different throttle time.

        The response is returned unchanged if its first field is not the throttle time.
        """
        first = response_class(self.KEY).fields[0]
        if first.name != "throttle_time_ms" or version not in first.versions:
            return self
        other = copy(self)
        other._parts = [SIZE.pack(throttle_time_ms), memoryview(self._parts[0])[SIZE.size :], *self._parts[1:]]
        return other


def encode_request(
    key: ApiKey, version: int, correlation_id: int, client_id: str | None, request: Request
) -> list[Buffer]:
    """Encode a request frame, including its size prefix, as a list of buffers to write in order."""
    parts = request.encode_parts(version)
    encoded_id = b"" if client_id is None else client_id.encode()
    id_size = -1 if client_id is None else len(encoded_id)
    tags = b"\0" if request_header_version(key, version) == 2 else b""
    size = _REQUEST_HEADER.size + len(encoded_id) + len(tags) + sum(map(len, parts))
    start = _REQUEST_START.pack(size, key, version, correlation_id, id_size)
    parts[0] = b"".join((start, encoded_id, tags, parts[0]))
    return parts


def encode_response(correlation_id: int, version: int, response: Response | EncodedResponse) -> list[Buffer]:
    """Encode a response frame, including its size prefix, as a list of buffers to write in order."""
    parts = response.encode_parts(version)
    first = parts[0]
    size = len(first) if len(parts) == 1 else sum(map(len, parts))
    flexible = response.FLEXIBLE
    if flexible is not None and version >= flexible and response.KEY is not _API_VERSIONS:
        start = _FLEXIBLE_RESPONSE_START.pack(size + 5, correlation_id, 0)
    else:
        start = _RESPONSE_START.pack(size + 4, correlation_id)
    if len(first) > _COPIED_BYTES:
        parts.insert(0, start)
    else:
        parts[0] = start + first
    return parts


def decode_response(frame: Buffer, key: ApiKey, version: int) -> tuple[int, Response]:
    """Decode a response frame, and return the correlation id and the response.

    `frame` must not include the size prefix.
    """
    view = memoryview(frame)
    try:
        correlation_id: int = SIZE.unpack_from(view, 0)[0]
        position = SIZE.size
        if response_header_version(key, version):
            position = _read_tags(view, position)[1]
    except struct_error as error:
        raise ProtocolError(f"response header: {error}") from error
    return correlation_id, response_class(key).decode(view[position:], version)
