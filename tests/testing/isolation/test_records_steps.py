"""Tests the bookkeeping of the mode `records`: which step counts which records and topics as the test's own."""

from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from blumfeld.client.errors import RequestFailed
from blumfeld.protocol.errors import ErrorCode
from blumfeld.registry import SCHEMAS_TOPIC
from blumfeld.testing.isolation import MODES, RECORDS, TOPICS, records_mode
from blumfeld.testing.isolation.end_offsets import read_end_offsets
from blumfeld.testing.isolation.mode import Circumstances, IsolationFailed
from blumfeld.testing.isolation.records_mode import RecordsMode
from blumfeld.testing.kafka import connection_of
from tests.testing.isolation.simulated_suite import values


def end_offsets(suite, *, skips_offline=False):
    connection = connection_of(suite.raw)
    found = connection.run(read_end_offsets(connection.client, skips_offline=skips_offline))
    return {key.name: ends for key, ends in found.items()}


def take_offline(monkeypatch, client, topic, responses):
    """Report no leader for partition 0 of a topic in the next Metadata responses."""
    metadata, remaining = client.metadata, iter(range(responses))

    async def without_leader(*arguments, **options):
        response = await metadata(*arguments, **options)
        if next(remaining, None) is not None:
            next(each for each in response.topics if each.name == topic).partitions[0].leader_id = -1
        return response

    monkeypatch.setattr(client, "metadata", without_leader)


@pytest.mark.slow
def test_the_end_offsets_leave_out_internal_topics_and_that_of_the_registry(suite):
    suite.commit("shop", "orders", 0, 0)
    suite.raw.produce(SCHEMAS_TOPIC, "schema")
    suite.raw.produce(suite.raw.topic("stock", partitions=2), "tea", partition=1)
    assert end_offsets(suite) == {"orders": {0: 0}, "stock": {0: 0, 1: 1}}


def test_a_partition_without_a_leader_is_awaited_or_skipped(suite, monkeypatch):
    for skips_offline, ends in [(True, {}), (False, {0: 0})]:
        take_offline(monkeypatch, connection_of(suite.raw).client, "orders", 1)
        assert end_offsets(suite, skips_offline=skips_offline) == {"orders": ends}


async def test_a_leader_can_have_the_node_id_0():
    topic = SimpleNamespace(name="orders", topic_id=b"1", is_internal=False, partitions=[Mock(leader_id=0)])
    client = AsyncMock(retry=lambda attempt: attempt())
    client.metadata.return_value.topics, client.broker.return_value.topics = [topic], []
    await read_end_offsets(client, skips_offline=True)
    assert client.broker.call_args.args[0] == 0


@pytest.mark.slow
def test_the_end_offsets_are_read_again_after_an_error_of_a_partition(suite, monkeypatch):
    client, errors = connection_of(suite.raw).client, [ErrorCode.NOT_LEADER_OR_FOLLOWER]
    send = client.broker

    async def failing(*arguments):
        response = await send(*arguments)
        if errors:
            response.topics[0].partitions[0].error_code, response.topics[0].partitions[0].offset = errors.pop(), -1
        return response

    monkeypatch.setattr(client, "broker", failing)
    assert end_offsets(suite) == {"orders": {0: 0}}


def test_an_external_cluster_hides_all_earlier_records_and_deletes_none(suite, monkeypatch):
    connection = connection_of(suite.kafka)
    mode = RecordsMode(connection.view, lambda: nullcontext(connection))
    suite.raw.produce("orders", "of an earlier run")
    for value in ("first", "second"):
        with mode.isolated():
            suite.kafka.produce("orders", value)
            assert values(suite.kafka.consume("orders")) == [value]
            take_offline(monkeypatch, connection.client, "orders", 1)
        with mode.isolated():
            take_offline(monkeypatch, connection.client, "orders", 1)
    with mode.isolated():
        assert (suite.kafka.consume("orders"), mode.explain_failure()) == ([], [])
    assert (len(suite.raw.consume("orders")), suite.notes) == (3, [])


@pytest.mark.quick_sample(one_in=3)
@pytest.mark.parametrize("follows_test", [False, True])
@pytest.mark.parametrize("has_begun", [False, True])
def test_a_test_that_requests_the_cluster_late_keeps_records_that_may_be_its_own(suite, has_begun, follows_test):
    suite.isolation.share(MODES)
    steps, view = suite.isolation.modes[RECORDS], connection_of(suite.kafka).view
    view.hides = False
    suite.raw.produce("orders", "tea")
    steps.prepare(Circumstances(follows_test, owned_ms=[] if has_begun else None))
    assert view.hides
    assert len(suite.kafka.consume("orders")) == (has_begun and follows_test)
    generated = suite.kafka.topic()
    steps.clean_up()
    assert (generated in suite.raw.topics()) != has_begun, "a test that has begun owns its generated topics"


@pytest.mark.slow
def test_a_cluster_that_the_test_framework_does_not_know_is_prepared_at_its_first_use(suite):
    steps = suite.isolation.modes[RECORDS]
    suite.raw.produce("orders", "seeded")
    for expected in (["seeded"], []):
        steps.use(suite.kafka, keeps_existing=False)
        assert values(suite.kafka.consume("orders")) == expected
        suite.kafka.produce("orders", "own")
        steps.use(suite.kafka, keeps_existing=False)
        assert values(suite.kafka.consume("orders")) == [*expected, "own"]
        steps.end_test(is_open_to_all=False)
        suite.raw.produce("orders", "between two tests")


