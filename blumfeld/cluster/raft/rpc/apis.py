"""Validates the quorum's wire requests and routes each API to its conversion functions.

Before the Raft core sees a request, its cluster id (if present) must match and it must refer only to the metadata
partition. As in Apache Kafka, a failed check gives a top-level error.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple

from blumfeld.cluster.raft.core import messages as core
from blumfeld.cluster.raft.rpc import elections, fetches, update_voter
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.begin_quorum_epoch import BeginQuorumEpochRequest, BeginQuorumEpochResponse
from blumfeld.protocol.messages.end_quorum_epoch import EndQuorumEpochRequest, EndQuorumEpochResponse
from blumfeld.protocol.messages.fetch import FetchRequest, FetchResponse
from blumfeld.protocol.messages.fetch_snapshot import FetchSnapshotRequest, FetchSnapshotResponse
from blumfeld.protocol.messages.update_raft_voter import UpdateRaftVoterRequest, UpdateRaftVoterResponse
from blumfeld.protocol.messages.vote import VoteRequest, VoteResponse
from blumfeld.protocol.schema import Request, Response


class _ApiCodec(NamedTuple):
    """The functions that convert one Raft API between wire messages and core messages."""

    partition: Callable[[Any], Any | None]
    """A function that returns the metadata partition's entry in a wire request.

    It returns None for an invalid request.
    """
    read: Callable[[Any, Any], core.Request]
    write_response: Callable[[Any, int], Response]
    error_response: Callable[[ErrorCode], Response]


def read_request(request: Request, cluster_id: str) -> core.Request | ErrorCode:
    """Convert a Kafka protocol request to a request for the Raft state machine.

    Return an error code instead if the request has the wrong cluster id, omits the metadata partition, or lists any
    other partition.
    """
    request_cluster_id: str | None = getattr(request, "cluster_id", None)
    if request_cluster_id is not None and request_cluster_id != cluster_id:
        return ErrorCode.INCONSISTENT_CLUSTER_ID
    codec = _codec_for(request)
    partition = codec.partition(request)
    if partition is None:
        return ErrorCode.INVALID_REQUEST
    return codec.read(request, partition)


def error_response(request: Request, error: ErrorCode) -> Response:
    """Build the response to `request` that contains only a top-level error."""
    return _codec_for(request).error_response(error)


def write_response(request: Request, response: core.Response, version: int) -> Response:
    """Convert a response of the Raft state machine to a Kafka protocol response for `request`."""
    return _codec_for(request).write_response(response, version)


def write_request(request: core.Request, cluster_id: str) -> Request:
    """Convert a request of the Raft state machine to a Kafka protocol request."""
    write = _WRITERS.get(type(request))
    if write is None:
        from blumfeld.cluster.raft.rpc.add_remove_voter import WRITERS

        write = WRITERS[type(request)]
    return write(request, cluster_id)


def read_response(response: Response, listener: str) -> core.Response:
    """Convert a Kafka protocol response to a response for the Raft state machine.

    A response gives the leader's host and port but no listener name, so `listener` supplies that name.
    """
    if isinstance(response, FetchResponse):
        return fetches.read_fetch_response(response, listener)
    if isinstance(response, FetchSnapshotResponse):
        return fetches.read_fetch_snapshot_response(response, listener)
    if isinstance(response, UpdateRaftVoterResponse):
        return update_voter.read_update_response(response, listener)
    if isinstance(response, VoteResponse | BeginQuorumEpochResponse | EndQuorumEpochResponse):
        result: core.Response = elections.read_response(response, listener)
        return result
    from blumfeld.cluster.raft.rpc import add_remove_voter

    return add_remove_voter.read_response(response)


def _codec_for(request: Request) -> _ApiCodec:
    codec = _CODECS.get(type(request))
    if codec is None:
        from blumfeld.cluster.raft.rpc.add_remove_voter import read_request

        response_class: Any = type(request).RESPONSE
        codec = _ApiCodec(
            lambda request: request,
            read_request,
            lambda response, _: response_class(error_code=response.error, error_message=response.message),
            lambda error: response_class(error_code=error, error_message=error.text),
        )
    return codec


def _election(read: Callable[[Any, Any], core.Request], response_type: type[elections.Response]) -> _ApiCodec:
    return _ApiCodec(
        lambda request: elections.metadata_partition(request.topics),
        read,
        lambda response, version: elections.write_response(response_type, response, with_endpoints=version >= 1),
        lambda error: response_type(error_code=error, topics=[]),
    )


_CODECS: dict[type, _ApiCodec] = {
    VoteRequest: _election(elections.read_vote, VoteResponse),
    BeginQuorumEpochRequest: _election(elections.read_begin, BeginQuorumEpochResponse),
    EndQuorumEpochRequest: _election(elections.read_end, EndQuorumEpochResponse),
    FetchRequest: _ApiCodec(
        lambda request: fetches.fetched_partition(request.topics, "partition"),
        fetches.read_fetch,
        fetches.write_fetch_response,
        lambda error: FetchResponse(error_code=error, responses=[]),
    ),
    FetchSnapshotRequest: _ApiCodec(
        lambda request: fetches.snapshot_partition(request.topics),
        fetches.read_fetch_snapshot,
        fetches.write_fetch_snapshot_response,
        lambda error: FetchSnapshotResponse(error_code=error, topics=[]),
    ),
    UpdateRaftVoterRequest: _ApiCodec(
        lambda request: request,
        update_voter.read_update,
        update_voter.write_update_response,
        lambda error: UpdateRaftVoterResponse(error_code=error),
    ),
}
_WRITERS: dict[type, Callable[[Any, str], Request]] = {
    core.VoteRequest: elections.write_vote,
    core.BeginQuorumEpochRequest: elections.write_begin,
    core.EndQuorumEpochRequest: elections.write_end,
    core.FetchRequest: fetches.write_fetch,
    core.FetchSnapshotRequest: fetches.write_fetch_snapshot,
    core.UpdateVoterRequest: update_voter.write_update,
}
