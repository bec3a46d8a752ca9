"""Requests about many partitions, in parts between which others are served."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from copy import copy
from typing import Final, TypeVar

T = TypeVar("T")

PARTITIONS_AT_ONCE: Final = 100


def are_many(topics: Sequence[object], field: str) -> bool:
    """Whether these topics have more partitions than are worked on at once; `field` has a topic's."""
    return sum(len(getattr(topic, field)) for topic in topics) > PARTITIONS_AT_ONCE


def in_parts(topics: Sequence[T], field: str) -> Iterator[list[T]]:
    """The same topics in order, at most `PARTITIONS_AT_ONCE` partitions together; one with more comes several times."""
    together: list[T] = []
    room = PARTITIONS_AT_ONCE
    for topic in topics:
        partitions = getattr(topic, field)
        for first in range(0, len(partitions) or 1, PARTITIONS_AT_ONCE):
            some = partitions[first : first + PARTITIONS_AT_ONCE]
            if together and len(some) > room:
                yield together
                together, room = [], PARTITIONS_AT_ONCE
            part = copy(topic)
            setattr(part, field, some)
            together.append(part)
            room -= len(some)
    yield together
