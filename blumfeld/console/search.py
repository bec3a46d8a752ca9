"""Parse a record search from a URL such as `?q=coffee&from=time&at=2026-12-24T18:00`, and run it page by page.

No state is kept between pages: the continuation link holds the scan position. A search therefore ends when the browser
stops following the link, and any result page can be shared. Large records are truncated in the results; a record's own
page shows more.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from blumfeld.client.consumer.consumer import LATEST, Consumed
from blumfeld.client.consumer.filters import Content, Field, Filter
from blumfeld.client.consumer.position import Cause, Jump, Position
from blumfeld.client.consumer.ranges import format_ranges, interleave
from blumfeld.client.consumer.scan import Extent, Scan, Scanned, ScanPage, Topic, describe_topic, positions_at
from blumfeld.client.consumer.searchable import parsed
from blumfeld.client.consumer.time_lookup import first_offsets_at
from blumfeld.client.consumer.transaction_outcomes import Outcome
from blumfeld.client.dead_letter_source import SHARE_GROUP, Source, readable_header, source_of
from blumfeld.client.errors import no_such_partition
from blumfeld.client.record_json import text
from blumfeld.client.start_times import parse_time
from blumfeld.concurrency.time_slicing import yield_to_loop
from blumfeld.console import texts
from blumfeld.console.contents import VIEWS, DecodeResult, RenderedContent, render_content, to_json_text, to_searchable
from blumfeld.console.field_columns import cells, parse_columns
from blumfeld.console.forms import plain_number
from blumfeld.console.internal_records import decode_internal
from blumfeld.console.live_tail import continue_tail, format_log, parse_log
from blumfeld.console.templating import url
from blumfeld.env.clock import SystemClock
from blumfeld.env.printable import join_first
from blumfeld.protocol.dead_letters import Origin
from blumfeld.protocol.internal_topics import INTERNAL_TOPICS
from blumfeld.schemas.wire_format import read_frame

if TYPE_CHECKING:
    from blumfeld.client.cluster import ClusterClient
    from blumfeld.console.schemas import Decoder
    from blumfeld.console.visit import Visit
    from blumfeld.protocol.records import Record

ROWS: Final = 100
"""The maximum number of records on one page."""
SCAN_TIME_S: Final = 0.3
"""How long one request scans before it returns its results and progress."""
TAIL_WAIT_S: Final = 10.0
"""How long a live tail request waits for new records."""
POLL_INTERVAL_S: Final = 0.25
MAX_KEPT_BYTES: Final = 32 << 10
"""The maximum number of bytes of a key or value that a result keeps."""
MAX_SHOWN_CHARS: Final = 2000
"""The maximum number of characters of a key or value that the result list shows."""
MAX_HEADERS: Final = 50
MAX_PARTITIONS: Final = 300
NO_SCHEMA: Final = (
    "Their schema is unknown, or they exceed 1 MiB. To decode them, the console needs --registry or a schema."
)
START_MODES: Final = {
    "newest": "newest",
    "live": "live tail",
    "start": "oldest",
    "offset": "offset",
    "time": "time",
}
"""The values of the `from` query parameter, which selects where a search starts, and their labels."""
OUTCOMES: Final = {"": "all", "committed": "committed", "aborted": "aborted", "pending": "pending"}
"""The values of the `only` query parameter, which selects records by transaction outcome, and their labels."""


class Search:
    """The parameters of a record search. The constructor raises ValueError if they are invalid."""

    def __init__(self, topic: str, query: Mapping[str, str]) -> None:
        self.topic = topic
        self.query = {name: value for name, value in query.items() if value}
        self.words = self.query.get("q", "")
        self.filter = Filter(self.words)
        self.start_mode = self.query.get("from", "newest")
        self.view = self.query.get("as", "")
        self.at = self.query.get("at", "").strip()
        only = self.query.get("only", "")
        if self.start_mode not in START_MODES or self.view not in VIEWS or only not in OUTCOMES:
            raise ValueError(
                "The link has an unsupported value in one of its query parameters: 'from', 'as' or 'only'."
            )
        self.only = Outcome(only) if only else None
        self.columns = parse_columns(self.query.get("columns", ""))
        self.partition = self._number("partition")
        self.offset = self._number("at") or 0 if self.start_mode == "offset" else 0
        self.time_ms = parse_time(self.at, SystemClock().time_ms()) if self.start_mode == "time" else 0
        self.on = parse_positions(self.query.get("on", ""))
        """The offsets at which the previous page ended. Empty on the first page."""
        self.tail = parse_log(self.query.get("log", ""), self.on)
        """For a live tail, these offsets with the logs that they refer to."""
        self.read = self._number("read") or 0
        self.found = self._number("found") or 0
        """The number of matching records on previous pages. `read` counts the offsets that those pages scanned."""

    def _number(self, name: str) -> int | None:
        label = "offset" if name == "at" else name
        requested = plain_number(label, self.query.get(name, ""))
        if not requested:
            return None
        if not (requested.isascii() and requested.isdecimal() and len(requested) < 20):
            raise ValueError(f"{label}: expected a non-negative integer, got {requested!r}")
        return int(requested)

    @property
    def exact(self) -> str:
        """The time from which the search reads records, as an absolute timestamp.

        Links use this form, because a relative time such as `15 min` would select different records later.
        """
        return texts.timestamp(self.time_ms)

    @property
    def is_filtered(self) -> bool:
        """Whether the search skips some of the records that it scans."""
        return bool(self.filter or self.only)

    @property
    def waits_for_outcomes(self) -> bool:
        """Whether this search is a live tail of only committed or only aborted records.

        Such a search stops at the last stable offset, so that it does not skip the records of open transactions.
        """
        return self.start_mode == "live" and self.only in (Outcome.COMMITTED, Outcome.ABORTED)

    @property
    def is_backward(self) -> bool:
        """Whether the scan runs from newest to oldest, as in a "newest" search or on the first page of a live tail."""
        return self.start_mode == "newest" or (self.start_mode == "live" and not self.on)

    @property
    def is_newest_first(self) -> bool:
        """Whether the page lists the newest record first."""
        return self.start_mode in ("newest", "live")

    def url(self, **changes: object) -> str:
        """Return the URL of this search's first page with changed parameters. An empty value removes a parameter."""
        fresh = {"on", "log", "read", "found", "wait"}
        query = {name: value for name, value in self.query.items() if name not in fresh} | changes
        return url("topics", self.topic, "messages", **{name: value for name, value in query.items() if value != ""})

    async def positions(self, cluster: ClusterClient, topic: Topic, *, all_partitions: bool = False) -> dict[int, int]:
        """Return the offset at which the search starts in each partition.

        Unless `all_partitions` is set, at most `MAX_PARTITIONS` partitions are included. Raises ValueError if the
        requested partition does not exist.
        """
        if self.partition is not None and self.partition >= topic.partitions:
            raise no_such_partition(self.topic, self.partition, range(topic.partitions))
        chosen = [index for index in topic.extents if self.partition in (None, index)]
        chosen = chosen if all_partitions else chosen[:MAX_PARTITIONS]
        if self.on:
            return {partition: self.on[partition] for partition in chosen if partition in self.on}
        if self.start_mode == "time":
            ends = {partition: topic.extents[partition].end for partition in chosen}
            return await first_offsets_at(cluster, topic.name, ends, self.time_ms)
        if self.is_backward:
            return {partition: topic.extents[partition].end for partition in chosen}
        return {partition: max(self.offset, topic.extents[partition].start) for partition in chosen}

    def cli_options(self, rows: Sequence[Row], *, has_registry: bool) -> list[str]:
        """Return the `blumfeld consume` options that print `rows` in the same order.

        The offsets are explicit, so later records do not change the result. `messages.js` updates them as it adds rows.
        """
        ranges = format_ranges((row.partition, row.offset) for row in rows)
        words = ["--ranges", ranges or "0:0-0"]  # without rows, the page hides the command
        words += ["--newest-first"] if self.is_newest_first else []
        words += ["--where", self.words] if self.filter else []
        words += ["--no-registry"] if self.filter and not has_registry else []  # it could find one and match more
        return [*words, "--read-committed"] if self.only else words

    def why_no_command(self, *, has_local_schemas: bool) -> str:
        """Return the reason why `blumfeld consume` cannot repeat this search, or an empty string if it can."""
        if self.only in (Outcome.ABORTED, Outcome.PENDING):
            return f"it cannot select {self.only.value} records"
        if self.filter and has_local_schemas:
            return "it cannot use the schemas that were added to the console"
        if self.filter and self.topic in INTERNAL_TOPICS:
            return "it does not decode internal topics"
        return "an argument cannot contain a null character" if "\0" in self.words else ""


