"""Tests who owns a topic in the modes `topics` and `reset`, and what happens to its consumers."""

from unittest.mock import Mock

import pytest

from blumfeld.client.errors import RequestFailed
from blumfeld.protocol.errors import ErrorCode
from blumfeld.testing.helpers.notices import AssertionWarning
from blumfeld.testing.isolation import MODES, RECORDS, RESET, TOPICS
from blumfeld.testing.isolation.mode import Circumstances
from blumfeld.testing.kafka import attach, connection_of
from tests.testing.isolation.simulated_suite import NOTIFICATION_WAIT_S

EXISTED = "topic {} already existed, with end offsets {}"


def finish(suite, mode):
    steps = suite.isolation.modes[mode]
    steps.clean_up()
    steps.end_test(is_open_to_all=False)


@pytest.mark.slow
@pytest.mark.parametrize("keeps_existing", [False, True])
def test_a_topic_from_before_the_kafka_fixture_is_kept_only_on_request(suite, keeps_existing):
    with suite.test(TOPICS, fixture=lambda: suite.raw.topic("early"), keeps_existing=keeps_existing) as kafka:
        kafka.topic("late")
    assert suite.raw.topics() == ["early"] * keeps_existing + ["orders"]


@pytest.mark.parametrize(("mode", "follows_test"), [(TOPICS, True), (RESET, False)])
def test_a_test_that_requests_the_cluster_late_owns_the_topics_of_its_periods(suite, mode, follows_test):
    with suite.period() as owned_ms:
        suite.raw.topic("initial")
        suite.isolation.share(MODES)
        suite.raw.produce("own", "tea")
    suite.raw.topic("wider")
    steps = suite.isolation.modes[mode]
    steps.prepare(Circumstances(follows_test=follows_test, owned_ms=owned_ms))
    steps.use(suite.kafka, keeps_existing=False)
    assert len(suite.kafka.consume("own")) == 1
    finish(suite, mode)
    assert (suite.raw.topics(), suite.notes) == (["initial", "orders", "wider"], [])


@pytest.mark.slow
def test_a_period_excludes_its_first_millisecond_and_includes_its_last(suite):
    suite.isolation.share(MODES)
    shifts = {"at-start": (0, 1), "at-end": (-1, 0), "after": (-2, -1), "before": (1, 2), "within": (-1, 1)}
    for name in shifts:
        with suite.period():
            suite.raw.topic(name)
    [times_ms] = suite.state.call_brokers("state/created")
    periods_ms = [(times_ms[name] + start, times_ms[name] + end) for name, (start, end) in shifts.items()]
    suite.isolation.modes[TOPICS].prepare(Circumstances(follows_test=False, unclaimed_ms=periods_ms))
    assert suite.raw.topics() == ["after", "at-start", "before", "orders"]


@pytest.mark.slow
@pytest.mark.parametrize("has_begun", [False, True])
def test_the_topics_of_tests_without_a_step_are_deleted_before_the_next_test(suite, has_begun):
    suite.isolation.share(MODES)
    with suite.period() as unclaimed_ms:
        suite.raw.topic("unclaimed")
    with suite.period() as owned_ms:
        suite.raw.topic("later")
    steps = suite.isolation.modes[TOPICS]
    steps.prepare(Circumstances(True, owned_ms=owned_ms if has_begun else None, unclaimed_ms=unclaimed_ms))
    assert suite.raw.topics() == ["later", "orders"]
    steps.begin_test()
    suite.raw.topic("unclaimed")
    finish(suite, TOPICS)
    assert suite.raw.topics() == (["orders"] if has_begun else ["later", "orders"])


@pytest.mark.slow
def test_a_baseline_that_could_not_be_read_deletes_nothing_until_the_client_is_used(suite, monkeypatch):
    suite.isolation.share(MODES)
    steps = suite.isolation.modes[TOPICS]
    with monkeypatch.context() as patch:
        patch.setattr(suite.kafka, "topics", Mock(side_effect=LookupError("raised by a test's mock")))
        steps.prepare(Circumstances(follows_test=True, owned_ms=[(0, 1)]))
    suite.stop()
    steps.begin_test()
    suite.raw.topic("kept")
    steps.clean_up()
    assert not suite.state.is_serving
    steps.use(suite.kafka, keeps_existing=False)
    suite.raw.topic("deleted")
    finish(suite, TOPICS)
    assert suite.raw.topics() == ["kept", "orders"]


