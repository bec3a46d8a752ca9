"""Pages that search, tail, display and download a topic's records."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from http import HTTPStatus

from starlette.responses import Response, StreamingResponse

from blumfeld.client.consumer.consumer import Consumed
from blumfeld.client.consumer.scan import Scan, Scanned, Topic, describe_topic
from blumfeld.concurrency.time_slicing import yield_to_loop
from blumfeld.console.commands import command
from blumfeld.console.contents import VIEWS
from blumfeld.console.exports import FORMATS, Format, as_shown
from blumfeld.console.failures import describe_error
from blumfeld.console.page import Page
from blumfeld.console.schemas import Decoder
from blumfeld.console.search import (
    OUTCOMES,
    START_MODES,
    DecodedContent,
    Matcher,
    Result,
    Row,
    Search,
    TruncatedRecord,
    deleted_records_notice,
    fetch_record,
    keep_whole,
    missing_partitions_notice,
    parse_positions,
    run_search,
    size_of,
)
from blumfeld.console.visit import Visit

page = Page("Messages", "/topics/{topic}/messages", menu="topic", order=5)

LIVE_HEADER = "x-live"
"""The header that marks a background refresh. Such a request skips the record search."""
MAX_VALUE_CHARS = 200_000
"""The maximum number of characters of a value on a record's own page. Downloads are not truncated."""
DOWNLOAD_BATCH_RECORDS = 1 << 20
"""The maximum number of records that a download reads at once. It is large enough to hold a whole fetch response."""
CHUNK_BYTES = 64 << 10


@page.get("/topics/{topic}/messages")
async def messages(visit: Visit) -> Response:
    """Show one page of search results and the scan's progress, or the search form with an error."""
    name, query = visit.path["topic"], dict(visit.query)
    result: Result | None = None
    command_line = no_command = ""
    try:
        search = Search(name, query)
        if search.start_mode == "time" and search.at != search.exact:
            return visit.redirect(search.url(at=search.exact))  # make a relative time absolute, so the link stays valid
        if LIVE_HEADER not in visit.request.headers:
            result = await run_search(visit, search)
            schemas = visit.console.schemas
            no_command = search.why_no_command(has_local_schemas=bool(schemas.for_topic(name)))
            options = search.cli_options(result.rows, has_registry=schemas.serde is not None)
            command_line = command(visit, "consume", name, *options)
    except ValueError as error:
        visit.failure = describe_error(error, visit.servers)
        search = Search(name, {})
    return visit.render(
        "messages.html",
        visit.failure.status if visit.failure else HTTPStatus.OK,
        topic=name,
        search=search,
        params=query,
        result=result,
        registered=await _registered_parts(visit, name, result.rows if result else ()),
        command_line=command_line,
        no_command=no_command,
        outcomes=OUTCOMES,
        start_modes=START_MODES,
        views=VIEWS,
        formats=FORMATS,
    )


@page.get("/topics/{topic}/messages/{partition:int}/{offset:int}")
async def message(visit: Visit) -> Response:
    """Show a single record."""
    name, partition, offset = visit.path["topic"], visit.path["partition"], visit.path["offset"]
    view = visit.query.get("as", "")
    if view not in VIEWS:
        raise ValueError(f"Unknown view: expected one of {', '.join(filter(None, VIEWS))}.")
    row = await record_row(visit, await fetch_record(visit, name, partition, offset), view)
    return visit.render(
        "message.html",
        topic=name,
        row=row,
        view=view,
        views=VIEWS,
        registered=await _registered_parts(visit, name, [row]),
        command_line=command(visit, "consume", name, "-p", partition, "--offset", offset, "-n", 1, "--json"),
    )


async def record_row(visit: Visit, record: Scanned, view: str = "") -> Row:
    """Decode a whole record for a page of its own."""
    whole, decoder = TruncatedRecord(record, size_of(record)), await visit.console.schemas.decoder(record.topic)
    row = whole.row(decoder, view, MAX_VALUE_CHARS)
    return whole.row(decoder, view, MAX_VALUE_CHARS) if await decoder.load_missing() else row


async def _registered_parts(visit: Visit, topic: str, rows: Sequence[Row]) -> Sequence[str] | None:
    """Return which of "key" and "value" have a subject, or None if the registry fails. Only plain rows need this."""
    if not any(row.plain_parts for row in rows):
        return ()
    return await visit.cached(("subjects of", topic), lambda: visit.console.schemas.registered_parts(topic))