def parse_positions(token: str) -> dict[int, int]:
    """Parse a URL parameter of partition-offset pairs, such as `0-1200_1-900`, into offsets by partition."""
    found = {}
    for pair in filter(None, token.split("_")):
        partition, _, offset = pair.partition("-")
        if not (partition + offset).isdecimal() or not partition.isascii() or len(partition) > 9 or len(offset) > 19:
            raise ValueError("The link has an invalid scan position. Start the search again.")
        found[int(partition)] = int(offset or 0)
    return found


def format_positions(positions: Mapping[int, int]) -> str:
    """Encode a mapping of partitions to offsets as a URL parameter, such as `0-1200_1-900`."""
    return "_".join(f"{partition}-{offset}" for partition, offset in positions.items())


# --- Records ---


class DecodedContent(Content):
    """A record's decoded content, so that search filters match the text that the page displays."""

    __slots__ = ("decoded",)

    def __init__(self, topic: str, record: Consumed | Record, decoder: Decoder) -> None:
        super().__init__(record)
        known = decode_internal(topic, record.key, record.value)
        key, value = known or (
            decoder.decode("key", record.key, record.headers),
            decoder.decode("value", record.value, record.headers),
        )
        self.decoded: dict[str, DecodeResult | None] = {"key": key, "value": value}

    def raw(self, part: str) -> bytes | None:
        found = self.decoded[part]
        if found is None or found.problem:
            return super().raw(part)
        is_text = isinstance(found.value, str)
        return (found.value if is_text else to_json_text(found.value)).encode(errors="backslashreplace")

    def decoded_value(self, part: str) -> Any:
        found = self.decoded[part]
        return None if found is None else found.value

    def parsed(self, part: str) -> Any:
        found = self.decoded[part]
        if found is None or found.problem or not isinstance(found.value, list):
            return super().parsed(part)  # as in `blumfeld consume`, a decoded string may hold JSON
        return to_searchable(found.value)


