"""Tests the steps that concern all modes: blocks of `Cluster.isolated`, restarts, seeds and closed clients."""

from contextlib import nullcontext, suppress
from unittest.mock import Mock

import pytest

from blumfeld.control.client import ControlError
from blumfeld.testing.isolation import MODES, RECORDS, RESET, TOPICS, cluster_isolation
from blumfeld.testing.isolation.cluster_isolation import Isolation
from blumfeld.testing.isolation.mode import Circumstances, IsolationFailed
from blumfeld.testing.kafka import connection_of
from tests.testing.isolation.simulated_suite import NOTIFICATION_WAIT_S, values

BLOCK_MODES = pytest.mark.parametrize("mode", [TOPICS, RECORDS])


def test_a_block_rejects_other_modes():
    isolation = Isolation(Mock(), Mock(), Mock(), Mock())
    with pytest.raises(ValueError, match=r"got 'reset': call reset\(\) before each test instead$"):
        isolation.isolated(RESET)
    with pytest.raises(ValueError, match=r"expected 'topics' or 'records', got 'all'$"):
        isolation.isolated("all")


@pytest.mark.slow
@BLOCK_MODES
def test_a_block_starts_a_stopped_cluster_and_cleans_up_even_if_it_fails(suite, mode):
    suite.raw.produce("orders", "seeded")
    for _ in range(2):
        suite.stop()
        with suppress(LookupError), suite.isolation.isolated(mode):
            assert suite.state.is_serving
            assert values(suite.kafka.consume("orders")) == ["seeded"]
            suite.kafka.topic()
            suite.kafka.produce("stock", "tea")
            suite.stop()
            raise LookupError
        assert suite.raw.topics() == (["orders"] if mode == TOPICS else ["orders", "stock"])
        assert not connection_of(suite.kafka).view.hides
    if mode == RECORDS:
        assert suite.raw.consume("stock") == []


@pytest.mark.quick_sample(one_in=2)
@BLOCK_MODES
def test_a_block_within_a_test_leaves_the_topics_of_that_test_to_its_cleanup(suite, mode):
    with suite.test(mode) as kafka:
        before = kafka.topic()
        with suite.isolation.isolated(mode):
            kafka.topic()
        assert set(kafka.topics()) == {"orders", before}
        kafka.topic()
        made_ms = suite.now_ms()
    assert suite.raw.topics() == ["orders"]
    with suite.test(RECORDS) as kafka:
        suite.raw.produce("orders", "late", timestamp=made_ms)
        assert kafka.consume("orders") == []


def test_a_block_evicts_consumers_at_its_end_and_the_next_block_waits_for_them(suite):
    suite.state.registry = Mock()
    with suite.isolation.isolated(TOPICS):
        suite.subscribe(suite.kafka.topic("stock"))
    suite.state.registry.subjects.assert_called_once()  # makes the registry drop the removed schemas
    suite.raw.topic("stock")
    started_ms = suite.now_ms()
    with suite.isolation.isolated(TOPICS):
        assert suite.now_ms() - started_ms >= 900 * NOTIFICATION_WAIT_S
    assert suite.raw.topics() == ["orders"]


@pytest.mark.slow
def test_a_topic_that_a_consumer_created_again_belongs_to_the_test_and_not_to_its_block(suite):
    with suite.test(TOPICS) as kafka:
        suite.subscribe(kafka.topic("stock"))
    suite.raw.topic("stock")
    with suite.test(TOPICS) as kafka:
        with suite.isolation.isolated(TOPICS):
            pass
        assert "stock" in kafka.topics()
    assert suite.raw.topics() == ["orders"]


@pytest.mark.slow
def test_a_block_deletes_through_a_client_of_its_own(suite, monkeypatch):
    with suite.test(TOPICS) as kafka, monkeypatch.context() as patch:
        patch.setattr(kafka, "with_timeout", lambda timeout_s: nullcontext(suite.raw))
        patch.setattr(kafka, "delete_topic", Mock(side_effect=RuntimeError("the client is closed")))
        with suite.isolation.isolated(TOPICS):
            kafka.topic("stock")
        assert kafka.topics() == ["orders"]


