"""Tests the size limit of a seed file, and the loading of its topics."""

from __future__ import annotations

from itertools import groupby
from unittest.mock import AsyncMock

import pytest

from blumfeld.client.admin.configs import Configs
from blumfeld.client.errors import RequestFailed
from blumfeld.launch.seed import loading, seed_file
from blumfeld.launch.seed.seed_file import SeedError, apply_seed, read_seed
from blumfeld.protocol.errors import ErrorCode
from blumfeld.protocol.messages.create_topics import CreateTopicsRequest
from blumfeld.protocol.messages.produce import ProduceRequest
from tests.helpers.sent_requests import count_requests
from tests.helpers.simulated_kafka import simulated_kafka

GOOD = {"records": ["one", "two"]}
BAD_SETTINGS = {
    "config": ({"config": {"retention.ms": "soon"}}, "creating topic c: INVALID_CONFIG"),
    "replicas": ({"replication_factor": 2}, "creating topic c: INVALID_REPLICATION_FACTOR"),
}
BAD_RECORDS = {
    "partition": ({"records": [{"value": "v", "partition": 5}]}, "topic c has no partition 5"),
    "key": ({"config": {"cleanup.policy": "compact"}, "records": ["v"]}, "producing to c-0: INVALID_RECORD"),
}


@pytest.fixture
def kit():
    with simulated_kafka() as kit:
        yield kit


def load(kit, topics, *, refresh_timestamps=False, **options):
    seed = read_seed({"topics": topics, "refresh_timestamps": refresh_timestamps})
    return kit.universe.run(apply_seed(kit._cluster, seed, **options))


def record_counts(kit):
    return {name: sum(kit.offsets(name).values()) for name in kit.topics()}


@pytest.mark.parametrize("has_size", [True, False], ids=["file", "pipe"])
def test_a_seed_may_be_as_large_as_the_limit(tmp_path, monkeypatch, has_size):
    (file := tmp_path / "seed.json").write_text(text := '{"topics": ["a"]}')
    monkeypatch.setattr(seed_file, "MAX_FILE_BYTES", len(text))
    if not has_size:
        monkeypatch.setattr(seed_file.os.path, "getsize", lambda path: 0)
    assert [topic.name for topic in read_seed(file).topics] == ["a"]
    file.write_text(f"{text} ")
    with pytest.raises(SeedError, match="the file is larger than"):
        read_seed(file)


def test_the_progress_names_what_each_request_is_for(kit):
    kit.topic("old")
    seed, steps = read_seed({"topics": {"old": {"records": ["a"]}, "new": {"records": ["a", "b"]}}}), []
    any_broker = kit._cluster.any_broker

    def send(request, **options):
        steps.append(f"{type(request).__name__}: {seed.progress.describe()}")
        return any_broker(request, **options)

    kit._cluster.any_broker = send
    assert kit.universe.run(apply_seed(kit._cluster, seed)) == ["new"]
    assert [step for step, _ in groupby(steps)][:4] == [
        "MetadataRequest: loading the seed (0 of 2 topics)",
        "CreateTopicsRequest: loading the seed's topic new (0 of 2 records)",
        "MetadataRequest: loading the seed's topic new (0 of 2 records)",
        "InitProducerIdRequest: loading the seed's topic new (2 of 2 records)",
    ]


def test_the_progress_names_the_first_topic_of_each_batch(kit, monkeypatch):
    monkeypatch.setattr(loading, "BATCH_TOPICS", 2)
    seed, steps, any_broker = read_seed({"topics": ["a", "b", "c", "d"]}), [], kit._cluster.any_broker

    def send(request, **options):
        if isinstance(request, CreateTopicsRequest):
            steps.append(seed.progress.describe().partition(" (")[0])
        return any_broker(request, **options)

    kit._cluster.any_broker = send
    kit.universe.run(apply_seed(kit._cluster, seed))
    assert steps == [f"loading the seed's topic {name}" for name in "aacc"]


