"""Process a ShareFetch of many partitions in time slices, so that other requests run in between.

The steps themselves are in `api/share_fetch.py`. The fetch registers in the purgatory before it reads, so that it
misses no change.
"""

from __future__ import annotations

from collections.abc import Generator, Hashable
from typing import TYPE_CHECKING

from blumfeld.broker.share.share_session_cache import FINAL_EPOCH
from blumfeld.cluster.replica.purgatory import EXPIRED
from blumfeld.concurrency.awaitables import maybe_await

if TYPE_CHECKING:
    from blumfeld.broker.api.share_fetch import FetchedPartitions, ShareFetchOperation
    from blumfeld.broker.context import Broker
    from blumfeld.broker.share.acknowledgements import AcknowledgeResults
    from blumfeld.protocol.frame import EncodedResponse
    from blumfeld.protocol.messages.share_fetch import ShareFetchRequest


async def sliced_share_fetch(
    broker: Broker,
    request: ShareFetchRequest,
    version: int,
    operation: ShareFetchOperation,
    acknowledging: Generator[None, None, AcknowledgeResults],
) -> EncodedResponse:
    """Handle a ShareFetch request with many partitions in time slices, and return the encoded response.

    The acknowledgements are applied first. If the request asks for records, it then waits up to `max_wait_ms` for them.
    """
    acknowledged = await maybe_await(broker.time_slicer.result_of(acknowledging))
    if request.share_session_epoch == FINAL_EPOCH:
        operation.end_session()
    fetched = await _fetch(broker, request, operation) if operation.wants_records else {}
    return await broker.response_cache.encode(await maybe_await(operation.respond(fetched, acknowledged)), version)


async def _fetch(broker: Broker, request: ShareFetchRequest, operation: ShareFetchOperation) -> FetchedPartitions:
    monotonic = broker.env.clock.monotonic
    deadline = monotonic() + request.max_wait_ms / 1000
    fetched = await maybe_await(broker.time_slicer.result_of(operation.acquire_records()))
    while not fetched and not operation.is_superseded:
        changed = broker.purgatory.wait(operation.keys(), max(deadline - monotonic(), 0) * 1000, _any)
        fetched = await maybe_await(broker.time_slicer.result_of(operation.acquire_records()))
        if fetched:
            changed.cancel()
        elif await changed is EXPIRED:
            return await maybe_await(broker.time_slicer.result_of(operation.acquire_records(is_last=True))) or {}
    return fetched or {}


def _any(key: Hashable) -> Hashable:
    return key