def test_a_restarted_broker_tracks_only_what_the_shared_modes_need(suite):
    for modes, verbs in [([], []), ([RESET], ["state/created"]), ([RECORDS], ["state/created", "clients/track"])]:
        if modes:
            suite.isolation.share(modes)
        assert suite.isolation.keeps_schema_ids == bool(modes)
        broker = Mock()
        broker.control.send = broker.control.call = Mock(side_effect=ControlError("the control port is disabled"))
        suite.isolation.on_restarted(broker)
        assert [call.args[0] for call in broker.control.call.call_args_list] == verbs


def test_the_other_modes_send_no_request_for_the_mode_records(suite, monkeypatch):
    read = Mock(side_effect=LookupError)
    monkeypatch.setattr("blumfeld.testing.isolation.records_mode.read_end_offsets", read)
    suite.isolation.share([TOPICS, RESET])
    with suite.wider_fixture():
        suite.isolation.on_seeded(["orders"])
    suite.isolation.on_restored()
    read.assert_not_called()


@pytest.mark.slow
def test_only_the_topics_of_a_seed_that_was_loaded_again_keep_their_records(suite):
    with suite.test():
        made_ms = suite.now_ms()
    with suite.test():
        suite.raw.produce("orders", "own")
        suite.raw.produce("stock", "seeded", timestamp=made_ms)
        suite.isolation.on_seeded(["stock"])
    with suite.test() as kafka:
        assert (values(kafka.consume("orders")), values(kafka.consume("stock"))) == ([], ["seeded"])


@pytest.mark.parametrize("logs_requests", [False, True])
def test_clearing_the_logs_leaves_a_request_log_disabled(logs_requests):
    cluster, state = Mock(), Mock(logs_requests=logs_requests)
    Isolation(cluster, state, Mock(), Mock()).clear_logs()
    assert (cluster.clear_requests.called, state.begin_test.called) == (logs_requests, True)


@pytest.mark.slow
def test_the_mode_records_connects_again_only_if_a_test_has_closed_the_client(suite, monkeypatch):
    suite.kafka.with_timeout = Mock(return_value=nullcontext(suite.raw))
    for is_closed in (False, True):
        with suite.test() as kafka:
            kafka.produce("orders", "old")
            monkeypatch.setattr(cluster_isolation, "is_open", Mock(return_value=not is_closed))
        assert (suite.raw.consume("orders"), kafka.with_timeout.called) == ([], is_closed)


def test_the_mode_records_fails_the_next_test_if_it_cannot_read_the_end_offsets(suite, monkeypatch):
    with suite.test() as kafka:
        kafka.produce("orders", "old")
        suite.stop()
        with suite.wider_fixture():
            pass
    assert not suite.state.is_serving
    with monkeypatch.context() as patch:
        patch.setattr(suite, "start", lambda: None)
        with pytest.raises(IsolationFailed, match=r"end offsets could not be read: a broker is stopped or paused"):
            suite.isolation.modes[RECORDS].prepare(Circumstances(follows_test=True))
    with suite.test() as kafka:
        assert kafka.consume("orders") == []


def test_the_mode_records_does_not_start_a_running_cluster(suite):
    suite.start = Mock()
    suite.isolation.share(MODES)
    suite.isolation.modes[RECORDS].prepare(Circumstances(follows_test=True))
    suite.start.assert_not_called()


def test_a_block_aborts_only_its_own_open_transactions_even_if_one_fails(suite):
    view, outer, failing, serving = connection_of(suite.kafka).view, Mock(), Mock(side_effect=TimeoutError), []
    with suite.test(TOPICS):
        view.on_transaction(outer)
    with suite.test():
        view.on_transaction(outer)
        with suite.isolation.isolated(RECORDS):
            view.on_transaction(lambda: serving.append(suite.state.is_serving))
            view.on_transaction(failing)
            suite.stop()
        assert (serving, failing.call_count, outer.call_count) == ([True], 1, 0)
    assert outer.call_count == 1