def test_a_test_that_has_not_begun_removes_no_records(suite):
    suite.isolation.share(MODES)
    suite.raw.produce("orders", "tea")
    suite.isolation.modes[RECORDS].end_test(is_open_to_all=False)
    assert values(suite.raw.consume("orders")) == ["tea"]


@pytest.mark.slow
def test_nested_wider_fixtures_keep_their_records_and_generated_topics(suite):
    with suite.test() as kafka:
        kafka.topic()
        with suite.wider_fixture():
            outer = kafka.topic()
            kafka.produce(outer, "outer")
            with suite.wider_fixture():
                inner = kafka.topic()
                kafka.produce(inner, "inner")
        kafka.topic()
    with suite.test() as kafka:
        assert {name: values(kafka.consume(name)) for name in kafka.topics()} == {
            "orders": [],
            outer: ["outer"],
            inner: ["inner"],
        }


@pytest.mark.slow
def test_a_written_topic_can_be_deleted_after_a_wider_fixture(suite):
    with suite.test() as kafka:
        kafka.produce("stock", "tea")
        with suite.wider_fixture():
            pass
        kafka.delete_topic("stock")
    assert connection_of(kafka).view.starts == {}


@pytest.mark.slow
def test_a_generated_topic_that_cannot_be_deleted_loses_its_records(suite, monkeypatch):
    error = RequestFailed(ErrorCode.TOPIC_DELETION_DISABLED, "deleting")
    monkeypatch.setattr(connection_of(suite.kafka).client, "delete_topic", Mock(side_effect=error))
    with suite.test() as kafka:
        topic = kafka.topic()
        kafka.produce(topic, "tea")
    assert suite.raw.consume(topic) == []


@pytest.mark.slow
def test_the_brokers_delete_before_each_test_but_after_one_only_if_it_has_written(suite):
    with suite.test() as kafka:
        kafka.produce(kafka.topic("stock", partitions=3), "tea", partition=1)
    control = suite.brokers[1].control
    control.call = Mock(wraps=control.call)
    with suite.test():
        pass
    [offsets] = [call.kwargs["offsets"] for call in control.call.call_args_list if "offsets" in call.kwargs]
    assert list(offsets.values()) == [[0, 1]]


@pytest.mark.slow
def test_a_failure_of_any_kind_to_read_the_offsets_fails_only_the_next_test(suite, monkeypatch):
    with suite.test():
        monkeypatch.setattr(records_mode, "read_end_offsets", Mock(side_effect=LookupError("raised by a mock")))
        with suite.wider_fixture():
            pass
    with pytest.raises(IsolationFailed, match="could not be read: raised by a mock"), suite.test():
        pass


@pytest.mark.slow
def test_a_topic_is_reported_for_its_lost_seeds_only_while_it_exists_and_only_for_seeds(suite):
    for topic in ("orders", "stock"):
        suite.raw.produce(topic, "seeded")
    with suite.test() as kafka:
        kafka.produce("orders", "own")
        kafka.produce("stock", "own")
    with suite.test() as kafka:
        assert len(suite.report()) == 2
        kafka.delete_topic("stock")
    with suite.test():
        assert ["of orders" in line for line in suite.report()] == [True]


@pytest.mark.slow
def test_a_partition_that_a_restore_has_emptied_has_no_seeds_to_lose(suite):
    with suite.test(TOPICS):
        suite.snapshot()
    with suite.test(wider_fixture=lambda: suite.raw.produce("orders", "seeded")) as kafka:
        suite.restore()
        kafka.produce("orders", "own")
    with suite.test():
        assert suite.report() == []


@pytest.mark.slow
def test_seeds_that_a_restore_has_brought_back_can_be_lost_again(suite):
    suite.raw.produce("orders", "seeded")
    for _ in range(2):
        with suite.test() as kafka:
            suite.restore("pytest-baseline")
            assert suite.report() == []
            kafka.produce("orders", "own")
        with suite.test():
            assert len(suite.report()) == 1


def test_a_restore_recognizes_only_a_limited_number_of_seeded_states(suite, monkeypatch):
    monkeypatch.setattr(records_mode, "MAX_SEEDED_STATES", 1)
    suite.raw.produce("orders", "first")
    with suite.test(wider_fixture=lambda: suite.raw.produce("stock", "second")) as kafka:
        suite.snapshot()
        for topic in ("orders", "stock"):
            kafka.produce(topic, "own")
    with suite.test():
        suite.restore()
    with suite.test() as kafka:
        assert (values(kafka.consume("orders")), values(kafka.consume("stock"))) == (["first"], [])


@pytest.mark.slow
def test_the_live_clients_are_reported_only_during_the_test_and_up_to_twenty_lines(suite, monkeypatch):
    lines = [f"client {number}" for number in range(20)]
    monkeypatch.setattr("blumfeld.control.client_activity.remove_departed", lambda _: lines)
    suite.isolation.share(MODES)
    steps = suite.isolation.modes[RECORDS]
    steps.prepare(Circumstances(follows_test=True))
    assert suite.report() == lines
    steps.end_test(is_open_to_all=False)
    assert suite.report() == []
