"""Tests how a broker serves fetches below the records that the mode `records` has removed."""

import pytest

from blumfeld.control.client import ControlError
from blumfeld.protocol.batch import RecordBatch
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.frame import decode_response
from blumfeld.protocol.keys import ApiKey
from blumfeld.protocol.primitives import uuid_to_text
from tests.testing.isolation.simulated_suite import simulated_suite, values

OUT_OF_RANGE = ErrorCode.OFFSET_OUT_OF_RANGE


def outcome(response):
    """Return the error of a Fetch response's partition, or the offset of its first record, or None if it has none."""
    assert response.error_code == ErrorCode.NONE
    for partition in (partition for topic in response.responses for partition in topic.partitions):
        if partition.error_code:
            return ErrorCode(partition.error_code).name
        if partition.records:
            return RecordBatch(partition.records).base_offset
    return None


def write_in_a_test(suite, topic="orders"):
    with suite.test() as kafka:
        kafka.produce(topic, "old 0", "old 1")
        kafka.produce(topic, "old 2")


def remove(suite, offsets):
    return suite.brokers[1].control.call("state/remove-records", offsets=offsets)


def id_of(suite, topic):
    return uuid_to_text(suite.partition(topic).topic_id)


@pytest.mark.quick_sample(one_in=2)
@pytest.mark.parametrize("isolation_level", [0, 1])
def test_a_fetch_below_the_removed_records_is_served_from_the_log_start(suite, isolation_level):
    write_in_a_test(suite)
    client = suite.world.connect()

    def fetch_each(*offsets):
        return [outcome(client.fetch(offset, isolation_level=isolation_level)) for offset in offsets]

    with suite.test() as kafka:
        assert fetch_each(0, 2, 3) == [None] * 3
        kafka.produce("orders", "new")
        assert fetch_each(0, 1, 2, 3, 4) == [3, 3, 3, 3, None]
        assert fetch_each(-1, 5) == [OUT_OF_RANGE.name] * 2


@pytest.mark.slow
def test_a_fetch_session_that_stays_at_a_removed_offset_gets_the_new_records(suite):
    client = suite.world.connect()
    with suite.test() as kafka:
        kafka.produce("orders", "old")
        session_id = client.fetch(0, session_epoch=0).session_id
        assert session_id
    with suite.test() as kafka:
        for epoch in (1, 2):
            assert outcome(client.fetch(None, session_id=session_id, session_epoch=epoch)) is None
        kafka.produce("orders", "new")
        assert outcome(client.fetch(None, session_id=session_id, session_epoch=3)) == 1


@pytest.mark.slow
@pytest.mark.parametrize("offset", [0, 3])
@pytest.mark.parametrize("version", [4, 16])
def test_a_parked_fetch_waits_for_the_next_record(suite, offset, version):
    write_in_a_test(suite)
    client = suite.world.connect()
    client.start_fetch(offset, version)
    with suite.test() as kafka:
        assert not client._received
        kafka.produce("orders", "new")
    assert outcome(decode_response(client._received[4:], ApiKey.FETCH, version)[1]) == 3


@pytest.mark.slow
def test_a_fetch_that_is_parked_during_the_removal_gets_no_error(suite):
    client = suite.world.connect()
    with suite.test():
        transaction = suite.raw.transaction()
        transaction.produce("orders", "open")
        partitions = [{"partition": 0, "fetch_offset": 0, "partition_max_bytes": 1000}]
        fields = {"topics": [{"topic_id": "orders", "partitions": partitions}], "isolation_level": 1}
        client.start(ApiKey.FETCH, fields | {"max_wait_ms": 30_000, "min_bytes": 1}, 16)
        assert not client._received
    with suite.test():
        transaction.commit()
    assert outcome(decode_response(client._received[4:], ApiKey.FETCH, 16)[1]) in (None, 1)


