"""The page that sends a dead letter back to its source topic.

Invariant: a record without a value is sent only if the original still exists and has no value either.
"""

from __future__ import annotations

from dataclasses import replace
from hashlib import sha256
from typing import NamedTuple

from starlette.responses import Response

from blumfeld.client.consumer.scan import Scanned
from blumfeld.client.dead_letter_source import SHARE_GROUP, Source, without_error_headers
from blumfeld.client.producing import Message
from blumfeld.console.failures import CLUSTER_ERRORS
from blumfeld.console.page import Page
from blumfeld.console.pages.messages import record_row
from blumfeld.console.pages.produce import chosen_partition, produce
from blumfeld.console.search import fetch_record, letter_source
from blumfeld.console.visit import Visit

page = Page("", "/topics/{topic}/messages/{partition}/{offset}/replay")


class Replay(NamedTuple):
    """The record to send, and a sentence that says where it was read."""

    source: Source
    record: Scanned
    note: str

    @property
    def digest(self) -> str:
        """A hash with which the form proves that the user has seen this content."""
        return sha256(repr((self.record.key, self.record.value, list(self.record.headers))).encode()).hexdigest()


async def _requested_replay(visit: Visit) -> Replay:
    """Return the record to send for the dead letter in the URL. Raises ValueError if its content is unknown."""
    letter = await fetch_record(visit, visit.path["topic"], visit.path["partition"], visit.path["offset"])
    source = letter_source(letter)
    if source is None:
        raise ValueError("This record is not a dead letter: its headers name no source. Use Produce a copy instead.")
    note = f"This is the dead letter's copy, without the headers that its writer ({source.writer}) added."
    if not letter.value or source.writer == SHARE_GROUP:  # a share group never copies headers
        try:
            return Replay(source, await _original(visit, letter, source), "This is the original record.")
        except (*CLUSTER_ERRORS, ValueError) as error:
            reason = f"{source.topic} {source.partition}/{source.offset} cannot be used: {str(error).rstrip('.')}."
            if not letter.value:
                raise ValueError(
                    f"Nothing was replayed. The dead letter has no copy of the value, and the original in {reason} "
                    "If you know which record to send, use Produce a record or Produce a copy."
                ) from None
            note = f"This is the dead letter's copy, which lacks the original's headers. The original in {reason}"
    return Replay(source, replace(letter, headers=without_error_headers(letter.headers)), note)


async def _original(visit: Visit, letter: Scanned, source: Source) -> Scanned:
    """Fetch a letter's original. Raises ValueError if another record has its offset, as in a recreated topic."""
    record = await fetch_record(visit, source.topic, source.partition, source.offset)
    if letter.key not in (None, record.key) or (letter.value and letter.value != record.value):
        raise ValueError("the record there differs from the dead letter, so the topic may have been recreated")
    if not letter.value and record.timestamp > letter.timestamp:
        raise ValueError(
            "the record there is newer than the dead letter, so the topic was recreated or a producer's clock is ahead"
        )
    return record


@page.get("/topics/{topic}/messages/{partition:int}/{offset:int}/replay")
async def confirm(visit: Visit) -> Response:
    """Show the record that a replay sends, and a form for its destination."""
    replay = await _requested_replay(visit)
    row = await record_row(visit, replay.record)
    return visit.render("replay.html", topic=visit.path["topic"], replay=replay, row=row)


@page.post("/topics/{topic}/messages/{partition:int}/{offset:int}/replay", on=confirm)
async def send(visit: Visit) -> Response:
    """Produce the record with the current time, and redirect to its page."""
    replay, name = await _requested_replay(visit), visit.form["topic"].strip()
    if visit.form["digest"] != replay.digest:
        raise ValueError("Nothing was replayed, because the record to send has changed. Check it and replay again.")
    if not name:
        raise ValueError("Enter the topic to replay the record to.")
    record = replay.record
    message = Message(record.value, record.key, record.headers, None, await chosen_partition(visit, name))
    return await produce(visit, name, message)
