"""Tests what `kafka` sees and reports in the mode `records`."""

import pytest

from blumfeld.client.consumer.consumer import EARLIEST
from blumfeld.control.client import ControlError
from blumfeld.testing import RequestFailed, failure_report
from blumfeld.testing.isolation import RESET, TOPICS
from blumfeld.testing.isolation.records_mode import MAX_LINES
from tests.testing.isolation.simulated_suite import values

POLICIES = pytest.mark.parametrize("policy", ["delete", "compact", "compact,delete"])
LOST_SEEDS = "the seeded records of {} were removed, because an earlier test wrote to their partition"


@pytest.mark.slow
@POLICIES
def test_reads_begin_after_the_records_of_earlier_tests(suite, policy):
    with suite.test() as kafka:
        kafka.topic("stock", config={"cleanup.policy": policy})
        kafka.produce("stock", "old", "old", key="tea")
    with suite.test() as kafka:
        kafka.assert_not_produced("stock", timeout=0)
        kafka.produce("stock", "new", "newer", key="tea")
        for offset in (None, 0, 1, 2):
            assert values(kafka.consume("stock", offset=offset)) == ["new", "newer"]
        assert values(kafka.consume("stock", offset=3)) == ["newer"]
        assert values(kafka.consume("stock", partition=0, offset=0, count=1)) == ["new"]
        assert values(suite.raw.consume("stock")).count("old") == (0 if policy == "delete" else 2)


@pytest.mark.slow
@POLICIES
def test_a_search_by_timestamp_finds_only_this_tests_records(suite, policy):
    base_ms = suite.now_ms() - 60_000
    with suite.test() as kafka:
        kafka.topic("stock", config={"cleanup.policy": policy})
        kafka.produce("stock", "old", key="tea", timestamp=base_ms + 30)
    with suite.test() as kafka:
        assert kafka.offsets("stock", base_ms) == {0: -1}
        for delay_ms in (10, 20):
            kafka.produce("stock", "new", key="tea", timestamp=base_ms + delay_ms)
        assert [kafka.offsets("stock", base_ms + delay_ms)[0] for delay_ms in (0, 10, 11, 21)] == [1, 1, 2, -1]
        assert (kafka.offsets("stock", EARLIEST), kafka.offsets("stock")) == ({0: 1}, {0: 3})


@pytest.mark.slow
@pytest.mark.parametrize("count", [1, 2, 3])
def test_a_topic_that_is_created_again_has_no_old_records(suite, count):
    with suite.test() as kafka:
        kafka.produce("orders", "old", "old")
    with suite.test() as kafka:
        suite.raw.delete_topic("orders")
        suite.raw.topic("orders")
        suite.raw.produce("orders", *["new"] * count)
        assert values(kafka.consume("orders", offset=0)) == ["new"] * count
    with suite.test() as kafka:
        assert kafka.consume("orders") == suite.raw.consume("orders") == []


@pytest.mark.slow
def test_a_record_between_two_tests_is_removed(suite):
    with suite.test():
        pass
    suite.raw.produce("orders", "between")
    with suite.test() as kafka:
        assert kafka.consume("orders") == suite.raw.consume("orders") == []


@pytest.mark.slow
def test_commit_assertions_need_a_record_of_this_test(suite):
    with suite.test() as kafka:
        kafka.produce("orders", "old")
        suite.commit("shop", "orders", 0, 1)
    with suite.test() as kafka:
        with pytest.raises(AssertionError, match="the topic is empty"):
            kafka.assert_consumed("shop", "orders", timeout=0)
        kafka.wait_until_consumed("another", "orders", timeout=0)
        kafka.produce("orders", "new")
        with pytest.raises(AssertionError, match=r"Offsets do not restart at 0.*begin at offset 1"):
            kafka.assert_committed("shop", "orders", 1, timeout=0)
        with pytest.raises(AssertionError, match="expected group shop to consume orders"):
            kafka.assert_consumed("shop", "orders", timeout=0)
        with pytest.raises(TimeoutError):
            kafka.wait_until_consumed("shop", "orders", timeout=0)
        suite.commit("shop", "orders", 0, 2)
        assert kafka.assert_committed("shop", "orders", timeout=0) == 2
        kafka.assert_consumed("shop", "orders", timeout=0)


@pytest.mark.slow
def test_a_partition_with_only_old_records_needs_no_commit(suite):
    with suite.test() as kafka:
        kafka.topic("stock", partitions=2, config={"cleanup.policy": "compact"})
        kafka.produce("stock", "old", key="tea", partition=0)
    with suite.test() as kafka:
        kafka.produce("stock", "new", key="tea", partition=1)
        suite.commit("shop", "stock", 1, 1)
        kafka.assert_consumed("shop", "stock", timeout=0)


