"""Sample requests and a fake peer for RPC tests."""

from __future__ import annotations

from typing import Any

from blumfeld.env.environment import Env
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.messages.fetch import FetchRequest, FetchResponse
from blumfeld.protocol.messages.list_offsets import ListOffsetsRequest, ListOffsetsResponse
from tests.cluster.peers import Peer

ENV = Env.in_memory()
FETCH = FetchRequest(max_wait_ms=0, min_bytes=0, topics=[])
LIST = ListOffsetsRequest(replica_id=-1, topics=[])


def peer(**options: Any) -> Peer:
    return Peer(
        options.get("versions", {ApiKey.FETCH: (4, 17), ApiKey.LIST_OFFSETS: (1, 9)}),
        {
            ApiKey.FETCH: options.get("fetch", lambda request: FetchResponse(session_id=7, responses=[])),
            ApiKey.LIST_OFFSETS: options.get("list_offsets", lambda request: ListOffsetsResponse(topics=[])),
        },
    )