def test_on_another_cluster_only_the_topics_that_the_client_created_are_deleted(suite):
    suite.isolation.share(MODES)
    steps, external = suite.isolation.modes[TOPICS], suite.raw
    attach(external, None, None)
    external.bootstrap_servers = "elsewhere:9092"
    steps.begin_test()
    external.topic("earlier")
    steps.use(external, keeps_existing=False)
    external.topic("own")
    suite.kafka.topic("foreign")
    finish(suite, TOPICS)
    assert suite.kafka.topics() == ["earlier", "foreign", "orders"]


@pytest.mark.parametrize("code", [ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.TOPIC_DELETION_DISABLED])
def test_a_failed_deletion_causes_a_note_unless_the_topic_is_gone(suite, monkeypatch, code):
    with suite.test(TOPICS) as kafka:
        kafka.topic("stock")
        monkeypatch.setattr(kafka, "delete_topic", Mock(side_effect=RequestFailed(code, "deleting")))
    expected = [True] if code == ErrorCode.TOPIC_DELETION_DISABLED else []
    assert ["could not delete the topic stock (TOPIC_DELETION_DISABLED)" in text for _, text in suite.notes] == expected


@pytest.mark.quick_sample(one_in=3)
@pytest.mark.parametrize(("mode", "is_open_to_all"), [(TOPICS, False), (TOPICS, True), (RESET, True)])
def test_consumers_are_evicted_at_once_only_if_the_next_test_may_run_no_step(suite, mode, is_open_to_all):
    with suite.test(mode, is_open_to_all=is_open_to_all) as kafka:
        is_member = suite.subscribe(kafka.topic("stock"))
    assert is_member() == (mode == RESET or not is_open_to_all)


@pytest.mark.slow
@pytest.mark.parametrize("mode", MODES)
def test_the_next_test_waits_for_the_eviction_in_every_mode(suite, mode):
    with suite.test(TOPICS) as kafka:
        is_member, is_other_member = suite.subscribe(kafka.topic("stock")), suite.subscribe("orders", "mail")
    started_ms = suite.now_ms()
    with suite.test(mode):
        assert suite.now_ms() - started_ms >= 1000 * NOTIFICATION_WAIT_S
        assert (is_member(), is_other_member()) == (False, mode != RESET)
        suite.raw.topic("stock")
    with suite.test(TOPICS):
        pass
    assert ("stock" in suite.raw.topics()) == (mode == RECORDS), "the recreated topic belongs to the test in between"


@pytest.mark.slow
@pytest.mark.parametrize("has_records", [False, True])
def test_a_topic_that_a_consumer_creates_again_belongs_to_the_next_test(suite, has_records):
    with suite.test(TOPICS) as kafka:
        suite.subscribe(kafka.topic("stock"))
    suite.raw.topic("stock")
    with suite.test(TOPICS) as kafka:
        is_member = suite.subscribe("stock")
        if has_records:
            kafka.produce("stock", "tea")
    assert suite.raw.topics() == ["orders"]
    suite.raw.topic("stock")
    with suite.test(TOPICS):
        assert is_member() != has_records, "a consumer that is still at offset 0 need not rejoin"
    assert suite.raw.topics() == ["orders"]


@pytest.mark.quick_sample(one_in=2)
@pytest.mark.parametrize("creator", ["the consumer", "a fixture"])
def test_keeping_the_topics_of_fixtures_does_not_keep_those_that_a_consumer_creates_again(suite, creator):
    with suite.test(TOPICS) as kafka:
        suite.subscribe(kafka.topic("stock"))
    if creator == "the consumer":
        suite.raw.topic("stock")
    with suite.test(TOPICS, fixture=lambda: suite.raw.produce("stock", "tea"), keeps_existing=True):
        pass
    assert ("stock" in suite.raw.topics()) == (creator == "a fixture")