@page.get("/topics/{topic}/messages/{partition:int}/{offset:int}/value")
async def value(visit: Visit) -> Response:
    """Download a record's value as raw bytes."""
    name, partition, offset = visit.path["topic"], visit.path["partition"], visit.path["offset"]
    record = await fetch_record(visit, name, partition, offset)
    headers = _as_file(f"{name}-{partition}-{offset}.bin", "application/octet-stream")
    return Response(record.value or b"", headers=headers)


@page.get("/topics/{topic}/messages/download")
async def download(visit: Visit) -> Response:
    """Download the displayed records, or all matching records, ordered by partition and offset."""
    kind = FORMATS.get(visit.query.get("format", ""))
    if kind is None:
        raise ValueError(f"Unknown format: expected one of {', '.join(FORMATS)}.")
    search = Search(visit.path["topic"], visit.query)
    topic = await visit.cluster.retry(lambda: describe_topic(visit.cluster, search.topic))
    if "all" in visit.query:
        low = await search.positions(visit.cluster, topic, all_partitions=True)
        if search.is_backward:
            low = {partition: topic.extents[partition].start for partition in low}
        high = {partition: topic.extents[partition].end for partition in low}
    else:
        low, high = parse_positions(visit.query.get("low", "")), parse_positions(visit.query.get("high", ""))
    missing = missing_partitions_notice(search, topic)
    if missing and ("all" in visit.query or low.keys() - topic.extents.keys()):
        raise ValueError(f"The download was cancelled because it would be incomplete. {missing}")
    if deleted := deleted_records_notice(low, topic):
        raise ValueError(f"The download was cancelled because it would be incomplete. {deleted} Search again.")
    extents = {
        partition: extent._replace(end=min(high.get(partition, 0), extent.end))
        for partition, extent in topic.extents.items()
        if partition in low
    }
    lines = _lines(visit, search, topic._replace(extents=extents), low, kind)
    name = f"{search.topic}.{visit.query['format']}"
    return StreamingResponse(lines, headers=_as_file(name, kind.media_type))


def _as_file(name: str, media_type: str) -> dict[str, str]:
    return {"content-disposition": f'attachment; filename="{name}"', "content-type": media_type}


async def _decode(record: Consumed, decoder: Decoder, view: str) -> Consumed:
    """Return a record with the key and value that its page shows, and fetch their schemas if necessary."""
    content = DecodedContent(record.topic, record, decoder)
    if await decoder.load_missing():
        content = DecodedContent(record.topic, record, decoder)
    return as_shown(record, content.decoded, view)


async def _lines(visit: Visit, search: Search, topic: Topic, low: dict[int, int], kind: Format) -> AsyncIterator[bytes]:
    """Yield the download file in chunks, and stop if the browser disconnects."""
    decoder = await visit.console.schemas.decoder(search.topic)
    matcher = Matcher(search.filter, decoder, search.topic)
    buffered, size = [kind.head], 0
    async with Scan(
        visit.cluster, topic, keep_whole, *matcher.callbacks, only=search.only, fetch_slots=visit.console.scan_slots
    ) as scan:
        for partition, extent in topic.extents.items():
            offset = max(low[partition], extent.start)
            while offset < extent.end and not await visit.request.is_disconnected():
                batch = await scan.next_page({partition: offset}, DOWNLOAD_BATCH_RECORDS, 0)
                if batch.damage:  # the response has begun, so only a broken transfer can report the failure
                    raise ValueError(f"The download of {topic.name} is incomplete: {batch.damage[0]}")
                if await decoder.load_missing():
                    continue  # filter the same records again, now that they can be decoded
                if decoder.failure and matcher.problem:
                    raise ValueError(f"The download of {topic.name} is incomplete: {decoder.failure}")
                offset = batch.positions[partition]
                for record in batch.found:
                    exported = await _decode(record, decoder, search.view) if kind.is_decoded else record
                    for part in kind.line(exported):
                        buffered.append(part)
                        size += len(part)
                        if size > CHUNK_BYTES:
                            yield b"".join(buffered)
                            buffered, size = [], 0
                            await yield_to_loop()  # sending a chunk does not always yield to the event loop
    yield b"".join(buffered)