@pytest.mark.slow
def test_topics_without_records_share_their_requests(kit, monkeypatch):
    monkeypatch.setattr(loading, "BATCH_TOPICS", 10)
    topics = {f"t{number}": {"partitions": 2} for number in range(30)}
    counts = count_requests(kit._cluster)
    assert load(kit, topics) == list(topics)
    assert counts == {"CreateTopics": 3 * 2, "Metadata": 1 + 3}
    assert all(kit.offsets(name) == {0: 0, 1: 0} for name in topics)


@pytest.mark.slow
def test_every_creation_gives_the_controller_the_timeout_of_the_client(kit):
    any_broker, timeouts_ms = kit._cluster.any_broker, []

    def send(request, **options):
        if isinstance(request, CreateTopicsRequest):
            timeouts_ms.append(request.timeout_ms)
        return any_broker(request, **options)

    kit._cluster.any_broker = send
    load(kit, {"a": {}, "b": {}, "c": GOOD})
    assert timeouts_ms == [kit._cluster.timeout_s * 1000] * 3


@pytest.mark.quick_sample(one_in=2)
@pytest.mark.parametrize("is_topic_known", [False, True])
def test_a_batch_waits_for_exactly_the_topics_that_lack_a_leader(kit, is_topic_known):
    metadata, asked = kit._cluster.metadata, []

    async def delay_b(names=(), **options):
        response = await metadata(names or None, **options)
        asked.append(list(names))
        for topic in response.topics:
            if topic.name == "b" and len(asked) <= 3:
                (topic.partitions[1] if is_topic_known else topic).error_code = ErrorCode.LEADER_NOT_AVAILABLE
        return response

    kit._cluster.metadata = delay_b
    load(kit, {name: {"partitions": 2} for name in "abc"})
    assert asked[1:] == [["a", "b", "c"], ["b"], ["b"]]


@pytest.mark.slow
def test_a_topic_with_records_needs_one_request_of_each_kind_and_one_for_each_partition(kit):
    records = [{"value": str(number), "partition": number % 2, "timestamp": 5} for number in range(4)]
    topics = {
        f"t{number}": {"partitions": 2, "config": {"retention.ms": -1 if number % 2 else 60_000}, "records": records}
        for number in range(4)
    }
    counts = count_requests(kit._cluster)
    assert load(kit, topics, refresh_timestamps=True) == list(topics)
    del counts["InitProducerId"]
    assert counts == {"CreateTopics": 4, "Metadata": 1 + 4, "DescribeConfigs": 4, "Produce": 4 * 2}
    for number, name in enumerate(topics):
        stored = sorted(kit.consume(name), key=lambda record: (record.partition, record.offset))
        assert [record.value for record in stored] == [b"0", b"2", b"1", b"3"]
        assert {record.timestamp == 5 for record in stored} == {number % 2 == 1}


@pytest.mark.slow
@pytest.mark.parametrize("is_first_request_missed", [False, True])
def test_timestamps_are_refreshed_only_if_retention_would_soon_delete_them(kit, monkeypatch, is_first_request_missed):
    if is_first_request_missed:
        monkeypatch.setattr(Configs, "describe_many", AsyncMock(return_value={}))
    now_ms, hour_ms = kit._cluster.env.clock.time_ms(), 3_600_000
    timestamps = [now_ms - 1, now_ms - hour_ms]
    configs = {
        "short": {"retention.ms": 2 * hour_ms - 60_000},
        "zero": {"retention.ms": 0},
        "long": {"retention.ms": 2 * hour_ms + 60_000},
        "unlimited": {"retention.ms": -1},
        "compacted": {"retention.ms": hour_ms, "cleanup.policy": "compact"},
        "both": {"retention.ms": hour_ms, "cleanup.policy": "compact,delete"},
    }
    records = [{"key": "k", "value": "v", "timestamp": each} for each in timestamps]
    topics = {name: {"config": config, "records": records} for name, config in configs.items()}
    load(kit, topics, refresh_timestamps=True)
    kept = [name for name in topics if [record.timestamp for record in kit.consume(name)] == timestamps]
    assert kept == ["long", "unlimited", "compacted"]