def _why_undecoded(record: Record, decoded: Mapping[str, DecodeResult | None]) -> str:
    """Return why a filter sees only the encoded bytes of a key or value, or an empty string if it can read both."""
    for part, data in (("key", record.key), ("value", record.value)):
        found = decoded.get(part)
        is_encoded = read_frame(data, part, record.headers) if found is None else found.problem
        if is_encoded and not isinstance(parsed(data), dict | list):
            return NO_SCHEMA if found is None else found.problem
    return ""


class Row(NamedTuple):
    """A record prepared for display."""

    partition: int
    offset: int
    time_ms: int
    key: RenderedContent
    value: RenderedContent
    headers: list[tuple[str, str]]
    size: int
    outcome: Outcome
    cells: Sequence[str | None]
    """The text of each additional column that shows a record field, such as `.customer.name`."""
    origin: Origin | None
    """The group and the cause, for a record in a share group's dead letter queue."""
    source: Source | None
    """The position of the original, for any dead letter."""
    plain_parts: Mapping[str, bool]
    """The undecoded parts ("key", "value") that have no schema ID, each with whether a local schema rejected it."""


class TruncatedRecord(NamedTuple):
    """A record, possibly truncated, and its original size."""

    record: Scanned
    size: int
    is_whole: bool = True
    cells: Sequence[str | None] = ()

    @classmethod
    def from_record(cls, record: Scanned) -> TruncatedRecord:
        """Wrap a record for the search results, truncating its key, value and headers if it is large."""
        size = size_of(record)
        if size <= MAX_KEPT_BYTES:
            return cls(record, size)
        key = None if record.key is None else record.key[:MAX_KEPT_BYTES]
        value = None if record.value is None else record.value[:MAX_KEPT_BYTES]
        headers = [
            (name[:MAX_SHOWN_CHARS], None if data is None else data[:MAX_SHOWN_CHARS])
            for name, data in record.headers[:MAX_HEADERS]
        ]
        return cls(replace(record, key=key, value=value, headers=headers), size, is_whole=False)

    def row(self, decoder: Decoder, view: str, limit: int = MAX_SHOWN_CHARS, fields: Collection[Field] = ()) -> Row:
        """Decode the record and prepare it for display."""
        record = self.record
        content = DecodedContent(record.topic, record, decoder) if self.is_whole else None
        decoded = {"key": None, "value": None} if content is None else content.decoded
        key = render_content(record.key, view, limit, decoded["key"])
        value = render_content(record.value, view, limit, decoded["value"])
        if not self.is_whole and len(record.value or b"") == MAX_KEPT_BYTES:
            value = value._replace(is_truncated=True)
        headers = [
            (name, texts.PLACEHOLDER if data is None else text(readable_header(name, data)[:limit]) or "")
            for name, data in record.headers[:MAX_HEADERS]
        ]
        columns = self.cells if content is None else cells(fields, content)
        source = letter_source(record)
        plain_parts = {
            part: result is not None
            for part, data in (("key", record.key), ("value", record.value))
            if data is not None and not read_frame(data, part, record.headers)
            if (result := decoded[part]) is None or result.problem
        }
        return Row(
            record.partition,
            record.offset,
            record.timestamp,
            key,
            value,
            headers,
            self.size,
            record.outcome,
            columns,
            Origin.from_headers(record.headers) if source and source.writer == SHARE_GROUP else None,
            source,
            plain_parts,
        )


