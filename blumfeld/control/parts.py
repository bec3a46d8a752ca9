"""Find, split and merge the topics and partitions in any request or response.

All Kafka messages keep topics in an array field whose name contains "topic", with the partitions in a nested array. The
caller resolves topic IDs to names. This module does no I/O.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from copy import copy
from typing import Any, Final

from blumfeld.control.fault import Part
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.primitives import ZERO_UUID
from blumfeld.protocol.schema import Request, Struct, StructMeta

NameOf = Callable[[bytes], str | None]
"""A function that returns the name for a topic ID, or None if the ID is unknown."""
Chosen = Callable[[str, "int | None"], bool]

_TOPIC: Final = ("name", "topic", "topic_name")
_INDEX: Final = ("partition_index", "index", "partition", "partition_id")
_OF_ALL: Final = frozenset({ApiKey.METADATA, ApiKey.OFFSET_FETCH})
"""The APIs in which a null topic list means all topics."""


def asked(request: Request, name_of: NameOf) -> Iterator[Part] | None:
    """Return the partitions that a request names, or None if it covers all topics."""
    if request.KEY in _OF_ALL and getattr(request, "topics", ()) is None:
        return None
    return _asked(request, name_of)


def _asked(struct: Struct, name_of: NameOf) -> Iterator[Part]:
    for name, entries in _lists(struct):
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
                yield from _asked(entry, name_of)


def parted(request: Request, chosen: Chosen, name_of: NameOf) -> tuple[Request | None, Request | None]:
    """Split a request into one for the selected partitions and one for the rest. An empty half is None."""
    taken, left = copy(request), copy(request)
    is_any_taken = is_any_left = False
    for field, entries in _lists(request):
        if "topic" not in field:
            continue
        ours, others = [], []
        for entry in entries:
            mine, other = _parted(entry, chosen, name_of)
            ours += mine
            others += other
        setattr(taken, field, ours)
        setattr(left, field, others)
        is_any_taken, is_any_left = is_any_taken or bool(ours), is_any_left or bool(others)
    return taken if is_any_taken else None, left if is_any_left else None


def _parted(entry: Any, chosen: Chosen, name_of: NameOf) -> tuple[list[Any], list[Any]]:
    if isinstance(entry, str):
        return ([entry], []) if chosen(entry, None) else ([], [entry])
    topic = _name(entry, name_of)
    field, partitions = _partitions(entry)
    if topic is None:
        return [], [entry]
    if not partitions:
        return ([entry], []) if chosen(topic, None) else ([], [entry])
    both = []
    for is_ours in True, False:
        some = [each for each in partitions if chosen(topic, index_of(each)) == is_ours]
        part = copy(entry)
        setattr(part, field, some)
        both.append([part] if some else [])
    return both[0], both[1]


def joined(answer: Any, other: Any) -> Any:
    """Merge the topics and partitions of `other` into `response` and return it."""
    for field, entries in _lists(other):
        there = getattr(answer, field)
        known = {_key(entry): entry for entry in there if isinstance(entry, Struct)}
        for entry in entries:
            same = known.get(_key(entry)) if isinstance(entry, Struct) else None
            name, partitions = _partitions(entry)
            if same is None or not partitions:
                there.append(entry)
            else:
                setattr(same, name, [*getattr(same, name), *partitions])
    return answer


def answered(answer: Struct, name_of: NameOf) -> Iterator[tuple[str, Any, list[Any]]]:
    """Yield the name, the struct and the partition structs of each topic in a response."""
    for _, entries in _lists(answer):
        for entry in entries:
            if not isinstance(entry, Struct):
                break
            field, partitions = _partitions(entry)
            topic = _name(entry, name_of) if field else None
            if topic is not None:
                yield topic, entry, partitions
            elif not field:
                yield from answered(entry, name_of)


def _lists(struct: Struct) -> Iterator[tuple[str, Any]]:
    for field in type(struct).fields:
        if field.is_array and "forgotten" not in field.name:
            yield field.name, getattr(struct, field.name) or ()


def _partitions(entry: Any) -> tuple[str, list[Any]]:
    """Return the name and value of a topic struct's partition array. The name is empty if there is no such field."""
    for field in type(entry).fields if isinstance(type(entry), StructMeta) else ():
        if field.is_array and "partition" in field.name:
            return field.name, getattr(entry, field.name) or []
    return "", []


def index_of(partition: Any) -> int:
    """Return the partition index of a partition struct or a plain index."""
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
