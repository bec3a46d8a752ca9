"""A fetch of many partitions: read and answered in short turns, between which others are served.

Owns the order of the steps. What is read and told, `api/fetch.py` says.

What moves while others are read might be missed by a fetch that then begins to wait: it looks once more before.
"""

from __future__ import annotations

import asyncio
from collections.abc import Generator, Hashable
from itertools import islice
from typing import TYPE_CHECKING, Final

from blumfeld.broker.api.fetch import Answers, Fetching, read_cold
from blumfeld.broker.metadata.response_cache import awaited

if TYPE_CHECKING:
    from blumfeld.broker.context import Broker
    from blumfeld.protocol.frame import EncodedResponse
    from blumfeld.protocol.messages.fetch import FetchRequest, FetchResponse

READ_AT_ONCE: Final = 25
"""Partitions that are read between two looks at the clock; some 15 µs each."""
ANSWERED_AT_ONCE: Final = 200
ENCODED_AT_ONCE: Final = 2000
"""So many partitions with little in them are encoded on the event loop: a millisecond or two; by a thread, whose turn
has to come, it takes many."""
LITTLE_BYTES: Final = 256 << 10


async def fetch_in_turns(
    broker: Broker, request: FetchRequest, version: int, work: Fetching
) -> FetchResponse | EncodedResponse:
    """Answer when there is enough, an error, or no more time."""
    monotonic = broker.env.clock.monotonic
    await asyncio.sleep(0)  # it took a while to come here
    now: float | None = monotonic()
    ends = monotonic() + request.max_wait_ms / 1000
    while True:
        await awaited(broker.pace.result_of(_read(work, now)))
        if work.cold:
            await read_cold(work)
            break
        if not work.bytes and now is not None and work.has_moved:
            now = None
            continue
        left_s = ends - monotonic()
        if work.is_due or work.is_overtaken or left_s <= 0 or work.has_nothing_to_wait_for:
            break
        if not work.has_moved:
            await broker.purgatory.wait(work.keys(), left_s * 1000, lambda key: _woken_by(work, key))
        now = None
    response = await awaited(broker.pace.result_of(_respond(work)))
    if len(work.readings) <= ENCODED_AT_ONCE and work.bytes <= LITTLE_BYTES:
        return response
    return await broker.answers.encode(response, version)


def _woken_by(work: Fetching, key: Hashable) -> Hashable | None:
    return key if work.is_worth_reading(key) else None


def _read(work: Fetching, now: float | None) -> Generator[None, None, None]:
    work.begin_reading(now)
    entries = iter(list(work.plan.entries))
    while not work.is_overtaken and (some := list(islice(entries, READ_AT_ONCE))):
        work.read_some(some, now)
        yield
    work.end_reading()


def _respond(work: Fetching) -> Generator[None, None, FetchResponse]:
    answers, readings = Answers(), iter(work.readings.items())
    while some := list(islice(readings, ANSWERED_AT_ONCE)):
        work.answer_some(some, answers)
        yield
    return work.put_together(answers)