def letter_source(record: Consumed) -> Source | None:
    """Return the source of a dead letter, or None for other records, such as one that is back in its source topic."""
    source = source_of(record.headers)
    return source if source and source.topic != record.topic else None


def size_of(record: Consumed) -> int:
    """Return the total size in bytes of a record's key, value and headers."""
    headers = sum(len(name) + len(data or b"") for name, data in record.headers)
    return len(record.key or b"") + len(record.value or b"") + headers


class Matcher:
    """The callbacks with which a `Scan` filters records. The filter sees decoded content, if there is any.

    Attributes:
        callbacks: The arguments `is_wanted` and `may_match` of `Scan`.
        problem: Why the first undecodable record was searched as raw bytes, or an empty string.
        warnings: The filter's warnings, each once.
    """

    def __init__(self, search: Filter, decoder: Decoder, topic: str) -> None:
        self._search, self._decoder, self._topic = search, decoder, topic
        self._decodes = bool(decoder) or topic in INTERNAL_TOPICS
        self._has_seen_record = False
        self.callbacks = (
            self._is_wanted if search else None,
            self._may_match if search and not self._decodes else None,
        )
        self.problem = ""
        self.warnings = list(search.warnings)

    def _is_wanted(self, record: Record) -> bool:
        self._has_seen_record = True
        content = DecodedContent(self._topic, record, self._decoder) if self._decodes else None
        self.problem = self.problem or _why_undecoded(record, {} if content is None else content.decoded)
        searched = Content(record) if content is None else content
        is_match = self._search.matches(searched)
        self.warnings += [warning for warning in searched.warnings if warning not in self.warnings]
        return is_match

    def _may_match(self, payload: bytes) -> bool:
        # The first batch is never skipped, so that a topic whose records need a schema is noticed.
        return not self._has_seen_record or self._search.may_match(payload)


# --- Result pages ---


class Result(NamedTuple):
    """One page of search results, and the progress of the scan."""

    rows: list[Row]
    read: int
    total: int
    """The number of offsets that the whole search covers, including those that hold no record.

    `read` is the number of offsets scanned so far.
    """
    found: int
    time_ms: int | None
    next_url: str
    """The URL of the next page, or an empty string at the end of the search."""
    follow: str
    """How the browser loads the next page automatically: "append", "prepend", or "" for not at all."""
    low: str
    high: str
    """The upper end of the scanned offset range in each partition, encoded as a URL parameter.

    `low` is the lower end.
    """
    notices: list[str]
    partitions: int
    is_new_log: bool
    """Whether the offsets on a live tail's earlier pages may now belong to other records."""


class _Start(NamedTuple):
    """Where the scan of one page starts."""

    topic: Topic
    offsets: dict[int, int]
    tail: dict[int, Position]
    """For a live tail, the offsets with the logs that they refer to."""
    jumps: list[Jump]


