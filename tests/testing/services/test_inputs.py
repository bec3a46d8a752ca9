"""Topics, groups and fetches on a simulated broker, which the other quick tests replace with a fake."""

import pytest

from blumfeld.client.consumer.consumer import EARLIEST, Consumer
from blumfeld.client.errors import RequestFailed
from blumfeld.protocol.keys import ApiKey
from blumfeld.testing.kafka import connection_of
from blumfeld.testing.services import inputs
from blumfeld.testing.services.reading import Reading
from blumfeld.testing.services.target import Target
from tests.helpers.simulated_kafka import simulated_kafka
from tests.helpers.tracked_cluster import JOIN, tracked_cluster
from tests.testing.isolation.simulated_suite import simulated_suite


@pytest.mark.slow
def test_missing_topics_are_created_even_if_another_client_is_faster():
    async def is_unknown(name):
        return True

    with tracked_cluster() as world:
        connection = connection_of(world.kafka)
        world.kafka.topic("wide", partitions=2)
        ids, partitions = inputs.create_topics(connection, ["wide", "new"])
        assert (len(set(ids.values())), partitions) == (2, {("wide", 0), ("wide", 1), ("new", 0)})
        connection.is_unknown = is_unknown
        assert inputs.create_topics(connection, ids) == (ids, partitions)
        with pytest.raises(RequestFailed, match="INVALID_TOPIC"):
            inputs.create_topics(connection, ["no spaces"])


@pytest.mark.slow
def test_a_consumer_joins_reads_and_leaves():
    with tracked_cluster() as world:
        connection = connection_of(world.kafka)
        target = Target("", lambda: connection, lambda: None, world.state())
        reading, client = Reading(target, ["orders"], lambda: (set(), set())), world.connect()
        joined = client.send(ApiKey.JOIN_GROUP, JOIN)
        ids = {"group_id": "shop", "member_id": joined.member_id}
        client.fetch(0)
        assert not reading.is_complete()
        client.send(ApiKey.SYNC_GROUP, {**ids, "generation_id": joined.generation_id})
        assert (reading.is_complete(), reading.has_left(), target.has_faults()) == (True, False, False)
        assert inputs.member_ids(inputs.active_groups(connection)) == {joined.member_id}
        client.send(ApiKey.LEAVE_GROUP, ids, 2)
        assert (reading.has_left(), reading.has_detached_consumer()) == (True, True)
        assert inputs.active_groups(connection) == inputs.describe_groups(connection, ["missing"]) == []
        client.close()
        world.pause(5)
        assert not reading.has_detached_consumer()


@pytest.mark.slow
def test_a_backlog_is_a_record_that_exists_and_is_not_committed():
    def has_backlog(*groups):
        return inputs.has_backlog(connection, ["visits", "missing"], groups, inputs.read_commits(connection))

    with simulated_suite() as suite:
        connection = connection_of(suite.raw)
        with suite.test() as kafka:
            kafka.topic("visits", partitions=2)
            kafka.produce("visits", "tea", "coffee", partition=1)
            for group, offset in ("behind", 1), ("done", 2):
                suite.commit(group, "visits", 1, offset)
            assert [has_backlog(group) for group in ("behind", "done", "new")] == [True, False, True]
            assert has_backlog("done", "behind")
            assert inputs.latest_values(connection, ["visits"], lambda _: 9) == {b"tea", b"coffee"}
            assert inputs.latest_values(connection, ["visits"], lambda _: 9, is_wanted=b"tea".__eq__) == {b"tea"}
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(inputs, "_MAX_KEPT_BYTES", len("teacoffee") - 1)
                assert inputs.latest_values(connection, ["visits"], lambda _: 9) is None
            suite.subscribe("visits", "new")
        with suite.test():
            assert not has_backlog("behind")


@pytest.mark.quick_sample(one_in=2)
@pytest.mark.parametrize("is_new", [False, True], ids=["old partition", "added between the lookups"])
def test_values_are_read_from_the_committed_offset_or_else_from_the_start(monkeypatch, is_new):
    values, offsets = [b"tea", b"coffee", b"milk"], Consumer.offsets

    async def without_the_start(consumer, topic, partitions, timestamp):
        return await offsets(consumer, topic, [0] if timestamp == EARLIEST else partitions, timestamp)

    with simulated_kafka() as kafka:
        kafka.topic("visits", partitions=2)
        kafka.produce("visits", *values, partition=1)
        if is_new:
            monkeypatch.setattr(Consumer, "offsets", without_the_start)
        for offset in (None, 0, 1, 2, 3):
            committed = {} if offset is None else {("visits", 1): offset}
            assert inputs.latest_values(connection_of(kafka), ["visits"], lambda _: 9, committed) == {*values[offset:]}


def test_at_most_ten_names_are_shown():
    assert inputs.format_names("98765432100") == "0, 1, 2, 3, 4, 5, 6, 7, 8, 9"
    assert inputs.format_names("a9876543210") == "0, 1, 2, 3, 4, 5, 6, 7, 8, 9, …"