@pytest.mark.slow
def test_the_records_of_a_test_do_not_outlive_it_through_a_restore(suite):
    with suite.test() as kafka:
        kafka.produce("orders", "saved")
        suite.snapshot()
        kafka.produce("orders", "discarded")
        suite.restore()
        assert values(kafka.consume("orders")) == ["saved"]
    with suite.test() as kafka:
        assert kafka.consume("orders") == suite.raw.consume("orders") == []


@pytest.mark.slow
def test_a_restore_brings_back_the_records_of_a_wider_fixture(suite):
    def seed():
        suite.kafka.produce("orders", "seeded")
        suite.snapshot()

    with suite.test() as kafka:
        kafka.produce("orders", "older than the seed")
    with suite.test(wider_fixture=seed) as kafka:
        kafka.produce("orders", "old")
    with suite.test():
        suite.restore()
    with suite.test() as kafka:
        assert values(kafka.consume("orders")) == values(suite.raw.consume("orders")) == ["seeded"]
        assert suite.report() == []


@pytest.mark.slow
def test_what_a_wider_fixture_restores_outlives_the_tests(suite):
    with suite.test() as kafka:
        kafka.produce("orders", "saved")
        suite.snapshot()
        kafka.produce("orders", "discarded")
    with suite.test(wider_fixture=suite.restore):
        pass
    with suite.test() as kafka:
        assert values(kafka.consume("orders")) == ["saved"]


@pytest.mark.slow
def test_seeded_records_stay_after_a_reset_has_brought_them_back(suite):
    suite.kafka.produce("orders", "seeded")
    with suite.test() as kafka:
        kafka.produce("orders", "old")
    with suite.test(RESET):
        pass
    with suite.test() as kafka:
        assert values(kafka.consume("orders")) == ["seeded"]
        assert suite.report() == []


@pytest.mark.slow
def test_the_cleanup_of_the_mode_topics_is_finished_before_the_next_test(suite):
    with suite.test(TOPICS) as kafka:
        kafka.topic("stock")
    with suite.test() as kafka:
        kafka.topic("stock")
    for _ in range(2):
        with suite.test(TOPICS) as kafka:
            assert "stock" in kafka.topics()


CREATED = {"partitions": 2, "config": {"cleanup.policy": "compact,delete", "min.cleanable.dirty.ratio": "0.50"}}


@pytest.mark.slow
@pytest.mark.parametrize(
    "arguments",
    [
        {},
        CREATED,
        {"replication_factor": 1},
        {"config": {"cleanup.policy": "delete, compact", "min.cleanable.dirty.ratio": 0.5}},
        {"config": {"unclean.leader.election.enable": False}},
    ],
    ids=str,
)
def test_topic_accepts_an_existing_topic_whose_arguments_match(suite, arguments):
    suite.kafka.topic("stock", **CREATED)
    with suite.test() as kafka:
        assert kafka.topic("stock", **arguments) == "stock"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("arguments", "difference"),
    [
        ({"partitions": 1}, "2 partition(s) instead of 1"),
        ({"replication_factor": 3}, "the replication factor 1 instead of 3"),
        ({"config": {"cleanup.policy": "compact"}}, "cleanup.policy=compact,delete instead of compact"),
        (
            {"partitions": 3, "config": {"min.insync.replicas": 2}},
            "instead of 3, and min.insync.replicas=1 instead of 2",
        ),
        ({"config": {"retention": 1}}, "retention"),
    ],
)
def test_topic_names_the_difference_from_an_existing_topic(suite, arguments, difference):
    suite.kafka.topic("stock", **CREATED)
    with suite.test() as kafka, pytest.raises(RequestFailed) as failure:
        kafka.topic("stock", **arguments)
    assert difference in str(failure.value)


@pytest.mark.quick_sample(one_in=2)
@pytest.mark.parametrize("mode", [TOPICS, RESET])
def test_topic_still_rejects_an_existing_topic_in_the_other_modes(suite, mode):
    with suite.test(mode) as kafka, pytest.raises(RequestFailed, match="TOPIC_ALREADY_EXISTS"):
        kafka.topic("orders")


@pytest.mark.slow
@POLICIES
def test_seed_fills_a_topic_that_the_isolation_has_emptied(suite, policy):
    seed = {"topics": {"stock": {"config": {"cleanup.policy": policy}, "records": [{"key": "tea", "value": "7"}]}}}
    for _ in range(2):
        with suite.test() as kafka:
            kafka.seed(seed)
            kafka.seed(seed)
            assert values(kafka.consume("stock")) == ["7"]


