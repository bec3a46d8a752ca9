"""Decoding the assignments of classic members."""

import pytest

from blumfeld.coordinator.group.consumer.protocol import assigned_topics

ORDERS_3 = b"\0\6orders" + b"\0\0\0\1" + b"\0\0\0\3"
NO_USERS = b"\0\5users" + b"\0\0\0\0"
ASSIGNMENT = b"\0\0" + b"\0\0\0\2" + ORDERS_3 + NO_USERS + b"\xff\xff\xff\xff"


def test_assigned_topics_are_those_with_partitions() -> None:
    assert assigned_topics(ASSIGNMENT) == {"orders"}


@pytest.mark.parametrize("length", [0, 1, 10])
def test_truncated_assignment_has_no_topics(length) -> None:
    assert assigned_topics(ASSIGNMENT[:length]) == set()