@pytest.mark.slow
@pytest.mark.parametrize("end", ["commit", "abort"])
def test_a_transaction_that_spans_two_tests_keeps_its_outcome(suite, end):
    with suite.test():
        transaction = suite.raw.transaction()
        transaction.produce("orders", "old")
    with suite.test() as kafka:
        transaction.produce("orders", "in the transaction")
        kafka.produce("orders", "after it")
        assert kafka.consume("orders", read_committed=True) == []
        getattr(transaction, end)()
        expected = ["in the transaction", "after it"] if end == "commit" else ["after it"]
        for client in (kafka, suite.raw):
            assert values(client.consume("orders", offset=0, read_committed=True)) == expected


@pytest.mark.slow
def test_a_fetch_below_a_tests_own_delete_records_is_out_of_range(suite):
    client = suite.world.connect()
    for first in (0, 2):
        with suite.test() as kafka:
            kafka.produce("orders", "deleted")
            kafka.produce("orders", "kept")
            suite.delete_records("orders", 0, first + 1)
            assert {outcome(client.fetch(offset)) for offset in range(first + 1)} == {OUT_OF_RANGE.name}
            assert outcome(client.fetch(first + 1)) == first + 1


@pytest.mark.slow
def test_a_restarted_broker_still_serves_a_fetch_below_the_removed_records(suite):
    write_in_a_test(suite)
    with suite.test() as kafka:
        suite.restart(1)
        kafka.produce("orders", "new")
        assert outcome(suite.world.connect().fetch(0)) == 3
        assert suite.notes == []


@pytest.mark.slow
def test_followers_remove_the_records_and_each_can_take_over():
    with simulated_suite(brokers=3) as suite:
        suite.kafka.topic("copied", replication_factor=3)
        write_in_a_test(suite, "copied")
        for first, leader in enumerate((1, 2, 3), 3):
            with suite.test() as kafka:
                kafka.move_leader("copied", to=leader)
                kafka.produce("copied", "new")
                assert [record.offset for record in suite.raw.consume("copied", offset=0)] == [first]
        suite.world.pause(1)
        assert [suite.partition("copied", broker).log_start_offset for broker in (1, 2, 3)] == [6] * 3
        assert suite.notes == []

        partitions = [{"partition": 0, "fetch_offset": 0, "partition_max_bytes": 1000}]
        fields = {"replica_id": 1, "topics": [{"topic": "copied", "partitions": partitions}]}
        assert outcome(suite.world.connect(broker=3).send(ApiKey.FETCH, fields, 12)) == OUT_OF_RANGE.name


@pytest.mark.slow
@pytest.mark.parametrize("ends", [3, "3", None, ["3"], [1.0], [True], [None], [[3]], [-1]], ids=repr)
def test_the_endpoint_rejects_other_values_than_offsets(suite, ends):
    suite.kafka.topic("other")
    suite.kafka.produce("other", "kept")
    with pytest.raises(ControlError, match="a list of offsets for each topic ID"):
        remove(suite, {id_of(suite, "other"): [1], id_of(suite, "orders"): ends})
    assert values(suite.raw.consume("other")) == ["kept"]


@pytest.mark.slow
def test_the_endpoint_reports_an_offset_past_the_end_and_skips_no_later_record(suite):
    suite.kafka.produce("orders", "first")
    assert remove(suite, {id_of(suite, "orders"): [2]}) == ["orders-0: OFFSET_OUT_OF_RANGE"]
    suite.kafka.produce("orders", "second", "third")
    assert values(suite.raw.consume("orders", offset=0)) == ["first", "second", "third"]


@pytest.mark.slow
def test_the_endpoint_leaves_internal_topics_and_accepts_partitions_of_other_brokers(suite):
    suite.commit("shop", "orders", 0, 0)
    suite.kafka.produce("orders", "old")
    assert (
        remove(suite, {id_of(suite, "__consumer_offsets"): [1], "unknown": [1], id_of(suite, "orders"): [1, 7]}) == []
    )
    assert suite.partition("__consumer_offsets").log_start_offset == 0
    assert suite.partition("orders").log_start_offset == 1