def test_the_report_names_the_topics_of_fixtures_that_were_deleted_under_a_consumer(suite):
    def create(*topics):
        for topic in topics:
            suite.raw.topic(topic)

    with suite.test(TOPICS, fixture=lambda: create("stock", "unread")) as kafka:
        for topic in ("stock", "orders", kafka.topic("own")):
            suite.subscribe(topic, f"{topic}-readers")
        assert suite.report(TOPICS) == []
    assert "the cleanup deleted stock while a consumer" in suite.report(TOPICS)[0]
    with suite.test(TOPICS, fixture=lambda: create("prices")):
        suite.subscribe("prices")
    assert "the cleanup deleted prices, stock while a consumer" in suite.report(TOPICS)[0]
    assert suite.report(RESET) == []


def test_leftovers_are_reported_for_the_tests_own_cluster_after_another_test(suite):
    suite.isolation.share(MODES)
    suite.raw.produce("stock", "tea")
    for test, lines in [
        (Circumstances(follows_test=True), [EXISTED.format("stock", {0: 1})]),
        (Circumstances(follows_test=True, is_own=False), []),
        (Circumstances(follows_test=False), []),
    ]:
        suite.isolation.modes[TOPICS].prepare(test)
        assert suite.report(TOPICS)[:1] == lines
        finish(suite, TOPICS)
        assert suite.report(TOPICS) == []


def test_reading_the_records_of_an_earlier_test_causes_a_note_but_reading_lasting_ones_does_not(suite):
    for topic in ("initial", "written", "unread", "extended", "restocked"):
        suite.raw.produce(topic, "initial")
    with suite.test(TOPICS) as kafka:
        for topic in ("written", "unread", "restocked"):
            kafka.produce(topic, "old")
        with suite.wider_fixture():
            for topic in ("seeded", "extended", "restocked"):
                kafka.produce(topic, "lasting")
        kafka.produce("extended", "old")
    suite.raw.topic("empty")
    with suite.test(TOPICS) as kafka:
        for topic in set(kafka.topics()) - {"unread"}:
            kafka.consume(topic)
    assert [key for key, _ in suite.notes] == ["late records", "old records of extended", "old records of written"]
    assert "the record at restocked-0 offset 1" in dict(suite.notes)["late records"]


@pytest.mark.slow
def test_a_restore_by_the_test_removes_the_reason_for_that_note(suite):
    with suite.test(TOPICS) as kafka:
        suite.snapshot()
        kafka.produce("orders", "old")
    with suite.test(TOPICS) as kafka:
        suite.restore()
        kafka.consume("orders")
    assert suite.notes == []


@pytest.mark.slow
@pytest.mark.parametrize("mode", [TOPICS, RESET])
def test_nothing_is_hidden_from_the_first_step_on_but_the_tests_period_counts_for_later_tests(suite, mode):
    suite.isolation.share(MODES)
    view, steps = connection_of(suite.kafka).view, suite.isolation.modes[mode]
    for step in (lambda: steps.prepare(Circumstances(follows_test=False)), steps.begin_test):
        view.hides = True
        step()
        assert not view.hides
    with suite.period():
        made_ms = suite.now_ms()
    finish(suite, mode)
    with suite.test(RECORDS) as kafka:
        suite.raw.produce("orders", "late", timestamp=made_ms)
        assert kafka.consume("orders") == []


@pytest.mark.slow
def test_a_restart_warns_only_about_the_existing_topics_of_active_wider_fixtures(suite):
    with suite.test(TOPICS) as kafka:
        kafka.topic("own")
        with suite.wider_fixture() as ended:
            kafka.topic("released")
        with suite.wider_fixture():
            kafka.topic("removed")
            kafka.topic("stock")
        suite.isolation.release(ended)
        kafka.delete_topic("removed")
    with pytest.warns(AssertionWarning, match=r"deleted the records of stock\. "), suite.test(TOPICS):
        suite.stop()
    assert suite.state.is_serving


def test_the_topics_of_a_fixture_that_has_started_the_cluster_are_those_since_it_was_shared(suite):
    suite.isolation.share(MODES)
    suite.raw.topic("stock")
    suite.isolation.end_lasting()
    suite.stop()
    with pytest.warns(AssertionWarning, match=r"deleted the records of stock\. "):
        suite.isolation.start_brokers()
