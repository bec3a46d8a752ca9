"""Tests of the extras that `every_platform.py` does not use. They run with the lowest version of each library."""

import importlib

import pytest

from blumfeld.coordinator.patterns import matcher

PROTOBUF = """
syntax = "proto3";
import "google/type/money.proto";
message Order { string item = 1; google.type.Money price = 2; }
"""
JSON_SCHEMA = {"type": "object", "properties": {"item": {"type": "string"}}, "required": ["item"]}


def test_protobuf_records(kafka, kafka_registry):
    kafka_registry.register("orders-value", PROTOBUF)
    kafka.produce("orders", {"item": "tea", "price": {"nanos": 5}})
    kafka.assert_produced("orders", {"item": "tea", "price": {"nanos": 5}})


def test_json_schema_records(kafka, kafka_registry):
    kafka_registry.register("bills-value", JSON_SCHEMA)
    kafka.produce("bills", {"item": "tea"})
    assert kafka.consume("bills", decode=True)[0].value == {"item": "tea"}
    with pytest.raises(ValueError, match="item"):
        kafka.produce("bills", {"item": 5})


def test_a_subscription_pattern_that_needs_re2():
    matches = matcher(r"(?<env>\p{Latin}+)\.eu")
    assert matches("dev.eu")
    assert not matches("42.eu")


@pytest.mark.parametrize("module", ["processes", "dependencies.tables"])
def test_crash_test_can_import_psutil_and_psycopg(module):
    assert importlib.import_module(f"blumfeld.checks.crash.{module}")