@pytest.mark.slow
def test_the_report_names_the_topics_that_have_lost_seeded_records(suite):
    for topic in ("orders", "stock"):
        suite.kafka.produce(topic, "seeded")
    with suite.test() as kafka:
        kafka.produce("orders", "old")
        kafka.produce("invoices", "old")
        assert suite.report() == []
    with suite.test() as kafka:
        assert suite.report() == [LOST_SEEDS.format("orders")]
        assert (values(kafka.consume("orders")), values(kafka.consume("stock"))) == ([], ["seeded"])


@pytest.mark.slow
def test_the_report_has_a_limit(suite):
    topics = [f"stock-{number:02}" for number in range(MAX_LINES + 1)]
    for topic in topics:
        suite.kafka.produce(topic, "seeded")
    with suite.test() as kafka:
        for topic in topics:
            kafka.produce(topic, "old")
    with suite.test():
        assert suite.report() == [*map(LOST_SEEDS.format, topics[:MAX_LINES]), "and 1 more"]


@pytest.mark.slow
def test_the_report_names_an_open_transaction_of_a_live_client(suite):
    with suite.test():
        suite.raw.transaction("payments").produce("orders", "open")
    with suite.test():
        [line] = suite.report()
        assert line.startswith("transaction payments was still open on orders-0")


def test_the_report_shows_only_this_tests_records_and_lag(suite):
    with suite.test() as kafka:
        kafka.topic("stock", config={"cleanup.policy": "compact"})
        kafka.produce("stock", "stale", "stale", key="tea")
        suite.commit("shop", "stock", 0, 0)
    with suite.test() as kafka:
        kafka.produce("stock", "fresh", key="tea")
        report = failure_report.describe(kafka, None)
    assert "stock: end offsets {0: 3}; this test's records begin at {0: 2}" in report
    assert "fresh" in report
    assert "stale" not in report
    assert "group shop: Empty, 0 member(s), lag 1" in report


def test_records_that_cannot_be_deleted_are_hidden_with_a_note(suite, monkeypatch):
    def refuse(name, **arguments):
        raise ControlError("the control port is disabled")

    with suite.test() as kafka:
        kafka.produce("orders", "old")
        monkeypatch.setattr(suite.brokers[1].control, "call", refuse)
    with suite.test() as kafka:
        assert (values(kafka.consume("orders")), values(suite.raw.consume("orders"))) == ([], ["old"])
    assert "could not be deleted (the control port is disabled)" in dict(suite.notes)["records not deleted"]
    monkeypatch.undo()
    with suite.test():
        assert suite.raw.consume("orders") == []


@pytest.mark.slow
def test_a_transaction_that_a_test_leaves_open_is_aborted_but_not_that_of_a_wider_fixture(suite):
    with suite.test(wider_fixture=lambda: suite.kafka.transaction("lasting").produce("menu", "tea")) as kafka:
        kafka.transaction("forgotten").produce("orders", "old")
        with kafka.transaction("finished") as transaction:
            transaction.produce("orders", "old")
    with suite.test() as kafka:
        assert [each.name for each in kafka.transactions() if each.is_open] == ["lasting"]
        kafka.produce("orders", "new")
        assert values(kafka.consume("orders", read_committed=True)) == ["new"]


@pytest.mark.slow
def test_records_between_two_blocks_stay_unless_a_block_has_written_to_their_topic(suite):
    with suite.isolation.isolated("records"):
        suite.kafka.produce("orders", "old")
    suite.world.pause(1)
    suite.raw.produce("orders", "late")
    suite.raw.produce("menu", "tea")
    for _ in range(2):
        with suite.isolation.isolated("records"):
            assert (suite.kafka.consume("orders"), values(suite.kafka.consume("menu"))) == ([], ["tea"])


@pytest.mark.slow
def test_a_groups_lag_omits_the_records_of_earlier_tests(suite):
    with suite.test() as kafka:
        kafka.produce("orders", "a", "b", "c")
        suite.commit("shop", "orders", 0, 1)
    with suite.test() as kafka:
        kafka.produce("orders", "d")
        assert [(group.lag, group.lags) for group in kafka.groups()] == [(1, {"orders": 1})]


@pytest.mark.slow
def test_an_emptied_topic_causes_no_note_in_the_mode_topics(suite):
    with suite.test() as kafka:
        kafka.produce("orders", "old")
    with suite.test(TOPICS) as kafka:
        assert kafka.consume("orders") == []
    assert suite.notes == []