@pytest.mark.parametrize(
    ("topics", "sizes"),
    [
        ({f"t{number}": {} for number in range(101)}, [100, 1]),
        ({"a": {"partitions": 999}, "b": {}, "c": {}, "d": {"partitions": 1001}, "e": {}}, [2, 1, 1, 1]),
        ({"a": {}, "b": {}, "c": GOOD, "d": GOOD, "e": {}, "f": {}}, [2, 1, 1, 2]),
        ({"a": {}, "b": GOOD, "c": {"partitions": 999}, "d": {}, "e": {}}, [1, 1, 2, 1]),
    ],
    ids=["topics", "partitions", "records", "partitions after records"],
)
def test_a_batch_has_limits(topics, sizes):
    assert [len(batch) for batch in loading._batches(read_seed({"topics": topics}).topics)] == sizes


@pytest.mark.slow
def test_a_kill_at_any_request_would_leave_at_most_one_topic_without_its_records(kit):
    topics = {f"t{number}": GOOD if number % 4 > 1 else {} for number in range(40)}
    any_broker, broker = kit._cluster.any_broker, kit._cluster.broker
    lacking, counts = set(), []

    def create(request, **options):
        if isinstance(request, CreateTopicsRequest) and not request.validate_only:
            lacking.update(topic.name for topic in request.topics if topics[topic.name])
            counts.append(len(lacking))
        return any_broker(request, **options)

    async def produce(node, request, **options):
        response = await broker(node, request, **options)
        if isinstance(request, ProduceRequest):
            lacking.remove(request.topic_data[0].name)
        return response

    kit._cluster.any_broker, kit._cluster.broker = create, produce
    load(kit, topics)
    assert (max(counts), lacking) == (1, set())


@pytest.mark.slow
@pytest.mark.parametrize("undo_failure", [False, True])
@pytest.mark.parametrize("others", [GOOD, {}], ids=["records", "no records"])
@pytest.mark.parametrize("fault", [*BAD_SETTINGS, *BAD_RECORDS])
def test_no_topic_is_created_after_the_first_bad_one(kit, fault, others, undo_failure):
    bad, message = (BAD_SETTINGS | BAD_RECORDS)[fault]
    earlier = {f"t{number}": others for number in range(12)}
    with pytest.raises((RequestFailed, ValueError), match=message):
        load(kit, earlier | {"c": bad, "d": others, "e": {"partitions": 0}}, undo_failure=undo_failure)
    kept = {"c": 0} if fault in BAD_RECORDS and not undo_failure else {}
    assert record_counts(kit) == dict.fromkeys(earlier, 2 if others else 0) | kept


def test_names_that_collide_are_rejected_within_one_seed(kit):
    with pytest.raises(RequestFailed, match="creating topic a_b: INVALID_TOPIC"):
        load(kit, {"a.b": {}, "a_b": {}})
    assert kit.topics() == ["a.b"]


def test_a_topic_that_another_client_creates_meanwhile_is_left_alone(kit):
    any_broker = kit._cluster.any_broker

    async def create_first(request, **options):
        if isinstance(request, CreateTopicsRequest) and len(request.topics) > 1 and not request.validate_only:
            await kit._cluster.create_topic("b")
        return await any_broker(request, **options)

    kit._cluster.any_broker = create_first
    with pytest.raises(RequestFailed) as raised:
        load(kit, {"a": {}, "b": {}, "c": GOOD}, undo_failure=True)
    assert raised.value.code is ErrorCode.TOPIC_ALREADY_EXISTS
    assert record_counts(kit) == {"a": 0, "b": 0}


@pytest.mark.slow
def test_an_existing_topic_is_refilled_and_not_created_again(kit):
    kit.topic("b")
    kit.topic("d")
    assert load(kit, {"a": GOOD, "b": GOOD, "c": {}, "d": {}, "e": {}}, refill=["b", "d"]) == ["a", "c", "e"]
    assert record_counts(kit) == {"a": 2, "b": 2, "c": 0, "d": 0, "e": 0}