async def run_search(visit: Visit, search: Search) -> Result:
    """Run a record search and return one page of results.

    A scan stops after `SCAN_TIME_S` seconds. A live tail may first wait for new records. Raises `ClientError`,
    `NodeConnectionError` or ValueError.
    """
    decoder = await visit.console.schemas.decoder(search.topic)
    if search.start_mode == "live" and search.on and "wait" in search.query:
        await _wait_for_records(visit, search)

    fields = search.columns.values()

    def keep(record: Scanned) -> TruncatedRecord:
        kept = TruncatedRecord.from_record(record)
        if kept.is_whole or not fields:
            return kept
        return kept._replace(cells=cells(fields, DecodedContent(search.topic, record, decoder)))  # needs all bytes

    async def attempt() -> tuple[_Start, ScanPage[TruncatedRecord], Matcher]:
        matcher = Matcher(search.filter, decoder, search.topic)
        start = await _find_start(visit.cluster, search)
        async with Scan(
            visit.cluster,
            start.topic,
            keep,
            *matcher.callbacks,
            is_backward=search.is_backward,
            only=search.only,
            fetch_slots=visit.console.scan_slots,
        ) as scan:
            return start, await scan.next_page(start.offsets, ROWS, SCAN_TIME_S), matcher

    start, batch, matcher = await visit.cluster.retry(attempt)
    while await decoder.load_missing():  # the scan has met records that it could not decode yet
        start, batch, matcher = await visit.cluster.retry(attempt)
    topic, start_positions = start.topic, start.offsets
    rows = []
    for kept in interleave(batch.found, lambda kept: kept.record, newest_first=search.is_newest_first):
        row = kept.row(decoder, search.view, fields=fields)
        rows.append(kept.row(decoder, search.view, fields=fields) if await decoder.load_missing() else row)
        await yield_to_loop()  # decoding can be slow, so yield to other requests
    left = sum(_remaining(at, topic.extents.get(index), search.is_backward) for index, at in batch.positions.items())
    read, found = search.read + batch.passed, search.found + len(rows)
    on = format_positions(batch.positions)
    ends = start_positions if search.is_backward else batch.positions
    if search.start_mode == "live":
        next_url, follow = search.url(on=format_positions(ends), log=format_log(topic.id, start.tail)), "prepend"
    else:
        next_url = search.url(on=on, read=read, found=found) if left else ""
        follow = "append" if left and (search.is_filtered or len(rows) < ROWS) else ""
    low, high = (
        (on, format_positions(start_positions)) if search.is_backward else (format_positions(start_positions), on)
    )
    notices = [*batch.damage[:5], *_jump_notices(visit, start.jumps), *_skipped_notices(search, start)]
    notices += matcher.warnings
    if problem := matcher.problem:
        notices.append(f"The search could not decode some records, and searched their raw bytes instead. {problem}")
    is_new_log = any(jump.cause is not Cause.DELETED for jump in start.jumps)
    total = read + left
    return Result(
        rows, read, total, found, batch.time_ms, next_url, follow, low, high, notices, topic.partitions, is_new_log
    )


async def _find_start(cluster: ClusterClient, search: Search) -> _Start:
    """Describe the topic, and return where this page starts. A live tail follows changes of the topic."""
    # A tail's epochs are read before its offsets, so that the next page notices every change that follows.
    metadata = await cluster.topic(search.topic, leading=()) if search.start_mode == "live" else None
    topic = await describe_topic(cluster, search.topic)
    extents = topic.extents
    if search.waits_for_outcomes:
        ends = await positions_at(cluster, topic, LATEST, is_stable=True)
        topic = topic._replace(extents={index: extent._replace(end=ends[index]) for index, extent in extents.items()})
    offsets = await search.positions(cluster, topic)
    if metadata is None:
        return _Start(topic, offsets, {}, [])
    if (metadata.topic_id, len(metadata.partitions)) != (topic.id, topic.partitions):
        return await _find_start(cluster, search)
    wanted = range(min(topic.partitions, MAX_PARTITIONS)) if search.partition is None else [search.partition]
    added = {index: Position(extents[index].start) for index in wanted if index in extents}
    positions = added | search.tail if search.on else {index: Position(at) for index, at in offsets.items()}
    tail, jumps = await continue_tail(cluster, metadata, extents, positions)
    return _Start(topic, {index: position.offset for index, position in tail.items()}, tail, jumps)


def _jump_notices(visit: Visit, jumps: Sequence[Jump]) -> list[str]:
    """Return the notices about a live tail's jumps. The time distinguishes them from those of earlier pages."""
    now = texts.timestamp(visit.cluster.env.clock.time_ms())
    return [*dict.fromkeys(f"At {now}, {jump.notice}" for jump in jumps if jump.cause is not Cause.DELETED)]


