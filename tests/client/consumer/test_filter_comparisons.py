"""How filters order text and durations, and how a search ignores the layout of a Kafka Connect payload."""

from __future__ import annotations

import json

import pytest

from blumfeld.client.consumer.consumer import Consumed
from blumfeld.client.consumer.filters import Content, Filter
from blumfeld.client.consumer.searchable import Needle
from blumfeld.client.consumer.time_operand import TimeOperand
from tests.client.connect_records import KEY, envelope


def content_of(value):
    return Content(Consumed("t", 0, 0, 0, None, value, ()))


@pytest.mark.parametrize("ascending", [("Z", "a", "ab", "b"), (-1, 0, 2, 10)])
def test_each_operator_agrees_with_the_order_of_the_values(ascending):
    for rank, value in enumerate(ascending):
        content = content_of(json.dumps({"v": value}).encode())
        for other, operand in enumerate(ascending):
            expected = {"<": rank < other, "<=": rank <= other, "=": rank == other}
            expected |= {">=": rank >= other, ">": rank > other, "!=": rank != other}
            assert {sign: Filter(f".v{sign}{operand}").matches(content) for sign in expected} == expected


@pytest.mark.parametrize(
    "ascending",
    [
        pytest.param(["-25:00:00", "-01:00:00", "00:00:00", "01:00:00", "24:00:00", "25:00:00"], id="durations"),
        pytest.param(["2026-02-30", "2026-02-31", "2026-13-01"], id="invalid dates are compared as text"),
    ],
)
def test_a_time_operand_equals_only_itself_and_orders_the_others(ascending):
    for rank, operand in enumerate(ascending):
        orders = [TimeOperand(operand).order_of(shown) for shown in ascending]
        assert orders == [-1] * rank + [0] + [1] * (len(ascending) - rank - 1)


@pytest.mark.parametrize(
    ("text", "is_found"),
    [
        ('"id": 1.50', True),
        ('"id":1.50', True),
        ('{ "ID" :  1.50 ,"day"', True),
        ('"id": 1.51', False),
        ('"id":1 .50', False),
        ('"day": 1.50', False),
    ],
)
def test_a_search_in_a_converted_payload_ignores_only_case_and_layout(text, is_found):
    assert Needle(text).is_in(content_of(KEY), "value") == is_found


@pytest.mark.parametrize("stored", ["2026-06-10T14:00:00Z", "infinity", "-infinity"])
def test_the_warning_about_an_operand_that_is_no_time_gives_a_finite_example(stored):
    content = content_of(envelope({"type": "string", "name": "io.debezium.time.ZonedTimestamp"}, stored))
    Filter("value>yesterday").matches(content)
    assert content.warnings[0].endswith("Use a form such as 2026-03-01T09:00:00.")
