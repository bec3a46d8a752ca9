"""Find, split and merge the topics and partitions in any request or response.

All Kafka messages keep topics in an array field whose name contains "topic", with the partitions in a nested array. The
caller resolves topic IDs to names. This module does no I/O.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from copy import copy
from typing import Any, Final

from blumfeld.control.injection.fault import PartitionRef
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.primitives import ZERO_UUID
from blumfeld.protocol.schema import Request, Struct

NameOf = Callable[[bytes], str | None]
"""A function that returns the name for a topic ID, or None if the ID is unknown."""
Selector = Callable[[str, "int | None"], bool]

_TOPIC: Final = ("name", "topic", "topic_name")
_INDEX: Final = ("partition_index", "index", "partition", "partition_id")
_ALL_TOPICS_APIS: Final = frozenset({ApiKey.METADATA, ApiKey.OFFSET_FETCH})
"""The APIs in which a null topic list means all topics."""


def request_partitions(request: Request, name_of: NameOf) -> Iterator[PartitionRef] | None:
    """Return the partitions that a request names, or None if it covers all topics."""
    if request.KEY in _ALL_TOPICS_APIS and getattr(request, "topics", ()) is None:
        return None
    return _struct_partitions(request, name_of)


def _struct_partitions(struct: Struct, name_of: NameOf) -> Iterator[PartitionRef]:
    for name, entries in _array_fields(struct):
        for entry in entries:
            if isinstance(entry, str):
                if "topic" in name and "regex" not in name:
                    yield entry, None
            elif "topic" in name:
                topic = _name(entry, name_of)
                if topic is not None:
                    partitions = _partitions(entry)[1]
                    yield from ((topic, index_of(partition)) for partition in partitions)
                    if not partitions:
                        yield topic, None
            elif isinstance(entry, Struct):
                yield from _struct_partitions(entry, name_of)


def split_request(request: Request, is_selected: Selector, name_of: NameOf) -> tuple[Request | None, Request | None]:
    """Split a request into two: one with the selected partitions, and one with all others.

    If either of the two requests would have no partitions, None is returned in its place.
    """
    selected, rest = copy(request), copy(request)
    has_selected = has_rest = False
    for field, entries in _array_fields(request):
        if "topic" not in field:
            continue
        selected_entries, others = [], []
        for entry in entries:
            matching, other = _split_topic(entry, is_selected, name_of)
            selected_entries += matching
            others += other
        setattr(selected, field, selected_entries)
        setattr(rest, field, others)
        has_selected, has_rest = has_selected or bool(selected_entries), has_rest or bool(others)
    return selected if has_selected else None, rest if has_rest else None


def _split_topic(entry: Any, is_selected: Selector, name_of: NameOf) -> tuple[list[Any], list[Any]]:
    if isinstance(entry, str):
        return ([entry], []) if is_selected(entry, None) else ([], [entry])
    topic = _name(entry, name_of)
    field, partitions = _partitions(entry)
    if topic is None:
        return [], [entry]
    if not partitions:
        return ([entry], []) if is_selected(topic, None) else ([], [entry])
    halves = []
    for is_match in True, False:
        subset = [partition for partition in partitions if is_selected(topic, index_of(partition)) == is_match]
        part = copy(entry)
        setattr(part, field, subset)
        halves.append([part] if subset else [])
    return halves[0], halves[1]


def merge_responses(response: Any, other: Any) -> Any:
    """Merge the topics and partitions of `other` into `response`, and return `response`."""
    for field, entries in _array_fields(other):
        entries_so_far = getattr(response, field)
        known = {_key(entry): entry for entry in entries_so_far if isinstance(entry, Struct)}
        for entry in entries:
            same = known.get(_key(entry)) if isinstance(entry, Struct) else None
            name, partitions = _partitions(entry)
            if same is None or not partitions:
                entries_so_far.append(entry)
            else:
                setattr(same, name, [*getattr(same, name), *partitions])
    return response


def response_topics(response: Struct, name_of: NameOf) -> Iterator[tuple[str, Any, list[Any]]]:
    """Yield (topic name, topic struct, partition structs) for each topic in a response."""
    for _, entries in _array_fields(response):
        for entry in entries:
            if not isinstance(entry, Struct):
                break
            field, partitions = _partitions(entry)
            topic = _name(entry, name_of) if field else None
            if topic is not None:
                yield topic, entry, partitions
            elif not field:
                yield from response_topics(entry, name_of)


def _array_fields(struct: Struct) -> Iterator[tuple[str, Any]]:
    for field in type(struct).fields:
        if field.is_array and "forgotten" not in field.name:
            yield field.name, getattr(struct, field.name) or ()


def _partitions(entry: Any) -> tuple[str, list[Any]]:
    """Return the name and value of a topic struct's partition array. The name is empty if there is no such field."""
    for field in type(entry).fields if isinstance(entry, Struct) else ():
        if field.is_array and "partition" in field.name:
            return field.name, getattr(entry, field.name) or []
    return "", []


def index_of(partition: Any) -> int:
    """Return the index of a partition that is given either as a struct or as an integer."""
    if isinstance(partition, int):
        return partition
    return next(int(getattr(partition, name)) for name in _INDEX if hasattr(partition, name))


def _name(entry: Any, name_of: NameOf) -> str | None:
    for name in _TOPIC:
        if found := getattr(entry, name, None):
            return str(found)
    topic_id = getattr(entry, "topic_id", ZERO_UUID)
    return None if topic_id == ZERO_UUID else name_of(topic_id)


def _key(entry: Any) -> tuple[object, ...]:
    return tuple(getattr(entry, name, None) for name in (*_TOPIC, "topic_id"))
