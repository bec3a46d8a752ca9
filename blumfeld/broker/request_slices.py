"""Requests about many partitions, in parts between which others are served."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from copy import copy
from typing import TypeVar

from blumfeld.concurrency import budgets

T = TypeVar("T")


def are_many(topics: Sequence[object], field: str) -> bool:
    """Whether these topics have more partitions than are worked on at once; `field` has a topic's."""
    return sum(len(getattr(topic, field)) for topic in topics) > budgets.REQUEST_PARTITIONS


def in_parts(topics: Sequence[T], field: str) -> Iterator[list[T]]:
    """The same topics in order, at most `PARTITIONS_AT_ONCE` partitions together; one with more comes several times."""
    together: list[T] = []
    room = budgets.REQUEST_PARTITIONS
    for topic in topics:
        partitions = getattr(topic, field)
        for first in range(0, len(partitions) or 1, budgets.REQUEST_PARTITIONS):
            some = partitions[first : first + budgets.REQUEST_PARTITIONS]
            if together and len(some) > room:
                yield together
                together, room = [], budgets.REQUEST_PARTITIONS
            part = copy(topic)
            setattr(part, field, some)
            together.append(part)
            room -= len(some)
    yield together
