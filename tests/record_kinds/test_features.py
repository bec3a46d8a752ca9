"""Tests that every reader and every copy gives a record the meaning that confluent-kafka's deserializers give it.

A feature that filters, compares, exports or copies records needs a row in `TABLE`. The audit, chaos mode and `dump-log`
have none, because they use no schemas.
"""

from __future__ import annotations

import json
from decimal import Decimal

import pytest

from blumfeld.console import visit
from blumfeld.testing import Cluster
from tests.record_kinds import data_set
from tests.record_kinds import features as f

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def source(tmp_path_factory):
    with Cluster(registry=True) as cluster, pytest.MonkeyPatch.context() as patch:
        patch.setattr(visit, "READ_TIMEOUT_MS", data_set.TIMEOUT_S * 1000)
        data_set.create_topics(cluster)
        with data_set.written(cluster):
            yield f.Source(cluster, tmp_path_factory.mktemp("records"))


# --- Which records a feature must return ---


def everything(source):
    return source.records


def committed(source):
    return source.committed


def records(condition):
    return lambda source: list(filter(condition, source.records))


def orders(condition):
    return records(lambda record: record.value is not None and condition(record.value))


unpaid = orders(lambda order: not order["paid"])
free = orders(lambda order: order["cents"] == 0)
at_table_0 = records(lambda record: record.key == {"table": 0})
tombstones = records(lambda record: record.value is None)
emptiest = records(lambda record: record.value in (None, data_set.order()))  # for features that need pages per record


# --- What it must preserve of each ---


def position(record):
    return record.position


def meaning(record):
    return *record.position, record.key, record.value


def copy(record):
    return record.topic, record.partition, record.key, record.value


def exact_copy(record):
    return *copy(record), record.raw, record.headers


def copy_with_same_key(record):
    """Compaction and partitioners compare the bytes of keys."""
    return *copy(record), record.raw["key"]


def compared_fields(record):
    return record.topic, *(record.value and json.dumps(record.value[name]) for name in ("cents", "paid"))


SEARCHES = {
    ".paid=false": unpaid,
    ".cents=0": free,
    ".cents<200": orders(lambda order: order["cents"] < 200),
    '.item=""': orders(lambda order: order["item"] == ""),
    ".price=4.5": orders(lambda order: order["price"] == Decimal("4.5")),
    ".price>=0 .price!=10": orders(lambda order: 0 <= order["price"] != 10),
    ".guests.vip=false": orders(lambda order: {"vip": False} in order["guests"]),
    "key.table=0": at_table_0,
    "THÉ": orders(lambda order: "thé" in order["item"]),
    "value=null": tombstones,
}
WITH_LATEST_SCHEMA = "--registry {registry} --value-schema {topic}-value"
TABLE = {
    # name: (feature and arguments, records, what is preserved)
    "consume --json": ([f.consume], everything, meaning),
    "consume --read-committed": ([f.consume, "--read-committed"], committed, meaning),
    "consume --format": ([f.consume_format], everything, meaning),
    **{f"consume --where {text}": ([f.consume_where, text], found, position) for text, found in SEARCHES.items()},
    "consume --tail": ([f.consume_where, ".paid=false", ["--tail=100"]], unpaid, position),
    "consume --group": ([f.consume, "--group=billing", "--no-follow"], everything, meaning),
    "kafka-console-consumer": ([f.kafka_console_consumer], committed, position),
    "produce, raw export": ([f.produce, f.export, ""], everything, exact_copy),
    "produce --registry, console export": ([f.produce, f.console_export], everything, exact_copy),
    "produce --registry, decoded export": ([f.produce, f.decoded_export], everything, exact_copy),
    "produce --registry, edited export": ([f.produce, f.export_without_bytes], everything, copy_with_same_key),
    "produce --value-schema": ([f.produce, f.decoded_export, WITH_LATEST_SCHEMA], everything, copy_with_same_key),
    "produce, dead letters": ([f.replay], everything, exact_copy),
    "clone --to": ([f.clone_to], committed, exact_copy),
    "clone --save": ([f.clone_save], committed, exact_copy),
    "seed": ([f.seed], everything, exact_copy),
    "snapshot": ([f.snapshot, "read_uncommitted"], everything, exact_copy),
    "snapshot, transactions": ([f.snapshot, "read_committed"], committed, meaning),
    **{f"console search {text}": ([f.console_search, text], found, position) for text, found in SEARCHES.items()},
    "console, aborted": ([f.console_search, "", "aborted"], orders(lambda order: order["item"] == "cake"), position),
    "console, pending": ([f.console_search, "", "pending"], orders(lambda order: order["item"] == "wine"), position),
    "console CSV": ([f.console_csv], everything, meaning),
    "console copy": ([f.console_copy, emptiest], emptiest, exact_copy),
    "console replay": ([f.console_replay, emptiest], emptiest, exact_copy),
    "kafka.consume": ([f.kit_consume, False], everything, meaning),
    "kafka.consume, committed": ([f.kit_consume, True], committed, meaning),
    "kafka.produce": ([f.kit_produce], everything, copy),
    "assert_produced, equal": ([f.kit_match_each], everything, position),
    "assert_produced, partial": ([f.kit_match, {"value": {"paid": False}, "partial": True}], unpaid, position),
    "assert_produced, predicate": (
        [f.kit_match, {"value": lambda order: order is not None and order["cents"] == 0}],
        free,
        position,
    ),
    "assert_produced, key": ([f.kit_match, {"key": {"table": 0}}], at_table_0, position),
    "assert_produced, committed": ([f.kit_match, {"read_committed": True}], committed, position),
    "crash-test, effects": ([f.crash_test_effects], committed, compared_fields),
    "crash-test, raw input": ([f.crash_test_input, f.export], everything, exact_copy),
    "crash-test, decoded input": ([f.crash_test_input, f.decoded_export], everything, exact_copy),
}


def test_the_data_set_has_an_aborted_and_an_open_transaction(source):
    assert len(source.records) == len(data_set.WRITES) * len(data_set.TOPICS)
    hidden = {record.value["item"] for record in source.records if record not in source.committed}
    assert hidden == {"cake", "wine", "bread"}


@pytest.mark.parametrize("name", TABLE)
def test_a_feature_agrees_with_the_deserializers(source, name):
    (feature, *arguments), select, preserved = TABLE[name]
    expected = select(source)
    assert {record.topic for record in expected} == set(data_set.TOPICS), "the row must cover each kind of topic"
    found = [preserved(item) if isinstance(item, data_set.Record) else item for item in feature(source, *arguments)]
    assert found == list(map(preserved, expected))
