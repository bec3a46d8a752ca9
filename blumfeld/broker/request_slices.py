"""Split requests with many partitions into parts, so that other requests can run in between."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from copy import copy
from typing import TypeVar

from blumfeld.concurrency import budgets

T = TypeVar("T")


def has_many_partitions(topics: Sequence[object], field: str) -> bool:
    """Return whether a request has so many partitions that it must be processed in several parts.

    `field` is the name of the attribute that lists each topic's partitions.
    """
    return sum(len(getattr(topic, field)) for topic in topics) > budgets.REQUEST_PARTITIONS


def split_by_partitions(topics: Sequence[T], field: str) -> Iterator[list[T]]:
    """Yield the topics in order, in parts of at most `budgets.REQUEST_PARTITIONS` partitions."""
    group: list[T] = []
    remaining = budgets.REQUEST_PARTITIONS
    for topic in topics:
        partitions = getattr(topic, field)
        for first in range(0, len(partitions) or 1, budgets.REQUEST_PARTITIONS):
            batch = partitions[first : first + budgets.REQUEST_PARTITIONS]
            if group and len(batch) > remaining:
                yield group
                group, remaining = [], budgets.REQUEST_PARTITIONS
            part = copy(topic)
            setattr(part, field, batch)
            group.append(part)
            remaining -= len(batch)
    yield group