def _remaining(at: int, extent: Extent | None, is_backward: bool) -> int:
    return 0 if extent is None else max(at - extent.start if is_backward else extent.end - at, 0)


def missing_partitions_notice(search: Search, topic: Topic) -> str:
    """Return a notice that lists the partitions with an unresponsive leader.

    The notice is empty if all leaders responded.
    """
    requested = range(topic.partitions) if search.partition is None else (search.partition,)
    missing = [index for index in requested if index not in topic.extents]
    noun = "partition" if len(missing) == 1 else "partitions"
    return f"Skipped {noun} {join_first(missing, 5)} because no leader responded." if missing else ""


def deleted_records_notice(firsts: Mapping[int, int], topic: Topic) -> str:
    """Return a notice if a partition now starts after its offset in `firsts`, and otherwise an empty string."""
    later = [
        (index, extent.start)
        for index, extent in topic.extents.items()
        if firsts.get(index, extent.start) < extent.start
    ]
    starts = ", ".join(f"partition {index} starts at offset {start:,}" for index, start in later[:5])
    return f"Some of the requested records have been deleted: {starts}." if later else ""


def _skipped_notices(search: Search, start: _Start) -> list[str]:
    """Return notices about the partitions and offsets that the search skips."""
    topic = start.topic
    notices = [*filter(None, (missing_partitions_notice(search, topic),))]
    firsts = search.on or {index: search.offset for index in topic.extents if search.partition in (None, index)}
    if search.start_mode == "live":
        firsts = {jump.partition: jump.old_offset for jump in start.jumps if jump.cause is Cause.DELETED}
    if (search.on or search.offset) and (deleted := deleted_records_notice(firsts, topic)):
        notices.append(deleted)
    if search.partition is None and len(topic.extents) > MAX_PARTITIONS:
        notices.append(
            f"Only the first {MAX_PARTITIONS} of {topic.partitions:,} partitions are searched. To search one of the "
            "remaining partitions, enter its number."
        )
    return notices


async def _wait_for_records(visit: Visit, search: Search) -> None:
    """Wait up to `TAIL_WAIT_S` seconds for records beyond a live tail's positions, or for a change of its logs."""
    clock = visit.console.cluster.env.clock
    deadline = clock.monotonic() + TAIL_WAIT_S
    while clock.monotonic() < deadline and not await visit.request.is_disconnected():
        start = await visit.cluster.retry(lambda: _find_start(visit.cluster, search))
        ends = {index: extent.end for index, extent in start.topic.extents.items()}
        if start.tail != search.tail or any(ends.get(index, at) > at for index, at in start.offsets.items()):
            return
        await asyncio.sleep(POLL_INTERVAL_S)


def keep_whole(record: Scanned) -> Scanned:
    """Return the record unchanged. Scans use this function when they must not truncate records."""
    return record


async def fetch_record(visit: Visit, name: str, partition: int, offset: int) -> Scanned:
    """Fetch the record at a partition and offset, without truncating it.

    Raises ValueError if the record does not exist, and `ClientError` or `NodeConnectionError` if a request fails.
    """

    async def attempt() -> Scanned | None:
        topic = await describe_topic(visit.cluster, name)
        if partition >= topic.partitions:
            raise no_such_partition(name, partition, range(topic.partitions))
        extent = topic.extents.get(partition)
        if extent is None:
            raise ValueError(f"The leader of partition {partition} is not responding.")
        if extent.end <= extent.start:
            raise ValueError(f"Offset out of range: partition {partition} has no records to read.")
        if not extent.start <= offset < extent.end:
            raise ValueError(
                f"Offset out of range: partition {partition} has offsets {extent.start:,} to {extent.end - 1:,}."
            )
        only = topic._replace(extents={partition: extent._replace(end=offset + 1)})
        async with Scan(visit.cluster, only, keep_whole, fetch_slots=visit.console.scan_slots) as scan:
            found = (await scan.next_page({partition: offset}, 1, SCAN_TIME_S)).found
            return found[0] if found else None

    record = await visit.cluster.retry(attempt)
    if record is None:
        raise ValueError(
            f"There is no record at offset {offset:,}. It was removed by compaction or is a transaction marker."
        )
    return record
