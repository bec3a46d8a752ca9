"""Request and response headers.

`frame.py` selects the header version for each message.
"""
# mypyc compiles code that native_source.py generates from this module. See docs/internals/kernel.md.

from __future__ import annotations

from blumfeld.protocol.declare import Data, field
from blumfeld.protocol.primitives import Int16, Int32, String


class RequestHeader(Data, versions="1-2", flexible="2+"):
    """The header of every request, with its API key, API version and correlation id.

    Version 1 adds the client id. Version 2 adds tagged fields (KIP-482).
    """

    request_api_key: Int16
    request_api_version: Int16
    correlation_id: Int32
    client_id: String | None = field(flexible="none")


class ResponseHeader(Data, versions="0-1", flexible="1+"):
    """The header of every response. ApiVersions responses always use header version 0.

    Version 1 adds tagged fields (KIP-482).
    """

    correlation_id: Int32
