"""Tests that the modes `topics` and `reset` undo a test's changes to the topic of the schema registry."""

from unittest.mock import Mock

import pytest

from blumfeld.client.errors import RequestFailed
from blumfeld.protocol.errors import ErrorCode
from blumfeld.registry import SCHEMAS_TOPIC
from blumfeld.registry.records import CONFIG, DELETE_SUBJECT, SCHEMA, Key
from blumfeld.testing.isolation import MODES, TOPICS, registry_cleanup
from blumfeld.testing.isolation.mode import Circumstances
from blumfeld.testing.kafka import Kafka, connection_of
from tests.testing.isolation.simulated_suite import values


def register(suite, *schemas):
    for schema in schemas:
        suite.raw.produce(SCHEMAS_TOPIC, schema, key=schema)


def schemas(suite):
    records = registry_cleanup.save(suite.raw)
    assert all(record.key == record.value for record in records or ())
    return records and values(records)


@pytest.mark.slow
@pytest.mark.parametrize("initial", [None, [], ["a", "b"]], ids=str)
def test_the_topic_returns_to_its_state_before_the_test(suite, initial):
    suite.state.registry, exists = Mock(), initial is not None
    if exists:
        suite.raw.topic(SCHEMAS_TOPIC)
        register(suite, *initial)
    for change in ("none", "a schema", "no topic")[: 2 + exists]:
        with suite.test(TOPICS):
            topic_id = exists and suite.partition(SCHEMAS_TOPIC).topic_id
            if change == "a schema":
                register(suite, "c")
            elif change == "no topic":
                suite.raw.delete_topic(SCHEMAS_TOPIC)
        assert schemas(suite) == initial, change
        if exists:
            partition, is_replaced = suite.partition(SCHEMAS_TOPIC), change != "none"
            assert (partition.topic_id != topic_id, partition.log.config.compact) == (is_replaced, is_replaced)
            assert list(suite.raw.offsets(SCHEMAS_TOPIC)) == [0]


@pytest.mark.slow
def test_the_cleanup_is_no_call_of_a_patched_method(suite, monkeypatch):
    suite.state.registry = Mock()
    register(suite, "a")
    with suite.test(TOPICS):
        register(suite, "b")
        monkeypatch.setattr(Kafka, "produce_messages", produce := Mock())
    assert (schemas(suite), produce.called) == (["a"], False)


@pytest.mark.slow
def test_the_committed_schemas_from_before_a_registry_that_the_test_starts_stay(suite):
    register(suite, "a")
    transaction = suite.raw.transaction()
    transaction.produce(SCHEMAS_TOPIC, "aborted", key="aborted")
    transaction.abort()
    with suite.test(TOPICS):
        suite.state.registry = Mock()
        register(suite, "b")
    assert schemas(suite) == ["a"]


@pytest.mark.slow
def test_the_topic_of_the_applications_own_registry_is_left_alone(suite):
    register(suite, "a")
    with suite.test(TOPICS):
        register(suite, "b")
    assert schemas(suite) == ["a", "b"]


@pytest.mark.slow
@pytest.mark.parametrize("initial", [[], ["a"]], ids=str)
def test_the_schemas_of_a_wider_fixture_outlive_the_test(suite, initial):
    suite.state.registry = Mock()
    register(suite, *initial)
    with suite.test(TOPICS):
        register(suite, "own")
        with suite.wider_fixture():
            register(suite, "lasting")
        register(suite, "own too")
    assert schemas(suite) == [*initial, "lasting"]


def test_the_schemas_of_a_test_without_a_step_are_removed_before_the_next_test(suite):
    suite.state.registry = Mock()
    suite.isolation.share(MODES)
    register(suite, "earlier")
    with suite.period() as unclaimed_ms:
        register(suite, "unclaimed")
    register(suite, "later")
    suite.isolation.modes[TOPICS].prepare(Circumstances(follows_test=True, unclaimed_ms=unclaimed_ms))
    assert schemas(suite) == ["earlier", "later"]


def test_only_a_topic_that_the_registry_has_just_created_is_no_error(suite, monkeypatch):
    register(suite, "a")
    saved, client = registry_cleanup.save(suite.kafka), connection_of(suite.kafka).client
    create_topic = client.create_topic

    async def create_and_fail(*arguments):
        await create_topic(*arguments)
        raise RequestFailed(code, "creating")

    monkeypatch.setattr(client, "create_topic", create_and_fail)
    code = ErrorCode.TOPIC_ALREADY_EXISTS
    register(suite, "b")
    registry_cleanup.restore(suite.kafka, saved)
    assert schemas(suite) == ["a"]
    code = ErrorCode.POLICY_VIOLATION
    with pytest.raises(RequestFailed, match="POLICY_VIOLATION"):
        registry_cleanup.restore(suite.kafka, [])


@pytest.mark.quick_sample(one_in=6)
@pytest.mark.parametrize(
    ("key", "value", "subjects"),
    [
        (Key(SCHEMA, "b", 1).encode(), "{}", {"a", "b"}),
        (Key(SCHEMA, "a", 1).encode(), None, set()),
        (Key(DELETE_SUBJECT, "a").encode(), "{}", set()),
        (Key(CONFIG, "a").encode(), None, {"a"}),
        (Key(CONFIG, "b").encode(), "{}", {"a"}),
        (None, "malformed", {"a"}),
    ],
    ids=["schema", "tombstone", "deletion", "removed config", "config", "malformed"],
)
def test_the_history_learns_which_subjects_exist(suite, monkeypatch, key, value, subjects):
    suite.state.registry, history = Mock(), Mock()
    monkeypatch.setattr(registry_cleanup, "history_of", lambda _: history)
    suite.raw.produce(SCHEMAS_TOPIC, "{}", key=Key(SCHEMA, "a", 1).encode())
    suite.raw.produce(SCHEMAS_TOPIC, value, key=key)
    registry_cleanup.save(suite.kafka)
    history.on_listed.assert_called_once_with(subjects)
